"""A NATS client for the log workload. One replicated stream is the log, and its sequence numbers are the positions."""

import hashlib
import json

from nats import NATS

# The statuses that end the replies to a direct get.
END_OF_BATCH = "204"
NO_MESSAGE = "404"

STREAM = {"name": "LOG", "subjects": ["log"], "allow_direct": True, "duplicate_window": 3600}


async def connect(host: str, port: int, timeout_s: float) -> NATS:
    nats = NATS()
    await nats.connect(f"{host}:{port}", allow_reconnect=False, max_reconnect_attempts=1, reconnect_time_wait=0)
    return nats


async def init(nats: NATS, fields: dict[str, str]) -> None:
    await nats.jetstream(timeout=1).add_stream(**STREAM, num_replicas=int(fields["size"]))
    await place(nats, set(fields["nodes"].split(",")))


async def append(nats: NATS, value: str) -> object:
    """Publish with an ID. Without one NATS promises only "at least once", and a change of leader can store it twice."""
    headers = {"Nats-Msg-Id": hashlib.sha256(value.encode()).hexdigest()}
    acknowledgement = await nats.jetstream().publish("log", value.encode(), headers=headers)
    return acknowledgement.seq


async def read(nats: NATS, start: int) -> list[tuple[int, bytes]]:
    """Return up to 500 (sequence, data) entries from `start` on, by a direct get that any replica may serve."""
    inbox = await nats.subscribe(nats.new_inbox())
    request = {"seq": max(start, 1), "next_by_subj": "log", "batch": 500}
    await nats.publish("$JS.API.DIRECT.GET.LOG", json.dumps(request).encode(), inbox.subject)
    entries = []
    sequence = 0
    while True:
        message = await inbox.next_msg(2)
        headers = message.headers
        if "Status" in headers:
            break
        # Replies travel at most once, so each names the one before it.
        assert int(headers["Nats-Last-Sequence"]) == sequence, "a reply was dropped"
        sequence = int(headers["Nats-Sequence"])
        entries.append((sequence, message.data))
    await inbox.unsubscribe()
    assert headers["Status"] in (END_OF_BATCH, NO_MESSAGE), headers
    return entries


async def leader(nats: NATS) -> object:
    stream = await nats.jetstream().stream_info("LOG")
    return stream.cluster.leader


async def members(nats: NATS) -> list[str]:
    stream = await nats.jetstream().stream_info("LOG")
    followers = [replica.name for replica in stream.cluster.replicas or ()]
    return [stream.cluster.leader, *followers]


async def place(nats: NATS, servers: set[str]) -> None:
    """Try to move the stream's replicas to exactly `servers`. NATS picks new replicas itself, so callers must retry."""
    if len(await members(nats)) != len(servers):
        await nats.jetstream().update_stream(**STREAM, num_replicas=len(servers))
    unwanted = set(await members(nats)) - servers
    if unwanted:
        await nats.request("$JS.API.STREAM.PEER.REMOVE.LOG", json.dumps({"peer": min(unwanted)}).encode(), 2)
    assert set(await members(nats)) == servers


async def join(nats: NATS, target: dict[str, str]) -> None:
    await place(nats, set(await members(nats)) | {target["node"]})


async def leave(nats: NATS, target: dict[str, str]) -> None:
    await place(nats, set(await members(nats)) - {target["node"]})


async def transfer(nats: NATS, target: dict[str, str]) -> None:
    request = {"placement": {"preferred": target["node"]}}
    response = await nats.request("$JS.API.STREAM.LEADER.STEPDOWN.LOG", json.dumps(request).encode(), 2)
    assert json.loads(response.data).get("success"), response.data
