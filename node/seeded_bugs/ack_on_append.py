"""redpanda PR#3003: the leader acknowledges a write as soon as it appends it."""

from __future__ import annotations

from typing import Any

from node.machine.kv import Decision, Result
from node.pending import Pending
from node.raft import LogPosition


class Buggy(Pending):
    def await_commit(self, position: LogPosition, to: Any, now: float) -> None:
        self.answer(to, Result(Decision.DONE, position.index), position)
