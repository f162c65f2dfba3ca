"""etcd#7331, tikv PR#6340: a new leader serves reads at a stale commit index."""

from __future__ import annotations

from node.raft import Raft


class Buggy(Raft):
    def _read_index(self) -> int:
        return self.commit_index
