"""copycat#265, WRaft PR#118: a follower commits its own divergent tail up to the leader's commit index."""

from __future__ import annotations

from node.raft import AppendEntries, Raft


class Buggy(Raft):
    def _proven_commit(self, request: AppendEntries) -> int:
        return min(request.leader_commit, self.log.last_index)
