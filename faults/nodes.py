"""The active faults of each node.

Faults outlive incarnations: a node that restarts with a slow disk still has a slow disk, and a node that is both
crashed and paused starts only when both faults end.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from enum import StrEnum

from faults.active import (
    CLOCK_OFFSET,
    FAILED_FSYNC,
    FULL_DISK,
    NO_MEMORY,
    SLOW_DISK,
    ActiveFault,
    Change,
    total,
    with_fault,
    without,
    without_kinds,
)
from faults.keep_on_failure import KeepOnFailure

MAX_CLOCK_OFFSET_S = 10**9


class NodeKind(StrEnum):
    DOWN = "down"
    PAUSE = "pause"
    FULL_DISK = "full disk"
    FAILED_FSYNC = "failed fsync"
    SLOW_DISK = "slow disk"
    NO_MEMORY = "no memory"
    CLOCK = "clock"
    CLOCK_OFFSET = "clock offset"
    FSYNC_KILL = "fsync kill"


@dataclass(frozen=True)
class NodeState:
    """The effect of one or more faults on a node. Raises ValueError for values out of range."""

    down: bool = False
    paused: bool = False
    disk_full: bool = False
    fsync_fails: bool = False
    """Only the next fsync fails."""
    disk_latency_ms: float = 0.0
    """Extra latency of each fsync."""
    memory_full: bool = False
    clock_rate: float | None = None
    """None means the clock's own rate."""
    clock_offset_s: int = 0
    """Added to the wall clock."""
    fsync_callbacks: tuple[Callable[[], None], ...] = ()
    """Callbacks to run during the next fsync."""

    def __post_init__(self) -> None:
        if self.disk_latency_ms < 0:
            raise ValueError("disk latency cannot be negative")
        if abs(self.clock_offset_s) > MAX_CLOCK_OFFSET_S:
            raise ValueError(f"a clock offset of {self.clock_offset_s} s is too large; use at most 30 years")
        if self.clock_rate is not None and self.clock_rate < 0:
            raise ValueError(f"clock rate {self.clock_rate} is negative; 1 is normal speed")

    def __add__(self, other: NodeState) -> NodeState:
        """Combine two states: latencies and offsets add, flags are ORed, and the newer clock rate wins."""
        return NodeState(
            down=self.down or other.down,
            paused=self.paused or other.paused,
            disk_full=self.disk_full or other.disk_full,
            fsync_fails=self.fsync_fails or other.fsync_fails,
            disk_latency_ms=self.disk_latency_ms + other.disk_latency_ms,
            memory_full=self.memory_full or other.memory_full,
            clock_rate=self.clock_rate if other.clock_rate is None else other.clock_rate,
            clock_offset_s=self.clock_offset_s + other.clock_offset_s,
            fsync_callbacks=self.fsync_callbacks + other.fsync_callbacks,
        )

    @property
    def may_start(self) -> bool:
        return not (self.down or self.paused or self.disk_full or self.memory_full)

    @property
    def may_stop_node(self) -> bool:
        """Whether these faults may make the node exit."""
        return self.disk_full or self.fsync_fails or self.memory_full

    @property
    def resource_faults(self) -> list[str]:
        """Descriptions of the disk, memory and clock faults, as phrases without a subject."""
        descriptions = {
            SLOW_DISK.format(self.disk_latency_ms): self.disk_latency_ms > 0,
            FULL_DISK: self.disk_full,
            NO_MEMORY: self.memory_full,
            CLOCK_OFFSET.format(self.clock_offset_s): self.clock_offset_s != 0,
        }
        return [text for text, active in descriptions.items() if active]

    @property
    def pending_fsync_faults(self) -> list[str]:
        """Descriptions of the faults that the next fsync triggers."""
        descriptions = {
            FAILED_FSYNC: self.fsync_fails,
            "will be killed during its next fsync": bool(self.fsync_callbacks),
        }
        return [text for text, active in descriptions.items() if active]

    @property
    def at_next_fsync(self) -> Callable[[], None] | None:
        """One function that runs all fsync callbacks, or None if there are none."""

        def run_all() -> None:
            for callback in self.fsync_callbacks:
                callback()

        return run_all if self.fsync_callbacks else None


HEALTHY = NodeState()


class NodeFaults:
    """The active faults of each node.

    `enforce(node, old_state, new_state)` applies a change. It may run on any thread, but never concurrently.
    """

    def __init__(
        self,
        nodes: Collection[str],
        enforce: Callable[[str, NodeState, NodeState], None],
        keep_on_failure: KeepOnFailure | None = None,
    ) -> None:
        self._enforce = enforce
        self._keep_on_failure = keep_on_failure or KeepOnFailure()
        self._active: dict[str, tuple[ActiveFault[NodeState], ...]] = dict.fromkeys(nodes, ())
        self.lock = threading.RLock()
        """Held while a change is applied."""

    def state(self, node: str) -> NodeState:
        """Return the combined effect of the node's active faults."""
        return total(self._active[node], HEALTHY)

    @contextlib.contextmanager
    def injected(self, node: str, kind: NodeKind, effect: NodeState) -> Iterator[None]:
        """Inject a fault for the duration of the block."""
        fault = ActiveFault(kind, effect)
        with self._keep_on_failure.guard_block(lambda: self._change(node, without(fault)), lambda: None):
            self._change(node, with_fault(fault))
            yield

    def command(self, node: str, kind: NodeKind, effect: NodeState) -> None:
        """Inject a fault until it is healed, or replaced by another `command` of the same kind."""
        self._change(node, with_fault(ActiveFault(kind, effect, by_command=True)))

    def heal(self, node: str, kinds: Collection[NodeKind]) -> None:
        self._change(node, without_kinds(kinds))

    def _change(self, node: str, change: Change[NodeState]) -> None:
        self._keep_on_failure.run_deferred()
        with self.lock:
            previous = self.state(node)
            self._active[node] = change(self._active[node])
            self._enforce(node, previous, self.state(node))
