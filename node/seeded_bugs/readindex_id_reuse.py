"""etcd#20418: a late response to a heartbeat sent before a read confirms that read."""

from __future__ import annotations

from node.raft import Raft
from node.raft.progress import LONG_AGO
from node.raft.quorum import reached_by_majority
from node.raft.state import NEVER, PendingRead


class Buggy(Raft):
    def _is_confirmed(self, read: PendingRead) -> bool:
        received_s = {name: progress.matched_at_s for name, progress in self._progress.items()}
        voters = self._memberships.voters
        return read.requested_at_s <= reached_by_majority(received_s | {self.id: NEVER}, voters, LONG_AGO)
