"""A server obeys a stale TimeoutNow, and its election bypasses the current leader's lease."""

from __future__ import annotations

from node.raft import Raft, TimeoutNow


class Buggy(Raft):
    def _accepts_timeout_now(self, request: TimeoutNow) -> bool:
        return True
