"""HTTP requests and response parsing for the bundled node.

An unparsable response has the outcome UNKNOWN, regardless of its status.
"""

import json
from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Any, Literal, TypeVar
from urllib.parse import parse_qsl, quote, unquote, urlencode, urlsplit

import msgspec
from msgspec.json import Decoder

from bench.core.errors import UnsupportedError
from bench.core.operations import Join, Leave, Outcome, Request, Response, TakeSnapshot, Transfer
from bench.workloads import FUNCTIONS
from bench.workloads.key_value import KEY_VALUE
from bench.workloads.key_value.requests import (
    Cas,
    Delete,
    DeleteAll,
    Freshness,
    Get,
    GetAll,
    Item,
    Put,
    SetAll,
    WriteRequest,
)
from faults.errors import UserError
from faults.links import Address
from faults.network.http_client import HttpRequest

T = TypeVar("T")

DEFINITE_FAILURES = {
    "not leader",
    "no leader",
    "clustering not enabled",
    "overwritten",
    "stopping",
    "busy",
    "cas mismatch",
    "transferring",
}
"""Errors that guarantee the request never takes effect."""

# Requests


READ_QUERIES = {
    Freshness.STALE: "?metadata=true",
    Freshness.LEASE: "?consistency=leader&metadata=true",
    Freshness.LINEARIZABLE: "?consistent=true&metadata=true",
}
"""`metadata=true` adds the modify index to the response."""


def why_not_applicable(need: str) -> str | None:
    """Return why a scenario's `need`, such as "packet_loss", makes no sense for the bundled node, or else None."""
    if need == "eventual_consistency":
        return "the bundled node is linearizable"
    if need == "packet_loss":
        return "the bundled node sends no datagrams (UDP); to disturb its TCP links, use cut or delay"
    is_of_other_workload = need in FUNCTIONS and not any(need in workload.needs for workload in KEY_VALUE)
    if need == "perform" or is_of_other_workload:
        return f"the bundled node is a key-value store, and has no function {need}"
    return None


def build_request(request: Request, addresses: Mapping[str, Address]) -> HttpRequest:
    """Build the HTTP request. `addresses` supplies the Raft address for a `Join`."""
    match request:
        case Put(key=key, value=value):
            return HttpRequest("PUT", _path(key), {"value": value, **_request_id(request)})
        case Cas(key=key, value=value, expected_index=expected):
            return HttpRequest("PUT", _path(key), {"value": value, "cas": expected, **_request_id(request)})
        case Delete(key=key, expected_index=expected):
            condition = {} if expected is None else {"cas": expected}
            query = urlencode(condition | _request_id(request))
            return HttpRequest("DELETE", f"{_path(key)}?{query}" if query else _path(key))
        case SetAll(items=items):
            return _batch("set", request, {"items": {item.key: item.value for item in items}})
        case DeleteAll(items=items):
            return _batch("delete", request, {"keys": [item.key for item in items]})
        case Get(key=key, freshness=freshness):
            return HttpRequest("GET", f"{_path(key)}{READ_QUERIES[freshness]}")
        case GetAll(keys=keys):
            return HttpRequest("POST", "/batch/kv/get", {"keys": keys})
        case Join(node=node, address=address):
            return HttpRequest("POST", "/cluster/join", {"node_id": node, "address": address or str(addresses[node])})
        case Leave(node=node):
            return HttpRequest("DELETE", f"/cluster/leave/{node}")
        case Transfer(to=to):
            return HttpRequest("POST", "/cluster/transfer-leadership", {"to": to} if to else None)
        case TakeSnapshot():
            return HttpRequest("POST", "/cluster/snapshot")
    raise UnsupportedError(f"the node has no function {request.function}")


def _path(key: str) -> str:
    return f"/kv/{quote(key, safe='')}"


def _batch(action: str, request: SetAll | DeleteAll, body: Mapping[str, Any]) -> HttpRequest:
    """Build the batch request for `action`, "set" or "delete". It is conditional if any item has an expected index."""
    body = {**body, **_request_id(request)}
    expected = {item.key: item.expected_index for item in request.items if item.expected_index is not None}
    if not expected:
        return HttpRequest("POST", f"/batch/kv/{action}", body)
    return HttpRequest("POST", f"/batch/kv/{action}-cas", {**body, "expected_indices": expected})


def _request_id(request: WriteRequest) -> dict[str, Any]:
    """Return the ID fields that make retries of a write idempotent, or {} if it has no sequence number."""
    return {"client_id": request.client_id, "sequence": request.sequence} if request.sequence else {}


# Responses


class StoredBody(msgspec.Struct):
    modify_index: int


class FoundBody(msgspec.Struct):
    value: str
    modify_index: int | None = None


class AllFoundBody(msgspec.Struct):
    found: dict[str, str]


class LeaderBody(msgspec.Struct):
    leader_id: str


class DoneBody(msgspec.Struct):
    status: Literal["ok"]


class ErrorBody(msgspec.Struct):
    error: str
    message: str = ""
    modify_index: int | None = None


class PeerBody(msgspec.Struct):
    id: str
    address: str
    state: str


class StatsBody(msgspec.Struct):
    term: int
    last_snapshot_index: int
    log_digest: str = ""


