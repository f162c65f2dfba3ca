"""CCF: the leader counts replicas across all active configurations against the quorum size of one."""

from __future__ import annotations

from node.raft import Raft
from node.raft.quorum import majority


class Buggy(Raft):
    def _replicated_index(self) -> int:
        matched = {**self.match_indexes, self.id: self.log.last_index}
        members = self._memberships.names_since(self.commit_index)
        reached = sorted((matched.get(name, 0) for name in members), reverse=True)
        return reached[majority(len(self._memberships.voters)) - 1]
