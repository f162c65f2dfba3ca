"""Raft messages, log entries and hard state. All are frozen, and validated when decoded.

A response is a separate message on the reverse link. Except in a pre-vote, it echoes the request's `sent_at_s`, which
is on the requester's clock. The leader uses that time for leases and reads.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated

import msgspec

Count = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
Name = Annotated[str, msgspec.Meta(min_length=1, max_length=128)]


class EntryKind(StrEnum):
    COMMAND = "command"
    NOOP = "noop"
    """Appended by a new leader to establish the commit index (§8)."""
    CONFIGURATION = "configuration"


class Entry(msgspec.Struct, frozen=True, gc=False):
    """A log entry. `data` is opaque to Raft unless the kind is CONFIGURATION."""

    index: Count
    term: Count
    kind: EntryKind
    data: bytes


class HardState(msgspec.Struct, frozen=True):
    """The persistent state besides the log (Figure 2)."""

    current_term: Count = 0
    voted_for: Name | None = None


class Message(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """Fields common to all messages. `term` is the sender's term."""

    sender: Name
    recipient: Name
    term: Count


class RemainingLease(msgspec.Struct, frozen=True, gc=False):
    """An unexpired lease reported by a voter. The new leader waits for it to expire."""

    leader: Name | None
    """None for a lease that the voter may have granted before it restarted."""
    term: Count
    for_s: float
    """Time remaining when the vote was sent."""


class PreVote(Message, frozen=True, kw_only=True):
    """A trial vote request for `next_term` that changes no server's term (thesis 9.6)."""

    next_term: Count
    last_log_index: Count
    last_log_term: Count


class PreVoteResponse(Message, frozen=True, kw_only=True):
    next_term: Count
    granted: bool


class RequestVote(Message, frozen=True, kw_only=True):
    """A candidate's request for a vote (§5.2, Figure 2)."""

    last_log_index: Count
    last_log_term: Count
    leadership_transfer: bool = False
    """Set after `TimeoutNow`, so that voters disregard recent contact with the old leader (thesis 4.2.3)."""
    lease_s: float
    """Duration of the sender's lease if it is elected."""
    sent_at_s: float


class RequestVoteResponse(Message, frozen=True, kw_only=True):
    granted: bool
    promises: tuple[RemainingLease, ...] = ()
    """Leases granted to other servers. Sent only with a granted vote."""
    sent_at_s: float


class AppendEntries(Message, frozen=True, kw_only=True):
    """Contiguous entries that follow `prev_log_index`, or a heartbeat if empty (§5.3, Figure 2)."""

    prev_log_index: Count
    prev_log_term: Count
    entries: tuple[Entry, ...]
    leader_commit: Count
    lease_s: float
    """Duration of the sender's lease from `sent_at_s`, if a majority responds."""
    sent_at_s: float

    def __post_init__(self) -> None:
        index, term = self.prev_log_index, self.prev_log_term
        for entry in self.entries:
            if entry.index != index + 1 or not term <= entry.term <= self.term:
                raise ValueError(
                    f"entry ({entry.index}, term {entry.term}) cannot follow ({index}, term {term}) "
                    f"in a message of term {self.term}"
                )
            index, term = entry.index, entry.term

    @property
    def last_index(self) -> int:
        return self.prev_log_index + len(self.entries)


class AppendEntriesResponse(Message, frozen=True, kw_only=True):
    """The result of `AppendEntries`. On success, `match_index` is the request's last index, not the follower's.

    On failure `conflict_index` is where the leader should try next: the first index of the conflicting term, or one
    past the follower's last entry (§5.3, the paragraph on reducing rejected messages).
    """

    success: bool
    prev_log_index: Count
    match_index: Count
    conflict_index: Count
    sent_at_s: float


class Heartbeat(Message, frozen=True, kw_only=True):
    """A lease renewal. It refers to no entry, so it can be sent and acknowledged during an fsync."""

    lease_s: float
    sent_at_s: float


class HeartbeatResponse(Message, frozen=True, kw_only=True):
    """An acknowledgement of the leader that implies nothing about the follower's log."""

    sent_at_s: float


class InstallSnapshot(Message, frozen=True, kw_only=True):
    """One chunk of a snapshot (§7, Figure 13). `configuration` is encoded; `checksum` is of the whole data."""

    last_index: Count
    last_term: Count
    configuration: bytes
    configuration_index: Count
    total: Count
    checksum: str
    offset: Count
    data: bytes
    lease_s: float
    sent_at_s: float

    def __post_init__(self) -> None:
        if self.offset + len(self.data) > self.total or self.configuration_index > self.last_index:
            raise ValueError(f"chunk of {len(self.data)} bytes at {self.offset} in a snapshot of {self.total}")


class InstallSnapshotResponse(Message, frozen=True, kw_only=True):
    """Snapshot progress. `offset` counts contiguous bytes, and reaches the total once the snapshot is durable."""

    last_index: Count
    offset: Count
    sent_at_s: float


class TimeoutNow(Message, frozen=True, kw_only=True):
    """A request to campaign immediately, from a leader that has stepped down (thesis 3.10)."""


class SteppedDown(Message, frozen=True, kw_only=True):
    """A notice that the leader has stepped down without a successor and released its lease."""


FollowerResponse = AppendEntriesResponse | HeartbeatResponse | InstallSnapshotResponse
AnyMessage = (
    PreVote
    | PreVoteResponse
    | RequestVote
    | RequestVoteResponse
    | AppendEntries
    | AppendEntriesResponse
    | Heartbeat
    | HeartbeatResponse
    | InstallSnapshot
    | InstallSnapshotResponse
    | TimeoutNow
    | SteppedDown
)
