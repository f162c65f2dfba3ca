"""Thesis 9.6 left out: a partitioned server raises its term at every timeout and deposes the leader on return."""

from __future__ import annotations

from node.raft import Raft, Role


class Buggy(Raft):
    def _is_elected(self) -> bool:
        return self.role is Role.PRE_CANDIDATE or super()._is_elected()
