"""MongoDB's protocol 0: voters compare logs by length and ignore terms (violates §5.4.1)."""

from __future__ import annotations

from node.raft import Raft


class Buggy(Raft):
    def _log_is_up_to_date(self, last_index: int, last_term: int) -> bool:
        return last_index >= self.log.last_index
