"""akka-raft#45, xraft#27: a candidate counts its own vote twice."""

from __future__ import annotations

from node.raft import Raft
from node.raft.quorum import majority


class Buggy(Raft):
    def _is_elected(self) -> bool:
        return len(self._votes) + 1 >= majority(len(self.configuration.voters))
