"""PySyncObj#167, raftos#25: a delayed response lowers the match index."""

from __future__ import annotations

from node.raft import Raft
from node.raft.progress import Progress


class Buggy(Raft):
    def _take_match(self, progress: Progress, match_index: int) -> None:
        progress.match_index, self._matches_cache = min(progress.match_index, match_index), None
        super()._take_match(progress, match_index)
