"""A simulated disk.

As in `node.disk`, each write is atomic. After a kill during fsync, the write may or may not be durable. Faults can
make the disk slow or full, or allow torn writes.
"""

import random
from dataclasses import dataclass, field, replace

import msgspec

from node.raft import Entry, HardState, Snapshot

MIN_LATENCY_S = 0.0003
"""The duration of an SSD's fastest fsync."""
USUAL_SPREAD_S = 0.002
"""The maximum extra latency of an ordinary fsync."""
USUAL_SHARE = 0.98
"""The share of ordinary fsyncs. The other one in fifty has a latency spike."""
MAX_SPIKE_S = 0.02

NO_SPACE = "no space left on device"
IO_ERROR = "input/output error"


class DiskError(Exception):
    """A failed write. Nothing was persisted, and the node must stop."""


class DiskWrite(msgspec.Struct, frozen=True):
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

    def apply(self, write: DiskWrite) -> None:
        if write.hard_state is not None:
            self.hard_state = write.hard_state
        if write.snapshot is not None:
            self.snapshot = write.snapshot
            self.base_index = write.snapshot.meta.index
            self.base_term = write.snapshot.meta.term
            self.entries = list(write.entries)
        elif write.entries:
            del self.entries[write.entries[0].index - self.base_index - 1 :]
            self.entries += write.entries


class SimulatedDisk:
    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._synced = Content()
        self._pending: DiskWrite | None = None
        self.extra_s = 0.0
        """Latency added to every fsync."""
        self.full = False
        self.fails_next = False
        """Whether the next fsync fails. Later ones succeed."""
        self.transactional = True
        """If False, a torn write stores a prefix of its entries but not its hard state. Snapshots stay atomic."""

    def begin(self, write: DiskWrite) -> float:
        """Start a write and return its duration in seconds. Raises DiskError if the disk is `full` or `fails_next`."""
        if self.full:
            raise DiskError(NO_SPACE)
        if self.fails_next:
            self.fails_next = False
            raise DiskError(IO_ERROR)
        assert self._pending is None, "a write is already pending"
        self._pending = write
        chance = self._rng.random()
        latency_s = MIN_LATENCY_S + USUAL_SPREAD_S * chance * chance
        if chance >= USUAL_SHARE:
            latency_s += MAX_SPIKE_S * self._rng.random()
        return self.extra_s + latency_s

    def sync(self) -> DiskWrite:
        """Complete the pending write and return it."""
        write, self._pending = self._pending, None
        assert write is not None
        self._synced.apply(write)
        return write

    def store_snapshot(self, snapshot: Snapshot) -> int:
        """Persist a snapshot unless a newer one is stored, and return its index. Raises DiskError on a full disk."""
        if self.full:
            raise DiskError(NO_SPACE)
        stored = self._synced.snapshot
        if stored is None or stored.meta.index <= snapshot.meta.index:  # A newer one may have come from the leader.
            self._synced.snapshot = snapshot
        return snapshot.meta.index

    def compact(self, first_kept: int) -> None:
        """Delete the entries before `first_kept` that the snapshot covers."""
        content = self._synced
        snapshot_index = content.snapshot.meta.index if content.snapshot else 0
        dropped = min(first_kept - 1, snapshot_index) - content.base_index
        if dropped > 0:
            content.base_term = content.entries[dropped - 1].term
            content.base_index += dropped
            del content.entries[:dropped]

    def kill(self, *, torn: bool = False) -> DiskWrite | None:
        """Interrupt the pending write as a kill does, and return the part that became durable, if any.

        Without `torn`, the whole write survives with probability 1/2. With `torn`, a random prefix of its entries
        survives, or nothing if the disk is `transactional` or the write has a snapshot.
        """
        write, self._pending = self._pending, None
        if write is None:
            return None
        is_lost = self._rng.random() < 0.5
        if torn:
            if self.transactional or write.snapshot is not None:
                return None
            kept = self._rng.randint(0, len(write.entries))
            write = DiskWrite(None, write.entries[:kept])
        elif is_lost:
            return None
        self._synced.apply(write)
        return write

    def backup(self) -> Content:
        return replace(self._synced, entries=list(self._synced.entries))

    def restore(self, backup: Content) -> None:
        self._synced = replace(backup, entries=list(backup.entries))

    def load(self) -> Content:
        return self._synced
