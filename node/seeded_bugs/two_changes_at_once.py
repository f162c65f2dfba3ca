"""Thesis 4.1 violated: a second membership change starts before the first is committed."""

from __future__ import annotations

from node.raft import Raft


class Buggy(Raft):
    def _may_change_membership(self) -> bool:
        return self.commit_index >= self._first_index_of_term
