"""hashicorp PR#609: a pre-vote request counts as contact with a leader."""

from __future__ import annotations

from node.raft import PreVote, Raft


class Buggy(Raft):
    def _would_grant_vote(self, request: PreVote) -> bool:
        granted = super()._would_grant_vote(request)
        self._last_contact_s = self._now
        return granted
