"""The state of a node under its active faults.

Faults outlast restarts: a node that restarts with a slow disk still has a slow disk, and a node that is both
killed and paused starts only when both faults end.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum


class Damage(StrEnum):
    """The change that `DamagedFile` makes to a file. A string such as ``"zero"`` can stand for a member.

    Each kind hits a byte that is not zero, because most of a preallocated log is never read.
    """

    FLIP = "flip"
    """One bit is inverted."""
    ZERO = "zero"
    """One aligned block of 4 KiB is overwritten with zeros."""
    TRUNCATE = "truncate"
    """The file is truncated."""


@dataclass(frozen=True)
class NodeState:
    """The effect of one or more faults on a node."""

    down: bool = False
    paused: bool = False
    disk_full: bool = False
    fsync_fails: bool = False
    """Only the next fsync fails."""
    disk_latency_ms: float = 0.0
    """Extra latency of each fsync."""
    clock_rate: float | None = None
    """None means the clock's own rate."""
    clock_offset_s: int = 0
    """Added to the wall clock."""
    fsync_callbacks: tuple[Callable[[], None], ...] = ()
    """Callbacks to run during the next fsync."""

    def __add__(self, other: NodeState) -> NodeState:
        """Combine two states: latencies and offsets add, flags are ORed, and the newer clock rate wins."""
        return NodeState(
            down=self.down or other.down,
            paused=self.paused or other.paused,
            disk_full=self.disk_full or other.disk_full,
            fsync_fails=self.fsync_fails or other.fsync_fails,
            disk_latency_ms=self.disk_latency_ms + other.disk_latency_ms,
            clock_rate=self.clock_rate if other.clock_rate is None else other.clock_rate,
            clock_offset_s=self.clock_offset_s + other.clock_offset_s,
            fsync_callbacks=self.fsync_callbacks + other.fsync_callbacks,
        )

    @property
    def may_start(self) -> bool:
        return not (self.down or self.paused or self.disk_full)

    @property
    def may_stop_node(self) -> bool:
        """Whether the node has a disk error on which it may exit by itself: a full disk or a failing fsync."""
        return self.disk_full or self.fsync_fails


HEALTHY = NodeState()
DOWN = NodeState(down=True)
