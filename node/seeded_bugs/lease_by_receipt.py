"""hashicorp/raft: the lease starts when a response arrives, so a paused leader renews it from old responses."""

from __future__ import annotations

from node.raft import Raft


class Buggy(Raft):
    def _lease_base_s(self, sent_at_s: float) -> float:
        return self._now
