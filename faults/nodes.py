"""Faults on nodes: which ones last on each (`faults.active`), and bringing their sum into force.

A fault is on a node, not on one process of that node. A node that starts again while its disk is slow has a slow disk,
and a node that a crash and a pause keep from running starts when both are over. The owner of the processes brings into
force what is wanted, and nothing else.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from enum import StrEnum

from faults.active import (
    FAILED_FSYNC,
    FULL_DISK,
    NO_MEMORY,
    SLOW_DISK,
    ActiveFault,
    Change,
    total,
    with_also,
    without,
    without_kinds,
)
from faults.keep_on_failure import KeepOnFailure


class NodeKind(StrEnum):
    """The kinds of faults on nodes."""

    DOWN = "down"
    PAUSE = "pause"
    FULL_DISK = "full disk"
    FAILED_FSYNC = "failed fsync"
    SLOW_DISK = "slow disk"
    NO_MEMORY = "no memory"
    CLOCK = "clock"
    STRIKE = "strike"


@dataclass(frozen=True)
class NodeState:
    """What one fault does to a node, or what several do together. Raises ValueError for what no fault can do."""

    down: bool = False
    paused: bool = False
    disk_full: bool = False
    fsync_fails: bool = False
    """The next save fails, and the disk is well again after it."""
    disk_latency_ms: float = 0.0
    """Every save takes this much longer."""
    memory_full: bool = False
    clock_rate: float | None = None
    """None means the clock's own rate."""
    strikes: tuple[Callable[[], None], ...] = ()
    """What happens in the middle of the next save."""

    def __post_init__(self) -> None:
        if self.disk_latency_ms < 0:
            raise ValueError("a disk cannot be slowed down by less than nothing")
        if self.clock_rate is not None and self.clock_rate < 0:
            raise ValueError(f"no clock runs at a rate of {self.clock_rate}; 1 is as fast as the world's")

    def __add__(self, other: NodeState) -> NodeState:
        """Both at once: latencies add, a clock runs at the newer rate, and whatever else either does is done."""
        return NodeState(
            down=self.down or other.down,
            paused=self.paused or other.paused,
            disk_full=self.disk_full or other.disk_full,
            fsync_fails=self.fsync_fails or other.fsync_fails,
            disk_latency_ms=self.disk_latency_ms + other.disk_latency_ms,
            memory_full=self.memory_full or other.memory_full,
            clock_rate=self.clock_rate if other.clock_rate is None else other.clock_rate,
            strikes=self.strikes + other.strikes,
        )

    @property
    def may_start(self) -> bool:
        return not (self.down or self.paused or self.disk_full or self.memory_full)

    @property
    def may_stop_node(self) -> bool:
        """Whether a node may stop by itself because of this."""
        return self.disk_full or self.fsync_fails or self.memory_full

    @property
    def troubles(self) -> list[str]:
        """What is wrong with the disk and the memory of the node, in words that go on after its name."""
        said = {
            SLOW_DISK.format(self.disk_latency_ms): self.disk_latency_ms > 0,
            FULL_DISK: self.disk_full,
            NO_MEMORY: self.memory_full,
        }
        return [words for words, so in said.items() if so]

    @property
    def awaits(self) -> list[str]:
        """What its next save brings, in such words."""
        said = {FAILED_FSYNC: self.fsync_fails, "dies in its next save": bool(self.strikes)}
        return [words for words, so in said.items() if so]

    @property
    def at_next_fsync(self) -> Callable[[], None] | None:
        """What happens then, as one; None if nothing does."""

        def strike() -> None:
            for each in self.strikes:
                each()

        return strike if self.strikes else None


HEALTHY = NodeState()
"""A node without faults."""


class NodeFaults:
    """The faults that last on each of `nodes`. `enforce` is told a node, the state in force on it and the state to
    bring into force. It may be called from any thread, but by only one at a time."""

    def __init__(
        self,
        nodes: Collection[str],
        enforce: Callable[[str, NodeState, NodeState], None],
        still: KeepOnFailure | None = None,
    ) -> None:
        self._enforce = enforce
        self._still = still or KeepOnFailure()
        self._lasting: dict[str, tuple[ActiveFault[NodeState], ...]] = dict.fromkeys(nodes, ())
        self.lock = threading.RLock()
        """Held while something is being brought into force."""

    def state(self, node: str) -> NodeState:
        """The sum of the faults that last on the node."""
        return total(self._lasting[node], HEALTHY)

    @contextlib.contextmanager
    def lasting(self, node: str, kind: NodeKind, does: NodeState) -> Iterator[None]:
        """The fault lasts until the block ends."""
        fault = ActiveFault(kind, does)
        with self._still.until_over(lambda: self._change(node, without(fault)), lambda: None):
            self._change(node, with_also(fault))
            yield

    def command(self, node: str, kind: NodeKind, does: NodeState) -> None:
        """The fault lasts from now on, in place of the former command's of this kind."""
        self._change(node, with_also(ActiveFault(kind, does, by_command=True)))

    def heal(self, node: str, kinds: Collection[NodeKind]) -> None:
        """End every fault of these kinds on the node, whoever began it."""
        self._change(node, without_kinds(kinds))

    def _change(self, node: str, change: Change[NodeState]) -> None:
        self._still.goes_on()
        with self.lock:
            former = self.state(node)
            self._lasting[node] = change(self._lasting[node])
            self._enforce(node, former, self.state(node))
