"""What etcd is asked over HTTP, what its answers mean to a client, and what the lines of its log say.

Where a write stands is its *revision*, which etcd counts over all keys, and tells with every answer. It is what the
bench calls an index.
"""

from __future__ import annotations

import logging
from base64 import b64decode, b64encode
from collections.abc import Mapping, Sequence
from datetime import datetime
from http import HTTPStatus
from typing import Any, NamedTuple

import msgspec

from bench.core.operations import (
    Cas,
    Delete,
    DeleteAll,
    Freshness,
    Get,
    GetAll,
    Item,
    Outcome,
    Put,
    ReadRequest,
    Response,
    SetAll,
    WriteRequest,
)
from bench.systems.program import Line

MISMATCH, NO_KEY = "cas mismatch", "key not found"
"""What the bench calls a refusal by the store itself."""
NEVER_DONE = (3, 5, 6, 7, 9, 11, 12, 16)
"""The codes of gRPC that etcd answers with only when nothing has happened: invalid argument, not found, and so on.

Not 8, resource exhausted: with "database space exceeded" a member answers a write that it has carried out."""

LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warn": logging.WARNING}
"""Of its log; any other is an error."""
USUAL = ("ts", "level", "msg", "caller")
"""The fields of every line of its log."""

# What it is asked


class HttpRequest(NamedTuple):
    path: str
    body: Mapping[str, Any]


def request_of(asked: WriteRequest | ReadRequest) -> HttpRequest:
    match asked:
        case Put(key=key, value=value):
            return HttpRequest("/v3/kv/put", {"key": _coded(key), "value": _coded(value)})
        case Cas(key=key, value=value, expected_index=expected):
            return _together([Item(key, value, expected)])
        case Delete(key=key, expected_index=expected):
            return _together([Item(key, None, expected)])
        case SetAll(items=items):
            return _together(items)
        case DeleteAll(items=items):
            return _together(items)
        case Get(key=key, freshness=freshness):
            # By a lease nobody reads here: such a read is as good as a linearizable one.
            return HttpRequest("/v3/kv/range", _range(key, serializable=freshness is Freshness.STALE))
        case GetAll(keys=keys):
            return HttpRequest(
                "/v3/kv/txn", {"success": [{"request_range": _range(key, serializable=True)} for key in keys]}
            )


def _together(items: Sequence[Item]) -> HttpRequest:
    """All of them in one transaction, if each key is as expected; otherwise it says how the keys are."""
    expected = [item for item in items if item.expected_index is not None]
    compare = [
        {"key": _coded(item.key), "target": "MOD", "result": "EQUAL", "mod_revision": str(item.expected_index)}
        for item in expected
    ]
    failure = [{"request_range": _range(item.key, serializable=False)} for item in expected]
    return HttpRequest("/v3/kv/txn", {"compare": compare, "success": list(map(_write, items)), "failure": failure})


def _write(item: Item) -> Mapping[str, Any]:
    if item.value is None:
        return {"request_delete_range": {"key": _coded(item.key)}}
    return {"request_put": {"key": _coded(item.key), "value": _coded(item.value)}}


def _range(key: str, *, serializable: bool) -> Mapping[str, Any]:
    return {"key": _coded(key), **({"serializable": True} if serializable else {})}


def _coded(text: str) -> str:
    return b64encode(text.encode()).decode()


def as_bytes(request: HttpRequest) -> bytes:
    """The whole request, for a caller that writes it to a socket."""
    body = msgspec.json.encode(request.body)
    return b"POST %s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s" % (
        request.path.encode(),
        len(body),
        body,
    )


# What it answers. It leaves out whatever is 0, false or empty, and writes large numbers as text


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


class AnswerBody(msgspec.Struct, frozen=True):
    """Of one request of a transaction; which it was, its field says."""

    response_range: RangeBody = RangeBody()
    response_put: Mapping[str, Any] | None = None
    response_delete_range: DeletedBody = DeletedBody()

    @property
    def wrote(self) -> bool:
        return self.response_put is not None or self.response_delete_range.deleted > 0


class Body(msgspec.Struct, frozen=True):
    """Of any answer to what `request_of` makes."""

    header: Header
    kvs: tuple[KeyValue, ...] = ()
    succeeded: bool = False
    responses: tuple[AnswerBody, ...] = ()


class RefusedBody(msgspec.Struct, frozen=True):
    code: int
    message: str = ""


