"""Each key is a subject, and one stream keeps its last message, as in NATS's own key-value store."""

import json

from nats import NATS
from nats.js.errors import NotFoundError

NO_MESSAGE = 10037


async def connect(host: str, port: int, timeout_s: float) -> NATS:
    nats = NATS()
    await nats.connect(f"{host}:{port}", allow_reconnect=False, max_reconnect_attempts=1, reconnect_time_wait=0)
    return nats


async def init(nats: NATS, fields: dict[str, str]) -> None:
    replicas = len(fields["nodes"].split(","))
    await nats.jetstream(timeout=1).add_stream(
        name="KV", subjects=["kv.>"], max_msgs_per_subject=1, num_replicas=replicas
    )


async def put(nats: NATS, key: str, value: str) -> None:
    await nats.jetstream().publish(f"kv.{key}", value.encode())


async def get(nats: NATS, key: str, linearizable: bool) -> object:
    if linearizable:
        await put(nats, "barrier", "")  # A deposed leader still serves reads, but cannot commit this write.
    try:
        return (await nats.jetstream().get_last_msg("KV", f"kv.{key}")).data
    except NotFoundError as error:
        if error.err_code != NO_MESSAGE:
            raise
        return None


async def leader(nats: NATS) -> object:
    return (await nats.jetstream().stream_info("KV")).cluster.leader


async def members(nats: NATS) -> object:
    return (await nats.jetstream().stream_info("KV")).cluster


async def leave(nats: NATS, target: dict[str, str], fields: dict[str, str]) -> None:
    async with await connect("admin:admin@127.0.0.1", int(fields["client.port"]), 1) as admin:
        reply = await admin.request("$JS.API.SERVER.REMOVE", json.dumps({"peer": target["node"]}).encode(), 2)
    assert json.loads(reply.data).get("success"), reply.data
