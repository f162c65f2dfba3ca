"""A client of etcd's HTTP gateway, which omits zero, false and empty fields, and sends 64-bit integers as strings."""

import contextlib
import json
import select
import socket
import uuid
from base64 import b64decode, b64encode
from collections.abc import Iterator
from http.client import HTTPException
from typing import Any
from weakref import WeakKeyDictionary

from bench.core.operations import Outcome, Response
from faults.links import Address
from faults.network.http_client import HttpClient

Fields = dict[str, str]
Items = list[tuple[str, str | None, int | None]]

NO_EFFECT = (3, 5, 6, 7, 9, 11, 12, 16)
"""gRPC codes of requests without effect. Not 8: etcd can return "database space exceeded" for an applied write."""
confirmed_terms: dict[str, int] = {}
"""The last term in which a node was confirmed as leader, by its folder."""
watches = WeakKeyDictionary[HttpClient, dict[int, Iterator[Any]]]()
"""Each client's open watch, by the revision that it has reached."""


class RejectedError(Exception):
    pass


DEFINITELY_FAILED = (RejectedError,)


def connect(host: str, port: int, timeout_s: float) -> HttpClient:
    return HttpClient(Address(host, port), timeout_s)


def send(http: HttpClient, path: str, body: object = None, method: str = "POST") -> Any:
    response = http.request(method, path, json.dumps(body or {}).encode())
    result = response.json()
    if response.status_code != 200:
        raise (RejectedError if result.get("code") in NO_EFFECT else HTTPException)(result.get("message"))
    return result


def send_to(address: str, path: str, body: object = None, method: str = "GET", timeout_s: float = 1) -> Any:
    with contextlib.closing(HttpClient(Address.parse(address), timeout_s)) as http:
        return send(http, path, body, method)


def encode(text: str) -> str:
    return b64encode(text.encode()).decode()


def value_and_revision(found: dict[str, Any]) -> tuple[str | None, int | None]:
    for pair in found.get("kvs", ()):
        return b64decode(pair.get("value", "")).decode(), int(pair["mod_revision"])
    return None, None


def get(http: HttpClient, key: str, linearizable: bool, fields: Fields) -> tuple[str | None, int | None]:
    serializable = not linearizable or fields["reads"] == "serializable"
    return value_and_revision(send(http, "/v3/kv/range", {"key": encode(key), "serializable": serializable}))


def get_all(http: HttpClient, keys: list[str]) -> dict[str, str]:
    reads = [{"request_range": {"key": encode(key), "serializable": True}} for key in keys]
    results = send(http, "/v3/kv/txn", {"success": reads}).get("responses", ())
    values = (value_and_revision(result["response_range"])[0] for result in results)
    return {key: value for key, value in zip(keys, values, strict=True) if value is not None}


def set_all(http: HttpClient, items: Items, if_absent: str = "nothing to delete") -> int | Response:
    """Write all items if their revisions match, and otherwise read the keys. A value of None deletes its key."""
    compare, writes, reads = [], [], []
    for key, value, expected in items:
        pair = {"key": encode(key)} if value is None else {"key": encode(key), "value": encode(value)}
        writes.append({"request_delete_range" if value is None else "request_put": pair})
        if expected is not None:
            compare.append({"key": pair["key"], "target": "MOD", "result": "EQUAL", "mod_revision": expected})
            reads.append({"request_range": {"key": pair["key"]}})
    body = send(http, "/v3/kv/txn", {"compare": compare, "success": writes, "failure": reads})
    results = body.get("responses", ())
    if not body.get("succeeded"):
        current = value_and_revision(results[0]["response_range"])[1] or 0
        return Response(Outcome.FAILED, "cas mismatch", modify_index=None if results[1:] else current)
    # Deleting a missing key creates no revision, so the header's revision belongs to another write.
    if not any("response_put" in result or "deleted" in result["response_delete_range"] for result in results):
        return Response(Outcome.FAILED, if_absent)
    return int(body["header"]["revision"])


def delete_all(http: HttpClient, items: Items) -> int | Response:
    return set_all(http, items)


def cas(http: HttpClient, key: str, value: str, expected: int) -> int | Response:
    return set_all(http, [(key, value, expected)])


def delete(http: HttpClient, key: str, expected: int | None) -> int | Response:
    return set_all(http, [(key, None, expected)], if_absent="key not found")


def append(http: HttpClient, value: str) -> int | Response:
    return set_all(http, [("log", value, None)])


def read(http: HttpClient, start: int, fields: Fields) -> list[tuple[int, bytes]]:
    stream = watches.get(http, {}).get(start) or watch(Address.parse(fields["public"]), max(start, 1))
    entries = [(int(event["kv"]["mod_revision"]), b64decode(event["kv"]["value"])) for event in next(stream)]
    watches[http] = {entries[-1][0] + 1 if entries else start: stream}
    return entries


