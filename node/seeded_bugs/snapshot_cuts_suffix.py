"""zeebe#6092: installing a delayed snapshot discards the log entries after it."""

from __future__ import annotations

from node.raft import Raft, SnapshotMeta


class Buggy(Raft):
    def _is_prefix(self, meta: SnapshotMeta) -> bool:
        return False
