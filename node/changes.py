"""Operations that span several rounds of the server's loop: joins, removals and leadership transfers. No I/O.

The server polls each change once per round. If `poll` raises, the server returns the error to the client.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any, Protocol

from node.client_requests import CHANGE_TIMEOUT_S, AddServer, RemoveServer, TransferLeadership
from node.errors import ChangeTimeoutError, LeadershipLostError
from node.pending import Pending
from node.raft import (
    MembershipChangeError,
    NotLeaderError,
    Raft,
    Role,
    TransferError,
    TransferInProgressError,
    Transition,
)
from node.raft.transitions import LeadershipTransferred

CHANGE_ERRORS = (
    NotLeaderError,
    MembershipChangeError,
    TransferError,
    TransferInProgressError,
    LeadershipLostError,
    ChangeTimeoutError,
)


class Change(Protocol):
    to: Any
    """The client that receives the response."""

    def poll(self, raft: Raft, pending: Pending, now: float) -> bool:
        """Advance the join, removal or transfer, and return whether it has finished. Raises one of `CHANGE_ERRORS`."""

    def note(self, transition: Transition) -> None:
        """Update this operation's progress from a Raft state change, such as a leadership transfer."""


class Joining:
    """A join in progress. It finishes when the server is a voter at the requested address.

    It fails if another request changes that address. Otherwise two concurrent joins would undo each other until both
    time out, appending thousands of configurations.
    """

    def __init__(self, join: AddServer, to: Any, now: float) -> None:
        self.to = to
        self._server_id = join.server_id
        self._address = join.address
        self._begun = False
        self._address_seen = False
        self._deadline_s = now + CHANGE_TIMEOUT_S

    def note(self, transition: Transition) -> None:
        """Ignore transitions: `poll` checks the configuration."""

    def poll(self, raft: Raft, pending: Pending, now: float) -> bool:
        if self._address_seen and self._address_in(raft) not in (self._address, None) and raft.role is Role.LEADER:
            raise MembershipChangeError(f"{self._server_id} was given another address while joining at {self._address}")
        try:
            joined = raft.join(self._server_id, self._address, now)
        except NotLeaderError as error:
            if self._begun:
                # The server may already be a learner, and the next leader may promote it.
                raise LeadershipLostError(f"leadership was lost while {self._server_id} was joining") from error
            raise
        self._begun = True
        self._address_seen = self._address_seen or self._address_in(raft) == self._address
        if joined:
            pending.answer(self.to, None)
            return True
        if now >= self._deadline_s:
            raft.abandon_join(self._server_id, now)
            raise ChangeTimeoutError(f"{self._server_id} at {self._address} did not catch up in {CHANGE_TIMEOUT_S:g} s")
        return False

    def _address_in(self, raft: Raft) -> str | None:
        server = raft.configuration.get(self._server_id)
        return server.address if server else None


class Leaving:
    """A removal in progress. It finishes when the new configuration is appended; the response follows on commit."""

    def __init__(self, leave: RemoveServer, to: Any, now: float) -> None:
        self.to = to
        self._server_id = leave.server_id
        self._deadline_s = now + CHANGE_TIMEOUT_S

    def note(self, transition: Transition) -> None:
        """Ignore transitions: the client waits for the log entry."""

    def poll(self, raft: Raft, pending: Pending, now: float) -> bool:
        position = raft.leave(self._server_id, now)
        if position is not None:
            pending.await_commit(position, self.to, now)
            return True
        if now >= self._deadline_s:
            raise ChangeTimeoutError(
                f"{self._server_id} was not removed: other changes were under way for {CHANGE_TIMEOUT_S:g} s"
            )
        return False


class Transferring:
    """A leadership transfer in progress. It finishes when the new leader is known, and reports its name."""

    def __init__(self, transfer: TransferLeadership, to: Any, now: float) -> None:
        self.to = to
        self._requested_target = transfer.to
        self._target: str | None = None
        self._handed_over = False
        self._deadline_s = math.inf

    def note(self, transition: Transition) -> None:
        """Mark leadership as handed over if `transition` reports that the target was sent TimeoutNow."""
        if isinstance(transition, LeadershipTransferred) and transition.to == self._target:
            self._handed_over = True

    def poll(self, raft: Raft, pending: Pending, now: float) -> bool:
        if self._target is None:
            self._target = raft.transfer_leadership(self._requested_target, now)
            self._deadline_s = now + 3 * raft.timing.election_timeout_s
            return False
        if raft.role is Role.LEADER and raft.transfer_target is None:
            raise ChangeTimeoutError(f"{self._target} did not catch up; {raft.id} remains leader")
        if raft.role is not Role.LEADER and not self._handed_over:
            raise LeadershipLostError(f"{raft.id} lost leadership before it could transfer it to {self._target}")
        if self._handed_over and raft.leader is not None:
            pending.answer(self.to, raft.leader)
            return True
        if now >= self._deadline_s:
            raise ChangeTimeoutError(f"{self._target} was asked to start an election, but there is no leader yet")
        return False


CHANGES: dict[type, Callable[[Any, Any, float], Change]] = {
    AddServer: Joining,
    RemoveServer: Leaving,
    TransferLeadership: Transferring,
}