def watch(address: Address, revision: int) -> Iterator[Any]:
    body, rest = json.dumps({"create_request": {"key": encode("log"), "start_revision": revision}}), b""
    with socket.create_connection(address, 1) as stream:
        stream.sendall(f"POST /v3/watch HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        while (data := stream.recv(1 << 22) if select.select([stream], [], [], 0.05)[0] else None) != b"":
            *lines, rest = (rest + (data or b"")).split(b"\n")
            yield [it for line in lines if line[:1] == b"{" for it in json.loads(line)["result"].get("events", ())]


def transact(http: HttpClient, steps: list[tuple[str, str, int]]) -> object:
    """Read all keys at one revision, and write the longer lists unless one of the keys has changed since."""
    keys = list({key for _, key, _ in steps})
    found = send(http, "/v3/kv/txn", {"success": [{"request_range": {"key": encode(key)}} for key in keys]})
    old = {key: value_and_revision(it["response_range"]) for key, it in zip(keys, found["responses"], strict=True)}
    written, lists = dict[str, str](), []
    for function, key, element in steps:
        text = written.get(key, old[key][0] or "")
        if function == "append":
            written[key] = f"{text} {element}"
        else:
            lists.append(text.split())
    compare = [{"key": encode(key), "target": "MOD", "mod_revision": old[key][1] or 0} for key in keys]
    puts = [{"request_put": {"key": encode(key), "value": encode(text)}} for key, text in written.items()]
    if puts and not send(http, "/v3/kv/txn", {"compare": compare, "success": puts}).get("succeeded"):
        raise RejectedError("conflict")
    return lists


def status(http: HttpClient, fields: Fields) -> dict[str, object]:
    reported, members = send(http, "/v3/maintenance/status"), send_to(fields["peer"], "/members")
    leader, term = leader_and_term(reported)
    role = "Follower"
    if leader == int(reported["header"]["member_id"]):
        role = "Leader" if is_confirmed(http, fields, leader, term) else "Candidate"
    # Entries that are not applied yet may raise the revision, and an unconfirmed leader may have uncommitted ones.
    behind = int(reported.get("raftAppliedIndex", 0)) < int(reported.get("raftIndex", 0)) or role == "Candidate"
    revision = int(reported["header"].get("revision", 0))
    # After a snapshot from the leader, the applied index is stale until the next entry (etcd-io/etcd#22529).
    if behind and role == "Follower" and (newest := newest_revision(fields)):
        behind, revision = False, newest
    return {
        "leader": [member["peerURLs"] for member in members if member["id"] == leader],
        "role": role,
        "term": term,
        "members": members,
        "revision": revision,
        "last_revision": revision + behind,
    }


def leader_and_term(reported: dict[str, Any]) -> tuple[int, int]:
    return int(reported.get("leader", 0)), int(reported["header"].get("raft_term", 0))


def newest_revision(fields: Fields) -> int | None:
    """Return the revision of a linearizable read, or None if the node does not serve one at once."""
    with contextlib.suppress(OSError, HTTPException, RejectedError):
        return int(send_to(fields["client"], "/v3/kv/range", {"key": encode("any")}, "POST", 0.3)["header"]["revision"])
    return None


def is_confirmed(http: HttpClient, fields: Fields, leader: int, term: int) -> bool:
    """Return whether the node leads in this term. A new leader reports the old term until it has applied an entry."""
    if confirmed_terms.get(fields["folder"]) != term and newest_revision(fields):
        with contextlib.suppress(OSError, HTTPException, RejectedError):
            if leader_and_term(send(http, "/v3/maintenance/status")) == (leader, term):
                confirmed_terms[fields["folder"]] = term
    return confirmed_terms.get(fields["folder"]) == term


def enqueue(http: HttpClient, value: str) -> None:
    send(http, "/v3/kv/put", {"key": encode(f"queue/{uuid.uuid4()}"), "value": encode(value)})


def dequeue(http: HttpClient) -> str | None:
    """Take the first key under queue/. Of several clients that try to delete it, only one gets its value."""
    first = {"key": encode("queue/"), "range_end": encode("queue0"), "limit": 1, "keys_only": True}
    while pairs := send(http, "/v3/kv/range", first).get("kvs"):
        for pair in send(http, "/v3/kv/deleterange", {"key": pairs[0]["key"], "prev_kv": True}).get("prev_kvs", ()):
            return b64decode(pair["value"]).decode()
    return None


def digest(http: HttpClient, revision: int, fields: Fields) -> str | None:
    """Return the hash of the keys' history, or None after a compaction: members compact at different times."""
    result = send_to(fields["peer"], "/members/hashkv", {"revision": revision})
    return None if result.get("compact_revision", 0) > 0 else f"{result.get('hash', 0):08x}"


def member_id(fields: Fields, target: Fields) -> int | None:
    members = send_to(fields["peer"], "/members")
    return next((member["id"] for member in members if member["peerURLs"] == [f"http://{target['peer']}"]), None)


def join(http: HttpClient, target: Fields, fields: Fields) -> None:
    if member_id(fields, target) is None:
        send(http, "/v3/cluster/member/add", {"peerURLs": [f"http://{target['peer']}"]})


def leave(http: HttpClient, target: Fields, fields: Fields) -> None:
    if (member := member_id(fields, target)) is not None:
        send(http, "/v3/cluster/member/remove", {"ID": str(member)})


def transfer(http: HttpClient, target: Fields, fields: Fields) -> None:
    send(http, "/v3/maintenance/transfer-leadership", {"targetID": str(member_id(fields, target) or 0)})
