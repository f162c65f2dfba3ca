"""Thesis 6.4.1 violated: a new leader serves before the previous leader's lease has expired."""

from __future__ import annotations

import math

from node.raft import Raft


class Buggy(Raft):
    def _former_leases_end_s(self) -> float:
        return -math.inf
