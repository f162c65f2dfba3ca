"""etcd#8243: voters never adopt a candidate's higher term, so it cannot get their votes."""

from __future__ import annotations

from node.raft import PreVote, Raft, RequestVote
from node.raft.messages import AnyMessage


class Buggy(Raft):
    def _may_adopt_term(self, message: AnyMessage) -> bool:
        return not isinstance(message, PreVote | RequestVote)
