"""Thesis 4.2.3 violated: a follower grants votes while its leader may still be alive."""

from __future__ import annotations

from node.raft import Raft


class Buggy(Raft):
    def _leader_may_be_alive(self) -> bool:
        return False
