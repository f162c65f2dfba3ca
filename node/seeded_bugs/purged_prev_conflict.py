"""openraft#511: a follower treats a compacted entry as a conflict and truncates its log there."""

from __future__ import annotations

from node.raft import Entry, Raft


class Buggy(Raft):
    def _must_store(self, entry: Entry) -> bool:
        return entry.index <= self.log.base_index or super()._must_store(entry)
