"""The formats of etcd's HTTP requests, responses and log lines.

The bench uses etcd's store-wide *revision* as the index of a write.
"""

from __future__ import annotations

import logging
from base64 import b64decode, b64encode
from collections.abc import Mapping, Sequence
from datetime import datetime
from http import HTTPStatus
from typing import Annotated, Any

import msgspec

from bench.core.operations import Outcome, Response
from bench.systems.http_request import HttpRequest
from bench.systems.program import Line
from bench.workloads.key_value.requests import (
    Cas,
    Delete,
    DeleteAll,
    Freshness,
    Get,
    GetAll,
    Item,
    Put,
    ReadRequest,
    SetAll,
    WriteRequest,
)

MISMATCH, NO_KEY = "cas mismatch", "key not found"
DEFINITE_FAILURE_CODES = (3, 5, 6, 7, 9, 11, 12, 16)
"""gRPC codes that guarantee the request had no effect, such as invalid argument and not found.

Excludes 8 (resource exhausted): etcd can return "database space exceeded" for a write that it applied.
"""

LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warn": logging.WARNING}
"""Log levels. All others map to ERROR."""
STANDARD_LOG_FIELDS = ("ts", "level", "msg", "caller")

# Requests


def build_request(request: WriteRequest | ReadRequest) -> HttpRequest:
    match request:
        case Put(key=key, value=value):
            return HttpRequest("POST", "/v3/kv/put", {"key": _base64(key), "value": _base64(value)})
        case Cas(key=key, value=value, expected_index=expected):
            return _transaction([Item(key, value, expected)])
        case Delete(key=key, expected_index=expected):
            return _transaction([Item(key, None, expected)])
        case SetAll(items=items) | DeleteAll(items=items):
            return _transaction(items)
        case Get(key=key, freshness=freshness):
            # etcd has no lease reads, so they are sent as linearizable reads.
            return HttpRequest("POST", "/v3/kv/range", _range(key, serializable=freshness is Freshness.STALE))
    reads = [{"request_range": _range(key, serializable=True)} for key in request.objects]
    return HttpRequest("POST", "/v3/kv/txn", {"success": reads})


def _transaction(items: Sequence[Item]) -> HttpRequest:
    """Build a transaction that writes all items if their revisions match, and otherwise reads the keys."""
    expected = [item for item in items if item.expected_index is not None]
    compare = [
        {"key": _base64(item.key), "target": "MOD", "result": "EQUAL", "mod_revision": str(item.expected_index)}
        for item in expected
    ]
    failure = [{"request_range": _range(item.key, serializable=False)} for item in expected]
    return HttpRequest(
        "POST", "/v3/kv/txn", {"compare": compare, "success": list(map(_write, items)), "failure": failure}
    )


def _write(item: Item) -> Mapping[str, Any]:
    if item.value is None:
        return {"request_delete_range": {"key": _base64(item.key)}}
    return {"request_put": {"key": _base64(item.key), "value": _base64(item.value)}}


def _range(key: str, *, serializable: bool) -> Mapping[str, Any]:
    return {"key": _base64(key), **({"serializable": True} if serializable else {})}


def _base64(text: str) -> str:
    return b64encode(text.encode()).decode()


# Responses. etcd omits zero, false and empty fields, and encodes 64-bit integers as strings.


class Header(msgspec.Struct, frozen=True):
    member_id: int = 0
    revision: int = 0
    raft_term: int = 0


class KeyValue(msgspec.Struct, frozen=True):
    key: str
    mod_revision: int
    value: str = ""


class RangeBody(msgspec.Struct, frozen=True):
    kvs: tuple[KeyValue, ...] = ()


class DeletedBody(msgspec.Struct, frozen=True):
    deleted: int = 0


class ResponseOp(msgspec.Struct, frozen=True):
    """The response to one operation of a transaction. Only one field is set."""

    response_range: RangeBody = RangeBody()
    response_put: Mapping[str, Any] | None = None
    response_delete_range: DeletedBody = DeletedBody()

    @property
    def wrote(self) -> bool:
        return self.response_put is not None or self.response_delete_range.deleted > 0


class Body(msgspec.Struct, frozen=True):
    """The body of a successful key-value response."""

    header: Header
    kvs: tuple[KeyValue, ...] = ()
    succeeded: bool = False
    responses: tuple[ResponseOp, ...] = ()


class ErrorBody(msgspec.Struct, frozen=True):
    code: int
    message: str = ""


