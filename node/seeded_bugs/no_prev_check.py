"""akka-raft#32: a follower appends entries without checking the term of the preceding entry."""

from __future__ import annotations

from node.raft import AppendEntries, Raft


class Buggy(Raft):
    def _log_matches(self, request: AppendEntries) -> bool:
        return request.prev_log_index <= self.log.last_index
