"""The endpoints that call the server: how each parses its request and renders its response. Pure.

    request -> parse_request -> early_reply? -> (the server responds) -> reply_to -> reply

The Flask application (`node.web.client_api`) and the simulation both follow this path and add only I/O.

A write with a `client_id` and a `sequence` (counting from 1) is idempotent. Both go in the body of a PUT or a batch, or
in the query of a DELETE.

`?consistency=default` reads local state, which may be stale. `consistent` (or `?consistent=true`) is linearizable
through a round of heartbeats, and `leader` through the leader's lease. The lease is checked again after the read, in
case the node was paused in between.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, TypeGuard

import msgspec

from node.client_requests import (
    REFUSALS,
    AddServer,
    ClientRequest,
    ClientResponse,
    Consistency,
    MakeSnapshot,
    Read,
    RemoveServer,
    TransferLeadership,
    Write,
)
from node.machine.kv import Batch, Command, Decision, DeleteKey, Result, SetKey, Value
from node.status import Status
from node.web import bodies
from node.web.replies import ApiError, HttpRequest, Reply, error_reply

MAX_DIGITS = 19
CONSISTENCY_LEVELS = {kind.value: kind for kind in Consistency}
FLAGS = {"true": True, "1": True, "": True, "false": False, "0": False}

Body = Mapping[str, object]


class Endpoint(NamedTuple):
    """An HTTP method and path with its handlers."""

    method: str
    path: str
    """A Flask rule: <name> is a node, and <key:name> is a key, which may contain slashes."""
    parse_request: Callable[[HttpRequest], ClientRequest]
    """Builds the server request. Raises ApiError for invalid input."""
    render: Callable[[HttpRequest, Any], Body]
    """Builds the response body from the server's result. Raises ApiError if the result is a rejection."""
    body: msgspec.json.Decoder[Any] | None = None
    """The decoder for the request body; None ignores the body."""
    needs_body: bool = True


def reply_to(
    endpoint: Endpoint, request: HttpRequest, response: ClientResponse, status: Status | None, now: float
) -> Reply:
    """Convert the server's response to an HTTP reply at node time `now`. `status` is None without a cluster."""
    response = response.at(now)
    if response.error is not None:
        return error_reply(response.error, request, status, now)
    try:
        return Reply(200, endpoint.render(request, response.value))
    except ApiError as error:
        return error.reply


def is_local_read(request: ClientRequest) -> TypeGuard[Read]:
    """Return whether this is a possibly stale read, which is served directly from the local store."""
    return isinstance(request, Read) and request.consistency is Consistency.DEFAULT


# Keys


def _get(request: HttpRequest) -> Read:
    return Read((request.name,), _consistency(request))


def _render_get(request: HttpRequest, values: Mapping[str, Value | None]) -> Body:
    value = values[request.name]
    if value is None:
        raise ApiError(404, "key not found", f"there is no key {request.name}")
    return {"key": request.name, **(_with_metadata(value) if _flag(request, "metadata") else {"value": value.value})}


def _put(request: HttpRequest) -> Write:
    body: bodies.PutBody = request.body
    return _write(SetKey(request.name, body.value, body.flags, body.cas), body.client_id, body.sequence)


def _render_put(request: HttpRequest, result: Result) -> Body:
    return {"message": "key set", "key": request.name, "modify_index": _require_success(result, request.name)}


def _delete(request: HttpRequest) -> Write:
    client_id, sequence = request.query.get("client_id", ""), _number(request, "sequence") or 0
    try:
        bodies.check_session(client_id, sequence)
    except ValueError as error:
        raise ApiError(400, "bad request", str(error)) from error
    return _write(DeleteKey(request.name, _number(request, "cas")), client_id, sequence)


def _render_delete(request: HttpRequest, result: Result) -> Body:
    return {"message": "key deleted", "key": request.name, "modify_index": _require_success(result, request.name)}


# Batches: up to 1000 distinct keys, written atomically as one log entry


def _get_all(request: HttpRequest) -> Read:
    return Read(tuple(request.body.keys), _consistency(request))


def _render_batch_get(request: HttpRequest, values: Mapping[str, Value | None]) -> Body:
    def render(value: Value) -> object:
        return _with_metadata(value) if _flag(request, "metadata") else value.value

    found = {key: render(value) for key, value in values.items() if value is not None}
    return {"found": found, "not_found": [key for key, value in values.items() if value is None]}


def _write_all(request: HttpRequest) -> Write:
    body: bodies.BatchBody = request.body
    return _write(body.batch(), body.client_id, body.sequence)


