"""Client requests, responses, and error codes. Does no I/O.

`ERROR_CODES` maps each error to its HTTP status, its machine-readable name, and whether the request definitely failed.
The live and the simulated HTTP API share this table.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, NamedTuple

from node.errors import (
    ChangeTimeoutError,
    LeadershipLostError,
    NothingToSnapshotError,
    OverwrittenError,
    StoppingError,
)
from node.machine.kv import Decision
from node.raft import LogPosition, MembershipChangeError, NotLeaderError, TransferError, TransferInProgressError

CHANGE_TIMEOUT_S = 10.0
"""Time limit for a membership change."""
RESPONSE_TIMEOUT_S = 5.0
"""Time limit for a response. Membership changes get this on top of `CHANGE_TIMEOUT_S`."""
SNAPSHOT_TIMEOUT_S = 60.0


class Consistency(StrEnum):
    """The consistency level of a read."""

    DEFAULT = "default"
    """Reads local state, which may be stale."""
    CONSISTENT = "consistent"
    """Linearizable, by a round of heartbeats (ReadIndex, thesis 6.4)."""
    LEADER = "leader"
    """Linearizable while clocks run at about the same rate, by the leader's lease (thesis 6.4.1)."""


@dataclass(frozen=True)
class Write:
    """A write. The response is the command's `Result`, once it is applied."""

    command: bytes
    """An encoded `node.machine.kv.Command`."""


@dataclass(frozen=True)
class Read:
    """A read. The response maps each key to its value, or to None if it does not exist."""

    keys: tuple[str, ...]
    consistency: Consistency = Consistency.DEFAULT


@dataclass(frozen=True)
class AddServer:
    """A request to add a server. It completes when the server is a voter."""

    server_id: str
    address: str


@dataclass(frozen=True)
class RemoveServer:
    """A request to remove a server. It completes when the removal is committed."""

    server_id: str


@dataclass(frozen=True)
class TransferLeadership:
    """A request to transfer leadership. The response is the new leader's name."""

    to: str | None = None
    """The target; None picks the most up-to-date voter."""


@dataclass(frozen=True)
class MakeSnapshot:
    """A request to snapshot everything applied so far. The response is the snapshot's index, once it is durable."""


ClientRequest = Write | Read | AddServer | RemoveServer | TransferLeadership | MakeSnapshot

REQUEST_TIMEOUTS_S: dict[type, float] = {
    Write: RESPONSE_TIMEOUT_S,
    Read: RESPONSE_TIMEOUT_S,
    AddServer: CHANGE_TIMEOUT_S + RESPONSE_TIMEOUT_S,
    RemoveServer: CHANGE_TIMEOUT_S + RESPONSE_TIMEOUT_S,
    TransferLeadership: CHANGE_TIMEOUT_S + RESPONSE_TIMEOUT_S,
    MakeSnapshot: SNAPSHOT_TIMEOUT_S,
}
"""Time limit for each request type, after which the client gets a TimeoutError."""


class ClientResponse(NamedTuple):
    """The outcome of a request: a value or an error."""

    to: Any
    """The client handle that came with the request."""
    value: Any = None
    error: Exception | None = None
    """An exception of a type listed in `ERROR_CODES`, in place of a value."""
    until_s: float = math.inf
    """Expiry time on the server's clock. After it the value may be stale, and LeadershipLostError replaces it."""
    position: LogPosition | None = None
    """For a write, the position of its entry. For a read, the last applied index and the server's current term."""

    def at(self, now: float) -> ClientResponse:
        """Return this response, or an error response if it relies on a leader lease that has expired by `now`."""
        return self if now < self.until_s else ClientResponse(self.to, error=LeadershipLostError("the lease expired"))


class ErrorCode(NamedTuple):
    status: int
    """The HTTP status."""
    name: str
    """The `error` field of the response body."""
    certain: bool
    """Whether the request definitely has no effect, now or later."""


ERROR_CODES: Mapping[type[Exception], ErrorCode] = {
    NotLeaderError: ErrorCode(503, "no leader", certain=True),
    TimeoutError: ErrorCode(504, "timeout", certain=False),
    LeadershipLostError: ErrorCode(503, "leadership lost", certain=False),
    OverwrittenError: ErrorCode(503, "overwritten", certain=True),
    StoppingError: ErrorCode(503, "stopping", certain=True),
    TransferInProgressError: ErrorCode(503, "transferring", certain=True),
    MembershipChangeError: ErrorCode(400, "bad request", certain=True),
    TransferError: ErrorCode(400, "bad request", certain=True),
    ChangeTimeoutError: ErrorCode(504, "not in time", certain=False),
    NothingToSnapshotError: ErrorCode(409, "nothing to snapshot", certain=True),
}
NOT_LEADER = ErrorCode(307, "not leader", certain=True)
"""Replaces "no leader" when the client can be redirected (`node.web.replies`)."""
BUSY = ErrorCode(503, "busy", certain=True)
"""Too many requests are pending, so this one was not submitted (`node.web.client_api`)."""


def error_code_for(error: Exception) -> ErrorCode:
    return next(error_code for kind, error_code in ERROR_CODES.items() if isinstance(error, kind))


REFUSALS: Mapping[Decision, ErrorCode] = {
    Decision.CONFLICT: ErrorCode(409, "cas mismatch", certain=True),
    Decision.MISSING: ErrorCode(404, "key not found", certain=True),
    Decision.SUPERSEDED: ErrorCode(409, "superseded", certain=False),
}
"""The error code for each state machine decision other than DONE."""
