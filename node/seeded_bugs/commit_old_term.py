"""logcabin#44, PySyncObj#110: the leader commits an older term's entry by counting replicas (Raft, Figure 8)."""

from __future__ import annotations

from node.raft import Raft


class Buggy(Raft):
    def _may_commit(self, index: int) -> bool:
        return index > self.commit_index
