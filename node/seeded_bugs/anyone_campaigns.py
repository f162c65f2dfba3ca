"""hashicorp#524: a non-voter starts elections."""

from __future__ import annotations

from node.raft import Raft


class Buggy(Raft):
    def _may_campaign(self) -> bool:
        return True
