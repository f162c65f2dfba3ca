"""cockroach#92089: a leader that gets no responses keeps leading and serves reads on an expired lease."""

from __future__ import annotations

from node.raft import Raft


class Buggy(Raft):
    def _lease_holds(self) -> bool:
        return True