class Status(msgspec.Struct, frozen=True):
    header: Header
    leader: int = 0
    """The leader's member ID, or 0 without a leader."""
    committed: int = msgspec.field(name="raftIndex", default=0)
    applied: int = msgspec.field(name="raftAppliedIndex", default=0)


class Member(msgspec.Struct, frozen=True):
    """A member in the peer API."""

    id: int
    urls: list[str] = msgspec.field(name="peerURLs")
    name: str = ""
    """Empty until the member first starts."""
    is_learner: bool = msgspec.field(name="isLearner", default=False)

    @property
    def address(self) -> str:
        return self.urls[0].removeprefix("http://")


class ListedMember(msgspec.Struct, frozen=True):
    """A member in the client API."""

    id: int = msgspec.field(name="ID")
    name: str = ""


class MemberList(msgspec.Struct, frozen=True):
    members: list[ListedMember]


class Hash(msgspec.Struct, frozen=True):
    hash: int = 0
    compact_revision: int = 0


# Created at import: msgspec prepares a type on first use, and crashes if two threads do that at once.
SUCCESS = msgspec.json.Decoder(Body, strict=False)
ERROR = msgspec.json.Decoder(ErrorBody)
STATUS = msgspec.json.Decoder(Status, strict=False)
MEMBERS = msgspec.json.Decoder(list[Member], strict=False)
MEMBER_LIST = msgspec.json.Decoder(MemberList, strict=False)
HASH = msgspec.json.Decoder(Hash, strict=False)
UNREADABLE = (msgspec.MsgspecError, ValueError, RecursionError)


def parse_response(request: WriteRequest | ReadRequest, status: int, content: bytes) -> Response:
    try:
        return _parse_success(request, SUCCESS.decode(content)) if status == HTTPStatus.OK else parse_error(content)
    except UNREADABLE as error:
        return Response(Outcome.UNKNOWN, f"status {status}, malformed body: {error}")


def parse_error(content: bytes) -> Response:
    """Parse an error response. Raises one of `UNREADABLE`."""
    body = ERROR.decode(content)
    outcome = Outcome.FAILED if body.code in DEFINITE_FAILURE_CODES else Outcome.UNKNOWN
    return Response(outcome, body.message.removeprefix("etcdserver: "))


def _parse_success(request: WriteRequest | ReadRequest, body: Body) -> Response:
    match request:
        case Get():
            return _parse_range(body.kvs)
        case GetAll(keys=keys):
            reads = {key: _parse_range(op.response_range.kvs) for key, op in zip(keys, body.responses, strict=True)}
            return Response(
                Outcome.OK, result={key: str(read.result) for key, read in reads.items() if read.result is not None}
            )
        case Put():
            return Response(Outcome.OK, modify_index=body.header.revision)
        case _ if body.succeeded and not any(op.wrote for op in body.responses):
            # Deleting a missing key creates no revision, so the header's revision belongs to another write.
            return Response(Outcome.FAILED, NO_KEY if isinstance(request, Delete) else "nothing to delete")
        case _ if body.succeeded:
            return Response(Outcome.OK, modify_index=body.header.revision)
        case _:
            # The current index is reported only for a single key.
            (index, *others) = [_parse_range(op.response_range.kvs).modify_index or 0 for op in body.responses]
            return Response(Outcome.FAILED, MISMATCH, modify_index=None if others else index)


def _parse_range(kvs: Sequence[KeyValue]) -> Response:
    if not kvs:
        return Response(Outcome.OK)
    return Response(Outcome.OK, result=b64decode(kvs[0].value).decode(), modify_index=kvs[0].mod_revision)


# Logs


class LogRecord(msgspec.Struct, frozen=True):
    ts: Annotated[datetime, msgspec.Meta(tz=True)]
    level: str = "info"
    msg: str = ""


LOG_RECORD = msgspec.json.Decoder(LogRecord)
LOG_FIELDS = msgspec.json.Decoder(dict[str, Any])


def parse_log_line(text: str) -> Line:
    """Parse a log line. Lines that are not JSON, such as panics, count as errors."""
    try:
        record, fields = LOG_RECORD.decode(text), LOG_FIELDS.decode(text)
    except UNREADABLE:
        return Line(text, logging.ERROR)
    extra = " ".join(f"{name}={value}" for name, value in fields.items() if name not in STANDARD_LOG_FIELDS)
    level = LEVELS.get(record.level, logging.ERROR)
    return Line(f"{record.msg} {extra}".rstrip(), level, record.ts.timestamp())
