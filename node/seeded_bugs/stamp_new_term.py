"""zeebe#5360: a deposed leader keeps appending client writes, under its successor's term."""

from __future__ import annotations

from node.raft import EntryKind, LogPosition, Raft, Role


class Buggy(Raft):
    def propose(self, data: bytes, now: float) -> LogPosition:
        if self.role is Role.FOLLOWER and self._first_index_of_term:
            return self._append(EntryKind.COMMAND, data)
        return super().propose(data, now)
