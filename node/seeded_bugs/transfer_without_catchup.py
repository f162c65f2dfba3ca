"""hashicorp PR#487, redpanda#2606: leadership is transferred to a lagging server, which cannot win the election."""

from __future__ import annotations

from node.raft import Raft
from node.raft.state import PendingTransfer


class Buggy(Raft):
    def _may_complete_transfer(self, transfer: PendingTransfer) -> bool:
        return True