def _render_batch_write(request: HttpRequest, result: Result) -> Body:
    modify_index, body = _require_success(result, "batch"), request.body
    keys = [operation.key for operation in body.batch().operations]
    message = f"{body.VERB} {len(keys)} keys"
    return {"message": message, "keys": keys, "count": len(keys), "modify_index": modify_index}


# Cluster administration


def _join(request: HttpRequest) -> AddServer:
    return AddServer(request.body.node_id, request.body.address)


def _leave(request: HttpRequest) -> RemoveServer:
    return RemoveServer(request.name)


def _transfer(request: HttpRequest) -> TransferLeadership:
    return TransferLeadership(request.body.to if request.body is not None else None)


def _snapshot(request: HttpRequest) -> MakeSnapshot:
    return MakeSnapshot()


def _render_ok(request: HttpRequest, value: object) -> Body:
    return {"status": "ok"}


def _render_transfer(request: HttpRequest, leader: str) -> Body:
    return {"status": "ok", "leader_id": leader}


def _render_snapshot(request: HttpRequest, index: int) -> Body:
    return {"status": "ok", "index": index}


ENDPOINTS = (
    Endpoint("GET", "/kv/<key:name>", _get, _render_get),
    Endpoint("PUT", "/kv/<key:name>", _put, _render_put, bodies.PUT),
    Endpoint("DELETE", "/kv/<key:name>", _delete, _render_delete),
    Endpoint("POST", "/batch/kv/get", _get_all, _render_batch_get, bodies.BATCH_GET),
    *(
        Endpoint("POST", f"/batch/kv/{action}", _write_all, _render_batch_write, body)
        for action, body in bodies.BATCHES.items()
    ),
    Endpoint("POST", "/cluster/join", _join, _render_ok, bodies.JOIN),
    Endpoint("DELETE", "/cluster/leave/<name>", _leave, _render_ok),
    Endpoint("POST", "/cluster/transfer-leadership", _transfer, _render_transfer, bodies.TRANSFER, needs_body=False),
    Endpoint("POST", "/cluster/snapshot", _snapshot, _render_snapshot),
)


# Helpers


def _consistency(request: HttpRequest) -> Consistency:
    level = request.query.get("consistency", "consistent" if _flag(request, "consistent") else "default")
    kind = CONSISTENCY_LEVELS.get(level)
    if kind is None:
        raise ApiError(400, "bad request", f"consistency is {level!r}; it must be default, consistent or leader")
    return kind


def _flag(request: HttpRequest, name: str) -> bool:
    """Parse a boolean query parameter. Raises ApiError 400."""
    value = request.query.get(name, "false").lower()
    if value not in FLAGS:
        raise ApiError(400, "bad request", f"{name} is {value!r}; it must be true or false")
    return FLAGS[value]


def _number(request: HttpRequest, name: str) -> int | None:
    """Parse an optional integer query parameter. Raises ApiError 400."""
    value = request.query.get(name)
    if value is not None and not (value.isascii() and value.isdigit() and len(value) < MAX_DIGITS):
        raise ApiError(400, "bad request", f"{name} is {value!r}; it must be a whole number")
    return None if value is None else int(value)


def _with_metadata(value: Value) -> Body:
    return {
        "value": value.value,
        "modify_index": value.modify_index,
        "create_index": value.create_index,
        "flags": value.flags,
    }


def _write(operation: SetKey | DeleteKey | Batch, client_id: str, sequence: int) -> Write:
    return Write(Command(operation, client_id, sequence).encode())


def _require_success(result: Result, subject: str) -> int:
    """Return the modify_index of a successful write. Raises ApiError if the state machine rejected it."""
    refusal = REFUSALS.get(result.status)
    if refusal is None:
        return result.modify_index
    fields: dict[str, Any] = {}
    if result.status is Decision.CONFLICT:
        fields = {"conflicts": result.conflicts} if result.conflicts else {"modify_index": result.modify_index}
    raise ApiError(refusal.status, refusal.name, _rejection_message(result, subject), **fields)


def _rejection_message(result: Result, subject: str) -> str:
    match result.status:
        case Decision.MISSING:
            return f"there is no key {subject}"
        case Decision.SUPERSEDED:
            return "a later write of this client was applied; this one may or may not have taken effect"
    found = ", ".join(f"{key} is at {index}" for key, index in result.conflicts.items())
    return f"nothing was changed: {found}" if found else f"{subject} is at modify_index {result.modify_index}"
