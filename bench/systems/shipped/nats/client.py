"""One replicated stream is the log, and its sequence numbers are the positions."""

import json

from nats import NATS

END_OF_BATCH, NO_MESSAGE = "204", "404"
STREAM = {"name": "LOG", "subjects": ["log"], "allow_direct": True}


async def connect(host: str, port: int, timeout_s: float) -> NATS:
    nats = NATS()
    await nats.connect(f"{host}:{port}", allow_reconnect=False, max_reconnect_attempts=1, reconnect_time_wait=0)
    return nats


async def init(nats: NATS, fields: dict[str, str]) -> None:
    await nats.jetstream(timeout=1).add_stream(**STREAM, num_replicas=int(fields["size"]))
    await place(nats, {*fields["nodes"].split(",")})


async def append(nats: NATS, value: str) -> object:
    return (await nats.jetstream().publish("log", value.encode())).seq


async def read(nats: NATS, start: int) -> list[tuple[int, bytes]]:
    """Get a batch directly, from any replica."""
    inbox, entries = await nats.subscribe(nats.new_inbox()), list[tuple[int, bytes]]()
    request = {"seq": max(start, 1), "next_by_subj": "log", "batch": 500}
    await nats.publish("$JS.API.DIRECT.GET.LOG", json.dumps(request).encode(), inbox.subject)
    while "Status" not in (headers := (message := await inbox.next_msg(2)).headers):
        # Replies travel at most once, so each names the one before it.
        assert int(headers["Nats-Last-Sequence"]) == (entries[-1][0] if entries else 0), "a reply was dropped"
        entries.append((int(headers["Nats-Sequence"]), message.data))
    await inbox.unsubscribe()
    assert headers["Status"] in (END_OF_BATCH, NO_MESSAGE), headers
    return entries


async def leader(nats: NATS) -> object:
    return (await nats.jetstream().stream_info("LOG")).cluster.leader


async def members(nats: NATS) -> list[str]:
    cluster = (await nats.jetstream().stream_info("LOG")).cluster
    return [cluster.leader, *(replica.name for replica in cluster.replicas or ())]


async def place(nats: NATS, servers: set[str]) -> None:
    """Take a step towards a stream on exactly these servers. NATS chooses each new one, so callers must retry."""
    if len(await members(nats)) != len(servers):
        await nats.jetstream().update_stream(**STREAM, num_replicas=len(servers))
    for unwanted in sorted({*await members(nats)} - servers)[:1]:
        await nats.request("$JS.API.STREAM.PEER.REMOVE.LOG", json.dumps({"peer": unwanted}).encode(), 2)
    assert {*await members(nats)} == servers


async def join(nats: NATS, target: dict[str, str]) -> None:
    await place(nats, {*await members(nats), target["node"]})


async def leave(nats: NATS, target: dict[str, str]) -> None:
    await place(nats, {*await members(nats)} - {target["node"]})
