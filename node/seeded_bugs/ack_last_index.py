"""CCF: a follower acknowledges its whole log, including a divergent tail."""

from __future__ import annotations

from node.raft import AppendEntries, Raft


class Buggy(Raft):
    def _proven_match(self, request: AppendEntries) -> int:
        return self.log.last_index
