"""A candidate counts votes from an earlier term."""

from __future__ import annotations

from node.raft import Raft, RequestVoteResponse


class Buggy(Raft):
    def _counts_vote(self, response: RequestVoteResponse) -> bool:
        return response.granted
