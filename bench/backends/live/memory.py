"""The limit on the memory of a cluster that may stay up all day."""

from collections.abc import Mapping
from pathlib import Path

from bench.backends.live.node import LiveNode
from bench.core.history import History
from bench.core.timeline import Timeline

DISCARD_INTERVAL_S = 5.0
"""The pause between two removals of old evidence from memory."""


class MemoryLimit:
    """A cap on the memory that a long run uses, inactive until `apply`. `folder` is the run's folder."""

    def __init__(self, history: History, timeline: Timeline, nodes: Mapping[str, LiveNode], folder: Path) -> None:
        self._history = history
        self._timeline = timeline
        self._nodes = nodes
        self._folder = folder
        self._kept_s: float | None = None
        self._discarded_s = 0.0

    def apply(self, kept_s: float) -> None:
        """Make `maintain` drop evidence older than `kept_s` from memory, and keep new copies of synced data on disk.

        The stored evidence stays complete. No test or recovery phase may follow, because these read it in memory.
        """
        self._kept_s = kept_s
        for node in self._nodes.values():
            node.synced.copy_to_disk(self._folder)

    def maintain(self) -> None:
        """Discard old evidence if that is due. Call this regularly."""
        now_s = self._timeline.clock()
        if self._kept_s is not None and now_s >= self._discarded_s + DISCARD_INTERVAL_S:
            self._discarded_s = now_s
            self._history.discard_before(now_s - self._kept_s)
            self._timeline.discard_before(now_s - self._kept_s)
