"""etcd#13766: a snapshot records a stale applied index, so a restart applies an entry twice."""

from __future__ import annotations

from node.raft import Raft, SnapshotMeta


class Buggy(Raft):
    def describe_snapshot(self) -> SnapshotMeta:
        index = self.last_applied - 1
        configuration_index, configuration = self._memberships.at(index)
        return SnapshotMeta(index, self.log.term_at(index), configuration, configuration_index)
