"""Snapshot scheduling and log retention, without I/O.

The server takes a cheap copy of its state, and the driver writes it in the background. Until the driver reports that
the snapshot is durable, the clients that requested it wait and the log is not compacted.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Any, NamedTuple

from node.errors import NothingToSnapshotError, StoppingError
from node.machine.state_machine import FrozenState, StateMachine
from node.pending import Pending
from node.raft import Raft, Snapshot, SnapshotMeta


@dataclass(frozen=True)
class SnapshotPolicy:
    """Snapshot triggers and retention."""

    interval_s: float = 120.0
    """Time between snapshots, provided that new entries were applied."""
    threshold: int = 8192
    """Number of newly applied entries that triggers a snapshot."""
    retention: int = 2
    trailing_logs: int = 10240
    """Number of entries kept before the newest snapshot, for slightly lagging followers."""


class SnapshotDraft(NamedTuple):
    """A copy of the state machine that is yet to be written as a snapshot. Any thread may encode its content."""

    meta: SnapshotMeta
    content: FrozenState


class SnapshotWritten(NamedTuple):
    """A notice that a snapshot is durable. Older ones may have been deleted."""

    snapshot: Snapshot
    fallback_index: int
    """Entries after this index are needed to fall back to the oldest retained snapshot."""


class Snapshots:
    """Decides when a server takes snapshots and compacts its log. `machine` must have applied `raft.last_applied`."""

    def __init__(self, raft: Raft, machine: StateMachine, policy: SnapshotPolicy, pending: Pending, now: float) -> None:
        self._raft = raft
        self._machine = machine
        self._policy = policy
        self._pending = pending
        self._interval_end_s = now + policy.interval_s
        self.deadline = math.inf
        """The time at which `begin` is next due."""
        self._in_progress = False
        self._first_kept = 1
        self._queued: list[Any] = []
        self._waiting: list[Any] = []
        """Clients waiting for the snapshot in progress."""

    @property
    def index(self) -> int:
        """The last index in the newest snapshot, or 0 if there is none."""
        return self._raft.snapshot.meta.index if self._raft.snapshot else 0

    def request(self, to: Any) -> None:
        """Schedule a snapshot at a client's request. The client `to` gets its response once the snapshot is durable."""
        self._queued.append(to)
        self.deadline = -math.inf

    def note_applied(self) -> None:
        """Schedule an immediate check of whether enough entries have been applied for a new snapshot."""
        self.deadline = -math.inf

    def begin(self, now: float) -> SnapshotDraft | None:
        """Return a snapshot to write, if one is due and none is in progress. Call after applying entries."""
        if self._in_progress:
            self.deadline = math.inf
            return None
        new_entries = self._raft.last_applied - self.index
        if (
            not self._queued
            and new_entries < self._policy.threshold
            and (not new_entries or now < self._interval_end_s)
        ):
            self.deadline = self._interval_end_s if new_entries else math.inf
            return None
        self._interval_end_s, self.deadline = now + self._policy.interval_s, math.inf
        self._waiting, self._queued = self._queued, []
        if not new_entries:
            self._respond_to_waiting()
            return None
        self._in_progress = True
        return SnapshotDraft(self._raft.describe_snapshot(), self._machine.freeze())

    def on_written(self, written: SnapshotWritten) -> int:
        """Record a durable snapshot, compact the log, and return the first index to keep."""
        assert self._in_progress, "no snapshot is in progress"
        self._in_progress, self.deadline = False, -math.inf
        snapshot = written.snapshot
        self._first_kept = max(self._first_kept, first_to_keep(written, self._policy.trailing_logs))
        self._raft.compact(snapshot, first_kept=self._first_kept)
        self._respond_to_waiting()
        return self._first_kept

    def fail_all(self) -> None:
        """Fail waiting clients at shutdown. A snapshot in progress may still complete, so its outcome is unknown."""
        for to in self._waiting:
            self._pending.interrupt(to)
        for to in self._queued:
            self._pending.refuse(to, StoppingError("the node is going down"))

    def _respond_to_waiting(self) -> None:
        for to in self._waiting:
            if self.index:
                self._pending.answer(to, self.index)
            else:
                self._pending.refuse(to, NothingToSnapshotError("nothing has been applied yet"))
        self._waiting = []


def first_to_keep(written: SnapshotWritten, trailing_logs: int) -> int:
    """Return the first log index to keep: all entries after the oldest snapshot, and at least `trailing_logs`."""
    return max(0, min(written.fallback_index, written.snapshot.meta.index - trailing_logs)) + 1
