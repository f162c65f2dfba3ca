"""What nodes held at one index, where they can still tell it: it is the same on all that agree."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping

REST = 10
"""So many times as long as nodes took for their digests, they are left in peace after it."""


class StateDigests:
    """`digest` asks a node for that of what it held when it had applied all up to an index; None if it does not say."""

    def __init__(self, digest: Callable[[str, int], str | None]) -> None:
        self._digest = digest
        self._compared = 0
        self._again_s = 0.0

    def response(self, reached: Mapping[str, int]) -> Iterator[tuple[str, int, str]]:
        """The node, the index and the digest of each, at the last index that all have reached. Nothing if that is the
        same as before, or too soon: to take a digest of much is work for a node, which has other things to do."""
        index, began_s = min(reached.values(), default=0), time.monotonic()
        if index == self._compared or began_s < self._again_s:
            return
        self._compared = index
        for node in reached:
            digest = self._digest(node, index)
            if digest is not None:
                yield node, index, digest
        now_s = time.monotonic()
        self._again_s = now_s + REST * (now_s - began_s)
