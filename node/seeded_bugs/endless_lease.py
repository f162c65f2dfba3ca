"""The leader's lease never expires, so a leader that is cut off keeps serving reads beside its successor."""

from __future__ import annotations

import math

from node.raft import Raft


class Buggy(Raft):
    def _majority_acked_s(self) -> float:
        return math.inf
