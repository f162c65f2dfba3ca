"""etcd#20418: reads are never confirmed and wait forever."""

from __future__ import annotations

from node.raft import Raft


class Buggy(Raft):
    def _is_confirmed(self, read: object) -> bool:
        return False
