"""PySyncObj#166: a follower lowers its commit index to that of a new leader."""

from __future__ import annotations

from node.raft import Raft


class Buggy(Raft):
    def _commit_to(self, index: int) -> None:
        self.commit_index = min(self.commit_index, index)
        super()._commit_to(index)