class Status(msgspec.Struct, frozen=True):
    header: Header
    leader: int = 0
    """Its id; 0 if it follows nobody."""
    committed: int = msgspec.field(name="raftIndex", default=0)
    applied: int = msgspec.field(name="raftAppliedIndex", default=0)


class Member(msgspec.Struct, frozen=True):
    """As peers tell of it."""

    id: int
    urls: list[str] = msgspec.field(name="peerURLs")
    name: str = ""
    """Empty until it has been started."""
    learns: bool = msgspec.field(name="isLearner", default=False)

    @property
    def address(self) -> str:
        return self.urls[0].removeprefix("http://")


class ListedMember(msgspec.Struct, frozen=True):
    """As clients are told of it."""

    id: int = msgspec.field(name="ID")
    name: str = ""


class Listed(msgspec.Struct, frozen=True):
    members: list[ListedMember]


class Hash(msgspec.Struct, frozen=True):
    hash: int = 0
    compact_revision: int = 0


# Made before any thread: msgspec prepares a type at its first use, and crashes if two threads do that at once.
DONE = msgspec.json.Decoder(Body, strict=False)
REFUSED = msgspec.json.Decoder(RefusedBody)
STATUS = msgspec.json.Decoder(Status, strict=False)
MEMBERS = msgspec.json.Decoder(list[Member], strict=False)
LISTED = msgspec.json.Decoder(Listed, strict=False)
HASH = msgspec.json.Decoder(Hash, strict=False)
UNREADABLE = (msgspec.MsgspecError, ValueError, RecursionError)
"""What is raised for a body that cannot be read."""


def parse_response(asked: WriteRequest | ReadRequest, status: int, content: bytes) -> Response:
    """What an answer tells the client about its question."""
    try:
        return _done(asked, DONE.decode(content)) if status == HTTPStatus.OK else refused(content)
    except UNREADABLE as error:
        return Response(Outcome.UNKNOWN, f"status {status}, and a body that cannot be read: {error}")


def refused(content: bytes) -> Response:
    """Raises what `UNREADABLE` has."""
    body = REFUSED.decode(content)
    outcome = Outcome.FAILED if body.code in NEVER_DONE else Outcome.UNKNOWN
    return Response(outcome, body.message.removeprefix("etcdserver: "))


def _done(asked: WriteRequest | ReadRequest, body: Body) -> Response:
    match asked:
        case Get():
            return _found(body.kvs)
        case GetAll(keys=keys):
            found = {key: _found(each.response_range.kvs) for key, each in zip(keys, body.responses, strict=True)}
            return Response(
                Outcome.OK, result={key: str(one.result) for key, one in found.items() if one.result is not None}
            )
        case Put():
            return Response(Outcome.OK, modify_index=body.header.revision)
        case _ if body.succeeded and not any(each.wrote for each in body.responses):
            # Where nothing is deleted there is no new revision: the one in the header is another write's.
            return Response(Outcome.FAILED, NO_KEY if isinstance(asked, Delete) else "nothing to delete")
        case _ if body.succeeded:
            return Response(Outcome.OK, modify_index=body.header.revision)
        case _:
            # Of several keys nobody says which was not as expected.
            (index, *others) = [_found(each.response_range.kvs).modify_index or 0 for each in body.responses]
            return Response(Outcome.FAILED, MISMATCH, modify_index=None if others else index)


def _found(kvs: Sequence[KeyValue]) -> Response:
    """Of one key."""
    if not kvs:
        return Response(Outcome.OK)
    return Response(Outcome.OK, result=b64decode(kvs[0].value).decode(), modify_index=kvs[0].mod_revision)


# What it logs


class Logged(msgspec.Struct, frozen=True):
    ts: datetime
    level: str = "info"
    msg: str = ""


LOGGED = msgspec.json.Decoder(Logged)
FIELDS = msgspec.json.Decoder(dict[str, Any])


def line_of(text: str) -> Line:
    """What a line of its log says; whatever it is not able to write as JSON, as a panic, is an error."""
    try:
        logged, fields = LOGGED.decode(text), FIELDS.decode(text)
    except UNREADABLE:
        return Line(text, logging.ERROR)
    more = " ".join(f"{name}={value}" for name, value in fields.items() if name not in USUAL)
    level = LEVELS.get(logged.level, logging.ERROR)
    return Line(f"{logged.msg} {more}".rstrip(), level, logged.ts.timestamp())
