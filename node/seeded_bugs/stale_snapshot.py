"""openraft PR#543, zeebe#6092: a delayed snapshot overwrites newer state."""

from __future__ import annotations

from node.raft import InstallSnapshot, Raft


class Buggy(Raft):
    def _may_install(self, chunk: InstallSnapshot) -> bool:
        return True
