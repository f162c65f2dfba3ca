"""Collection of the nodes' state digests at a common log index."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from faults.unpatched import time

PAUSE_FACTOR = 10
"""The pause after a collection, as a multiple of its duration. Digests of large states are expensive."""


class StateDigests:
    """A rate-limited collector. `digest` returns a node's state digest at an index, or None if unavailable."""

    def __init__(self, digest: Callable[[str, int], str | None]) -> None:
        self._digest = digest
        self._last_index = 0
        self._due_s = 0.0

    def collect(self, applied: Mapping[str, int]) -> Iterator[tuple[str, int, str]]:
        """Yield (node, index, digest) at the highest index that all nodes have applied.

        Yields nothing if that index is unchanged or the last collection was too recent.
        """
        index, began_s = min(applied.values(), default=0), time.monotonic()
        if index == self._last_index or began_s < self._due_s:
            return
        self._last_index = index
        for node in applied:
            digest = self._digest(node, index)
            if digest is not None:
                yield node, index, digest
        now_s = time.monotonic()
        self._due_s = now_s + PAUSE_FACTOR * (now_s - began_s)
