"""etcd 3.5.0 to 3.5.4 (etcd#14370): a single voter reports an entry committed before persisting it."""

from __future__ import annotations

from node.raft import Raft


class Buggy(Raft):
    def _commit_before_fsync(self) -> int:
        return self.commit_index
