"""Errors raised by `Raft`. None of them changes its state."""

from __future__ import annotations


class NotLeaderError(Exception):
    """The operation requires the leader. `leader` is its name, if known."""

    def __init__(self, leader: str | None) -> None:
        super().__init__(f"not leader (the leader is {leader or 'not known'})")
        self.leader = leader


class MembershipChangeError(Exception):
    """An invalid membership change."""


class TransferError(Exception):
    """An invalid target for a leadership transfer."""


class TransferInProgressError(Exception):
    """The leader rejects new requests during a leadership transfer; retry shortly."""

    def __init__(self, target: str) -> None:
        super().__init__(f"leadership is being transferred to {target}")


class ProtocolViolationError(Exception):
    """A message that no correct peer sends."""
