"""A node's local clock."""

import math


class DriftingClock:
    """A monotonic clock that advances `rate` seconds per second of virtual time."""

    __slots__ = ("_global_s", "_local_s", "rate")

    def __init__(self, *, initial_s: float, rate: float = 1.0) -> None:
        self.rate = rate
        self._global_s = 0.0
        self._local_s = initial_s

    def at(self, global_s: float) -> float:
        """Convert virtual time to local time."""
        return self._local_s + (global_s - self._global_s) * self.rate

    def when(self, local_s: float) -> float:
        """Convert local time to virtual time. Return infinity if the clock never gets there."""
        if not self.rate:
            return self._global_s if local_s <= self._local_s else math.inf
        return self._global_s + (local_s - self._local_s) / self.rate

    def set_rate(self, rate: float, global_s: float) -> None:
        """Change the rate at virtual time `global_s`, without a jump in the reading. A rate of 0 stops the clock."""
        assert rate >= 0, "a monotonic clock never goes back"
        self._local_s = self.at(global_s)
        self._global_s = global_s
        self.rate = rate
