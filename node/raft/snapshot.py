"""Snapshots: the state machine's bytes in place of a prefix of the log (Raft §7).

Raft does not look into `Snapshot.data`. The data may be bytes or anything that slices to bytes, such as a mapped file,
so the sender need not load it into memory. A snapshot travels in chunks. Each chunk identifies its snapshot,
and `Incoming` puts the chunks together again.
"""

from __future__ import annotations

import hashlib
import mmap
from dataclasses import dataclass
from functools import cached_property

import msgspec

from node.raft.membership import Configuration
from node.raft.messages import Count, InstallSnapshot

Data = bytes | memoryview | mmap.mmap


class SnapshotMeta(msgspec.Struct, frozen=True):
    """The last entry that a snapshot covers, and the configuration in force there."""

    index: Count
    term: Count
    configuration: Configuration
    configuration_index: Count


@dataclass(frozen=True)
class Snapshot:
    meta: SnapshotMeta
    data: Data

    @cached_property
    def checksum(self) -> str:
        return hashlib.blake2b(self.data, digest_size=16).hexdigest()

    def chunk(self, offset: int, size: int) -> bytes:
        return bytes(self.data[offset : offset + size])


class Incoming:
    """A partly received snapshot."""

    def __init__(self, first: InstallSnapshot) -> None:
        self._meta = SnapshotMeta(
            first.last_index,
            first.last_term,
            Configuration.decode(first.configuration),
            first.configuration_index,
        )
        self._total = first.total
        self._checksum = first.checksum
        self._data = bytearray()

    @property
    def received(self) -> int:
        """The number of contiguous bytes received, which is the offset of the next chunk."""
        return len(self._data)

    @property
    def complete(self) -> bool:
        return self.received == self._total

    def matches(self, chunk: InstallSnapshot) -> bool:
        """Return whether the chunk belongs to this snapshot. Two servers' snapshots at one index can differ."""
        expected = (self._meta.index, self._meta.term, self._total, self._checksum)
        return expected == (chunk.last_index, chunk.last_term, chunk.total, chunk.checksum)

    def take(self, chunk: InstallSnapshot) -> None:
        """Append the chunk, unless it is a duplicate or out of order."""
        if chunk.offset == self.received:
            self._data += chunk.data

    def verified_snapshot(self) -> Snapshot | None:
        """Return the snapshot, or None on a checksum mismatch."""
        snapshot = Snapshot(self._meta, bytes(self._data))
        return snapshot if snapshot.checksum == self._checksum else None
