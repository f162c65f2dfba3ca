"""The requests of etcd's API v3, as JSON for its HTTP gateway or as protocol buffers for gRPC (etcd's rpc.proto)."""

import base64
import json
import re
from collections.abc import Iterator
from typing import Any

from bench.core.timeline import RequestEffect, value_digest
from bench.systems.wire.decoder import Write, as_key, combined_effect

READS = re.compile(
    r"/v3\w*/(kv/range|watch|(kv/)?lease/\w+|cluster/member/list|maintenance/(status|hash\w*)|auth/authenticate)"
    r"|/etcdserverpb\.(KV/Range|Watch/Watch|Lease/\w+|Cluster/MemberList|Maintenance/(Status|Hash\w*)|Auth/Authenticate)"
)
"""The paths of requests that name no key to write. A lease deletes only keys that a write has attached to it."""
WRITES = re.compile(r"(?:/v3\w*/kv|/etcdserverpb\.KV)/(put|deleterange|txn)", re.IGNORECASE)
MEMBER_REMOVE = re.compile(r"/v3\w*/cluster/member/remove|/etcdserverpb\.Cluster/MemberRemove")
REMOVAL = Write("MemberRemove", is_understood=True, effect=RequestEffect.REMOVE_MEMBER)

Message = dict[str, Any]
"""The fields of a request, by their names in lower case without underscores."""
FIELDS = {
    "put": {1: "key", 2: "value", 3: "lease", 5: "ignorevalue", 6: "ignorelease"},
    "deleterange": {1: "key", 2: "rangeend"},
    "txn": {2: "success", 3: "failure"},
    "operation": {2: "requestput", 3: "requestdeleterange", 4: "requesttxn"},
}
"""The fields of each message that decide what it writes, by their numbers."""
SUCCEEDED = 2
"""The protobuf field number of `TxnResponse.succeeded`."""
VARINT, LENGTH_DELIMITED = 0, 2
"""The only wire types in these messages."""


def write_in_json(method: str, body: bytes) -> Write:
    """Decode the keys that a request to etcd's JSON gateway writes. `method` ends its path, such as "put"."""
    return _write_of(method.lower(), json.loads(body, object_hook=_from_json))


def write_in_protobuf(method: str, body: bytes) -> Write:
    """Decode the keys that a gRPC request to etcd writes. `method` is the RPC's name, such as "Put"."""
    return _write_of(method.lower(), _from_protobuf(method.lower(), body))


def has_failed_in_json(response: bytes) -> bool:
    """Return whether a whole HTTP response says that the condition of a transaction did not hold."""
    return response.rstrip().endswith(b"}") and not re.search(rb'"succeeded":\s*true', response)


def has_failed_in_protobuf(response: bytes) -> bool:
    """Return whether a complete gRPC response says that a transaction's condition did not hold."""
    return (SUCCEEDED, 1) not in _protobuf_fields(response)


def _write_of(method: str, request: Message) -> Write:
    changes = list(_changes(method, request))
    keys = tuple(as_key(change.get("key", b"")) for change in changes if not change.get("rangeend"))
    ranges = tuple(_range_of(change) for change in changes if change.get("rangeend"))
    has_option = _has_any(request, "lease", "ignorevalue", "ignorelease")
    write = Write(method, keys, ranges, is_understood=True, effect=combined_effect(set(map(_effect_of, changes))))
    if not any(_has_any(change, "ignorevalue") for change in changes):
        write = write._replace(digests=tuple(value_digest(change["value"]) for change in changes if "value" in change))
    if method == "txn":
        writes_otherwise = any(_changes(method, {"failure": request.get("failure", ())}))
        return write._replace(is_conditional=not writes_otherwise)
    return write if ranges or has_option else write._replace(plain_as="put" if method == "put" else "delete")


def _effect_of(change: Message) -> RequestEffect:
    if "value" not in change:
        return RequestEffect.DELETE
    return RequestEffect.SET_OR_DELETE if _has_any(change, "lease") else RequestEffect.SET


def _has_any(message: Message, *options: str) -> bool:
    return any(message.get(option) not in (None, 0, "0") for option in options)


def _changes(method: str, request: Message) -> Iterator[Message]:
    """Yield the puts and deletions of a request, from both branches of a transaction. Only a put has a value."""
    if method != "txn":
        yield {"value": b"", **request} if method == "put" else request
        return
    for operation in (*request.get("success", ()), *request.get("failure", ())):
        for name in FIELDS["operation"].values():
            if name in operation:
                yield from _changes(name.removeprefix("request"), operation[name])


def _range_of(deletion: Message) -> tuple[str, str]:
    end = deletion["rangeend"]
    return as_key(deletion.get("key", b"")), "" if end == b"\0" else as_key(end)


def _from_json(fields: dict[str, Any]) -> Message:
    message = {name.replace("_", "").lower(): value for name, value in fields.items() if value is not None}
    for name in message.keys() & {"key", "value", "rangeend"}:
        message[name] = base64.urlsafe_b64decode(f"{message[name]}==")  # The gateway accepts every variant.
    return message


def _from_protobuf(kind: str, encoded: bytes) -> Message:
    message: Message = {}
    for number, value in _protobuf_fields(encoded):
        name = FIELDS[kind].get(number)
        if name is None:
            continue
        if kind == "txn":
            message.setdefault(name, []).append(_from_protobuf("operation", value))
        elif kind == "operation":
            message[name] = _from_protobuf(name.removeprefix("request"), value)
        else:
            message[name] = value
    return message


def _protobuf_fields(encoded: bytes) -> Iterator[tuple[int, Any]]:
    position = 0
    while position < len(encoded):
        tag, position = _varint(encoded, position)
        number, wire_type = divmod(tag, 8)
        value, position = _varint(encoded, position)
        if wire_type == VARINT:
            yield number, value
        elif wire_type == LENGTH_DELIMITED:
            yield number, encoded[position : position + value]
            position += value
        else:
            raise ValueError(f"field {number} has the wire type {wire_type}")


def _varint(encoded: bytes, start: int) -> tuple[int, int]:
    """Return the integer at `start`, and the position after it."""
    value = 0
    for position in range(start, len(encoded)):
        has_more, bits = divmod(encoded[position], 128)
        value |= bits << 7 * (position - start)
        if not has_more:
            return value, position + 1
    raise ValueError("the message ends inside an integer")
