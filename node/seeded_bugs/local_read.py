"""etcd#741, consul#54: a leader serves a read without confirming its leadership."""

from __future__ import annotations

from node.raft import Raft


class Buggy(Raft):
    def _is_confirmed(self, read: object) -> bool:
        return True
