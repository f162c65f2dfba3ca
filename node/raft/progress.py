"""The leader's replication state for each follower."""

from __future__ import annotations

import math
from collections import deque
from dataclasses import dataclass, field

from node.raft.snapshot import Snapshot

LONG_AGO = -math.inf


@dataclass(slots=True)
class OutgoingSnapshot:
    """A snapshot transfer in progress. It continues even if the leader takes a newer snapshot."""

    snapshot: Snapshot
    sent: int = 0
    acked: int = 0
    started: bool = False
    """Whether a chunk was sent. `sent` cannot show that for an empty snapshot, which still takes one chunk."""

    @property
    def total(self) -> int:
        return len(self.snapshot.data)

    def has_room(self, bytes_in_flight: int) -> bool:
        return not self.started or (self.sent < self.total and self.sent - self.acked < bytes_in_flight)


@dataclass(slots=True)
class Progress:
    """A follower's nextIndex and matchIndex (Figure 2), plus flow control.

    The leader is `probing`, one message at a time, until the logs match; then it pipelines entries. If the follower
    needs compacted entries, `sending` holds the snapshot transfer.
    """

    next_index: int
    match_index: int = 0
    since_s: float = LONG_AGO
    """When the leader began to replicate to it. Earlier requests may have gone to an address that it no longer has."""
    acked_sent_at_s: float = LONG_AGO
    """Send time of the latest request that the follower responded to. The lease counts from it."""
    matched_at_s: float = LONG_AGO
    """Arrival time of the latest successful response."""
    probing: bool = True
    probing_since_s: float = LONG_AGO
    """Start of the latest probe. Rejections of earlier requests are stale."""
    awaiting_probe: bool = False
    sent_commit: int = 0
    heartbeat_due: bool = False
    in_flight: deque[tuple[int, int]] = field(default_factory=deque)
    """The (last index, bytes) of each unacknowledged message, oldest first."""
    bytes_in_flight: int = 0
    sending: OutgoingSnapshot | None = None

    @property
    def successor_rank(self) -> tuple[int, float]:
        """The sort key for choosing a leadership transfer's target. The most up-to-date follower ranks highest."""
        return (self.match_index, self.acked_sent_at_s)

    def probe_from(self, index: int, now: float) -> None:
        self.next_index = index
        self.probing, self.probing_since_s, self.awaiting_probe = True, now, False
        self.in_flight.clear()
        self.bytes_in_flight = 0
        self.sending = None

    def send_again(self, first_index: int, now: float) -> None:
        """Treat pipelined entries as lost, and rewind `next_index` to resend them, but not below `first_index`."""
        if not self.probing and self.sending is None:
            self.probe_from(max(self.match_index + 1, first_index), now)

    def note_sent(self, last_index: int, size: int) -> None:
        self.next_index = last_index + 1
        self.in_flight.append((last_index, size))
        self.bytes_in_flight += size

    def record_match(self, index: int) -> bool:
        """Record that the logs match up to `index`. Return whether `match_index` advanced."""
        self.next_index = max(self.next_index, index + 1)
        self.probing = self.awaiting_probe = False
        if index <= self.match_index:
            return False
        self.match_index = index
        while self.in_flight and self.in_flight[0][0] <= index:
            self.bytes_in_flight -= self.in_flight.popleft()[1]
        return True

    def record_snapshot_ack(self, offset: int) -> bool:
        """Record that the follower has `offset` bytes of the snapshot. Return whether `match_index` advanced."""
        assert self.sending is not None
        self.sending.acked = offset
        if offset < self.sending.total:
            return False
        index = self.sending.snapshot.meta.index
        self.sending = None
        self.next_index = max(self.match_index, index) + 1
        return self.record_match(index)
