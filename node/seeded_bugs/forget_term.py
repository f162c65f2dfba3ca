"""PySyncObj#201: the term and vote are not persisted, so they reset on every restart."""

from __future__ import annotations

from node.raft import HardState, Raft


class Buggy(Raft):
    def _hard_state(self) -> HardState:
        return HardState(0, None)