class StatusBody(msgspec.Struct):
    state: str
    leader_id: str | None
    peers: list[PeerBody]
    last_index: int
    applied_index: int
    commit_index: int
    stats: StatsBody


# Created at import: msgspec prepares a type on first use, and crashes if two threads do that at once.
ERROR = Decoder(ErrorBody)
STATUS = Decoder(StatusBody)

Parser = tuple[Decoder[Any], Callable[[Any], Response]]
"""The decoder of a successful response's body, and the function that converts its result."""
WRITE_PARSER: Parser = Decoder(StoredBody), lambda body: Response(Outcome.OK, modify_index=body.modify_index)
ADMIN_PARSER: Parser = Decoder(DoneBody), lambda body: Response(Outcome.OK)
PARSERS: Mapping[type, Parser] = {
    Get: (Decoder(FoundBody), lambda body: Response(Outcome.OK, result=body.value, modify_index=body.modify_index)),
    GetAll: (Decoder(AllFoundBody), lambda body: Response(Outcome.OK, result=body.found)),
    Transfer: (Decoder(LeaderBody), lambda body: Response(Outcome.OK, result=body.leader_id)),
    **dict.fromkeys((Join, Leave, TakeSnapshot), ADMIN_PARSER),
    **dict.fromkeys((Put, Cas, Delete, SetAll, DeleteAll), WRITE_PARSER),
}
UNREADABLE = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)


RequestBody = bytes | Mapping[str, object]
"""A raw or already decoded JSON body."""


def parse_response(
    request: Request, status: int, body: RequestBody, location: str = "", nodes_by_address: Mapping[str, str] = {}
) -> Response:
    """Convert an HTTP status and body to the operation's outcome. `location` is the URL of a redirect, if any."""
    try:
        if status >= HTTPStatus.MULTIPLE_CHOICES:
            address = urlsplit(location).netloc
            return _parse_error(request, status, body, redirect=nodes_by_address.get(address, address))
        decoder, convert = PARSERS[type(request)]
        return convert(_decode(decoder, body))
    except UNREADABLE as error:
        return Response(Outcome.UNKNOWN, f"status {status}, malformed body: {error}")


def _parse_error(request: Request, status: int, body: RequestBody, redirect: str) -> Response:
    failure = _decode(ERROR, body)
    if isinstance(request, Get) and failure.error == "key not found":
        return Response(Outcome.OK)
    rejected = status < HTTPStatus.INTERNAL_SERVER_ERROR and failure.error != "superseded"
    outcome = Outcome.FAILED if rejected or failure.error in DEFINITE_FAILURES else Outcome.UNKNOWN
    return Response(outcome, failure.error, None, failure.modify_index, failure.message, redirect)


def _decode(decoder: Decoder[T], body: RequestBody) -> T:
    return decoder.decode(body) if isinstance(body, bytes) else msgspec.convert(body, decoder.type)


# Requests from external clients


def parse_request(method: str, target: str, body: bytes) -> Request | None:
    """Decode an HTTP request to the bundled node, without its request ID. Return None if it is unknown or malformed."""
    url = urlsplit(target)
    query = dict(parse_qsl(url.query, keep_blank_values=True))
    try:
        request = _request_to(method, unquote(url.path), query, json.loads(body or "{}"))
        if request:
            request.validate()
    except (ValueError, LookupError, TypeError, AttributeError, UserError):
        return None
    return request


def _request_to(method: str, path: str, query: Mapping[str, str], body: Mapping[str, Any]) -> Request | None:
    key = path.removeprefix("/kv/")
    expected = body.get("expected_indices", {}) if path.endswith("-cas") else {}
    match method, *path.split("/")[1:]:
        case "GET", "kv", _, *_:
            return Get(key, _freshness(query))
        case "PUT", "kv", _, *_:
            return Put(key, body["value"]) if body.get("cas") is None else Cas(key, body["value"], body["cas"])
        case "DELETE", "kv", _, *_:
            return Delete(key, int(query["cas"]) if "cas" in query else None)
        case "POST", "batch", "kv", "get":
            return GetAll(body["keys"])
        case "POST", "batch", "kv", "set" | "set-cas":
            values = msgspec.convert(body["items"], dict[str, str])
            return SetAll(tuple(Item(key, value, expected.get(key)) for key, value in values.items()))
        case "POST", "batch", "kv", "delete" | "delete-cas":
            return DeleteAll(tuple(Item(key, None, expected.get(key)) for key in body["keys"]))
        case "POST", "cluster", "join":
            return Join(body["node_id"], body["address"])
        case "DELETE", "cluster", "leave", node:
            return Leave(node)
        case "POST", "cluster", "transfer-leadership" if body.keys() <= {"to"}:
            return Transfer(body.get("to") or "")
        case "POST", "cluster", "snapshot":
            return TakeSnapshot()
    return None


def _freshness(query: Mapping[str, str]) -> Freshness:
    levels = {"default": Freshness.STALE, "leader": Freshness.LEASE, "consistent": Freshness.LINEARIZABLE}
    is_consistent = query.get("consistent", "false").lower() in ("true", "1", "")
    return levels[query.get("consistency", "consistent" if is_consistent else "default")]
