"""CCF PR#5973: a server stops campaigning before its removal is committed, although it may still be needed."""

from __future__ import annotations

from node.raft import Raft


class Buggy(Raft):
    def _may_campaign(self) -> bool:
        return self.id in self._memberships.voters
