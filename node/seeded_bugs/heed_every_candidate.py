"""Thesis 4.2.3 violated: servers adopt any candidate's term, so a removed server can depose the leader."""

from __future__ import annotations

from node.raft import PreVote, Raft
from node.raft.messages import AnyMessage


class Buggy(Raft):
    def _may_adopt_term(self, message: AnyMessage) -> bool:
        return not isinstance(message, PreVote)
