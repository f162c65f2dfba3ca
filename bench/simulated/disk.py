"""A simulated disk.

As in `node.disk`, each write is atomic. After a crash during fsync, the write may or may not be durable. Faults can
make the disk slow or full, or allow torn writes.
"""

import random
from dataclasses import dataclass, field, replace

import msgspec

from node.raft import Entry, HardState, Snapshot

MIN_LATENCY_S, USUAL_SPREAD_S, MAX_SPIKE_S = 0.0003, 0.002, 0.02
"""SSD fsync latencies. One fsync in fifty takes up to `MAX_SPIKE_S` longer."""

NO_SPACE = "no space left on device"
IO_ERROR = "input/output error"


class DiskError(Exception):
    """A failed write. Nothing was persisted, and the node must stop."""


class Save(msgspec.Struct, frozen=True):
    hard_state: HardState | None
    entries: tuple[Entry, ...]
    snapshot: Snapshot | None = None


@dataclass(slots=True)
class Content:
    """A node's durable state. `entries` start after `base_index`."""

    hard_state: HardState = field(default_factory=HardState)
    entries: list[Entry] = field(default_factory=list)
    snapshot: Snapshot | None = None
    base_index: int = 0
    base_term: int = 0

    def apply(self, write: Save) -> None:
        if write.hard_state is not None:
            self.hard_state = write.hard_state
        if write.snapshot is not None:
            self.snapshot = write.snapshot
            self.base_index, self.base_term = write.snapshot.meta.index, write.snapshot.meta.term
            self.entries = list(write.entries)
        elif write.entries:
            del self.entries[write.entries[0].index - self.base_index - 1 :]
            self.entries += write.entries

    def compact(self, first_kept: int) -> None:
        """Delete the entries before `first_kept` that the snapshot covers."""
        dropped = min(first_kept - 1, self.snapshot.meta.index if self.snapshot else 0) - self.base_index
        if dropped > 0:
            self.base_term = self.entries[dropped - 1].term
            self.base_index += dropped
            del self.entries[:dropped]


class SimulatedDisk:
    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._synced = Content()
        self._pending: Save | None = None
        self.extra_s = 0.0
        """Latency added to every fsync."""
        self.full = False
        self.fails_next = False
        """Whether the next fsync fails. Later ones succeed."""
        self.transactional = True
        """If False, a torn write stores a prefix of its entries but not its hard state. Snapshots stay atomic."""

    def begin(self, write: Save) -> float:
        """Start a write and return its duration in seconds. Raises DiskError."""
        if self.full:
            raise DiskError(NO_SPACE)
        if self.fails_next:
            self.fails_next = False
            raise DiskError(IO_ERROR)
        assert self._pending is None, "a write is already pending"
        self._pending = write
        chance = self._rng.random()
        usual_s = MIN_LATENCY_S + USUAL_SPREAD_S * chance * chance
        return self.extra_s + (usual_s if chance < 0.98 else usual_s + MAX_SPIKE_S * self._rng.random())

    def sync(self) -> Save:
        """Complete the pending write and return it."""
        write, self._pending = self._pending, None
        assert write is not None
        self._synced.apply(write)
        return write

    def store_snapshot(self, snapshot: Snapshot) -> int:
        """Persist a snapshot and return its index; no older one is kept as a fallback. Raises DiskError."""
        if self.full:
            raise DiskError(NO_SPACE)
        stored = self._synced.snapshot
        if stored is None or stored.meta.index <= snapshot.meta.index:  # A newer one may have come from the leader.
            self._synced.snapshot = snapshot
        return snapshot.meta.index

    def compact(self, first_kept: int) -> None:
        self._synced.compact(first_kept)

    def crash(self, *, torn: bool = False) -> Save | None:
        """Crash and return the part of the pending write that became durable, if any.

        Without `torn`, the whole write survives with probability 1/2.
        """
        write, self._pending = self._pending, None
        if write is None or (self._rng.random() < 0.5 and not torn):
            return None
        if torn:
            if self.transactional or write.snapshot is not None:
                return None
            write = Save(None, write.entries[: self._rng.randint(0, len(write.entries))])
        self._synced.apply(write)
        return write

    def backup(self) -> Content:
        return replace(self._synced, entries=list(self._synced.entries))

    def restore(self, backup: Content) -> None:
        self._synced = replace(backup, entries=list(backup.entries))

    def load(self) -> Content:
        return self._synced
