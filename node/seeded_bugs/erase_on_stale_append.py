"""raftos#26: AppendEntries truncates even matching entries, so a delayed one erases acknowledged entries."""

from __future__ import annotations

from node.raft import Entry, Raft


class Buggy(Raft):
    def _must_store(self, entry: Entry) -> bool:
        return True
