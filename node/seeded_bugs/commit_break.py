"""raftos PR#30: the leader stops advancing the commit index at the first entry from an earlier term."""

from __future__ import annotations

from node.raft import Raft


class Buggy(Raft):
    def _may_commit(self, index: int) -> bool:
        return super()._may_commit(index) and self.log.term_at(self.commit_index + 1) == self.current_term
