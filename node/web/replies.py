"""HTTP requests, replies, errors and redirects as values. Pure.

Clients classify a failed write by its `error` field (see `node.client_requests`). "not leader", "no leader",
"transferring", "overwritten", "stopping", "busy" and "cas mismatch" are definite failures. After "leadership lost",
"timeout" or "superseded" the outcome is unknown.

`now` is the time on the node's clock when the reply is built. The node may have been paused since the server responded,
so the response (`ClientResponse.at`) and the lease (`Status`) are checked again.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple
from urllib.parse import quote

from node.client_requests import (
    ERROR_CODES,
    NOT_LEADER,
    AddServer,
    ClientRequest,
    ErrorCode,
    Read,
    RemoveServer,
    TransferLeadership,
    Write,
    error_code_for,
)
from node.raft import NotLeaderError, Suffrage
from node.status import Status

TIMEOUT_MESSAGE = "not decided in time; it may or may not take effect"

STANDALONE_REQUESTS = (Read, Write)
LEADER_ONLY_REQUESTS = (AddServer, RemoveServer, TransferLeadership)
"""Requests that non-leaders redirect up front. For other requests the server checks leadership itself."""


class HttpRequest(NamedTuple):
    """The parts of an HTTP request that affect the reply."""

    path: str
    """The percent-decoded path."""
    query: Mapping[str, str]
    query_string: str = ""
    name: str = ""
    """The key or node name at the end of the path, if any."""
    body: Any = None
    """The decoded body (`node.web.bodies`), if any."""


class Reply(NamedTuple):
    status: int
    body: Mapping[str, object]
    location: str | None = None
    """The Location header of a redirect."""


class ApiError(Exception):
    """An error reply: HTTP status, Konsul's `error` code, a human-readable `message` and extra fields."""

    def __init__(self, status: int, error: str, message: str, **fields: object) -> None:
        super().__init__(message)
        self.reply = Reply(status, {"error": error, "message": message, **fields})


def _reply_for(error_code: ErrorCode, message: str) -> Reply:
    return Reply(error_code.status, {"error": error_code.name, "message": message})


NOT_CLUSTERED = ApiError(503, "clustering not enabled", "start the node with KONSUL_RAFT_ENABLED=true").reply
NO_LEADER = _reply_for(
    ERROR_CODES[NotLeaderError],
    "No leader is currently elected. The cluster may be initializing or partitioned.",
)


def invalid_body(error: Exception) -> ApiError:
    return ApiError(400, "bad request", f"invalid request body: {error}")


def early_reply(request: HttpRequest, client_request: ClientRequest, status: Status | None, now: float) -> Reply | None:
    """Return an error or a redirect to the leader if this node cannot serve the request, or else None.

    `status` is None without a cluster.
    """
    if isinstance(client_request, STANDALONE_REQUESTS):
        return None
    if status is None:
        return NOT_CLUSTERED
    if isinstance(client_request, LEADER_ONLY_REQUESTS) and not status.is_leader_at(now):
        return redirect(request, status, now)
    return None


def error_reply(error: Exception, request: HttpRequest, status: Status | None, now: float) -> Reply:
    """Return the reply for `error`, which is one of `node.client_requests.ERROR_CODES`."""
    if isinstance(error, NotLeaderError):
        assert status is not None, "a standalone node raised NotLeaderError"
        return redirect(request, status, now)
    return _reply_for(error_code_for(error), str(error) or TIMEOUT_MESSAGE)


def redirect(request: HttpRequest, status: Status, now: float) -> Reply:
    """Return a 307 to the same path and query on the leader, or 503 if its address is unknown."""
    target = status.redirect_target_at(now)
    if target is None:
        return NO_LEADER
    leader, http_address = target
    query = f"?{request.query_string}" if request.query_string else ""
    message = f"{status.node_id} is not the leader; {leader} is"
    body = {"error": NOT_LEADER.name, "message": message, "leader_addr": raft_address(status, leader)}
    # Escape slashes in the key, or a client may normalize a/../b to b.
    path = quote(request.path.removesuffix(request.name)) + quote(request.name, safe="")
    return Reply(NOT_LEADER.status, body, f"http://{http_address}{path}{query}")


def raft_address(status: Status, node: str) -> str:
    """Return a node's Raft address, or an empty string if it is not a member."""
    server = status.configuration.get(node)
    return server.address if server else ""


# Join checks


def must_identify(join: AddServer, status: Status) -> bool:
    """Return whether a joining server needs an identity check. A voter rejoining at its address does not."""
    known = status.configuration.get(join.server_id)
    return known is None or known.address != join.address or known.suffrage is not Suffrage.VOTER


def check_identity(join: AddServer, status: Status, node_id: str, cluster_id: str) -> None:
    """Raise ApiError if the node at the join address has another ID or belongs to another cluster."""
    if node_id != join.server_id:
        raise ApiError(400, "another node", f"the node at {join.address} is {node_id}, not {join.server_id}")
    if cluster_id not in ("", status.cluster_id):
        message = f"{join.server_id} belongs to another cluster; start it with an empty data folder"
        raise ApiError(409, "another cluster", message)
