"""CCF: the leader treats the conflict index of a rejection as a match."""

from __future__ import annotations

from node.raft import AppendEntriesResponse, FollowerResponse, Raft
from node.raft.progress import Progress


class Buggy(Raft):
    def _record_response(self, response: FollowerResponse) -> Progress | None:
        progress = super()._record_response(response)
        if progress is not None and isinstance(response, AppendEntriesResponse) and not response.success:
            self._take_match(progress, response.conflict_index - 1)
        return progress
