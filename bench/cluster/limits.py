"""The timing of a wait, and the rules for a limit that a test states.

A wait polls, so it cannot tell exactly when its condition began to hold. A status request to a silent node widens that
gap by a second, and that delay is the bench's own. If the condition begins to hold just after a poll has looked, the
rest of that poll and all of the next pass before the wait sees it. So the slow statuses of the last two polls do not
count. Those of earlier polls do, because the condition was false after them. This also applies to a wait inside a
condition, which could otherwise last for ever.
"""

from collections.abc import Callable
from typing import TypeVar

from bench.cluster.backend.protocol import Backend
from bench.core.errors import WaitTimeoutError

T = TypeVar("T")

LATE_RESULT_S = 1.0
"""How long after the limit a poll may end. A slow call can find a condition that held in time, and return later."""


class WaitTimer:
    """The clock of one wait, which starts now. `limit_s` is its exact limit, or None. With 0, no result is late.

    `spent_s` is the part of the limit that an enclosing wait has used up.
    """

    def __init__(self, backend: Backend, limit_s: float | None = None, spent_s: float = 0.0) -> None:
        self._clock = backend.clock
        self._delay = backend.status_delay
        self._limit_s = limit_s
        self._since_s = self._now_s - spent_s
        self._earlier_stalls_s = self._clock.stalled_s
        self._earlier_delay_s = self._delay.total_s
        self._poll_delays_s = (0.0, 0.0)
        """The time that each of the last two polls has waited for slow statuses."""
        self._poll_s = 0.0
        """The rest of the last poll's duration."""

    @property
    def spent_s(self) -> float:
        """The seconds that count against the limit."""
        return self._took_s - (self._delay.total_s - self._earlier_delay_s)

    @property
    def stalled_s(self) -> float:
        """The seconds of this wait in which a call has held the GIL. They count only against an exact limit."""
        return self._clock.stalled_s - self._earlier_stalls_s

    @property
    def _now_s(self) -> float:
        return self._clock.awake_s if self._limit_s is None else self._clock.running_s

    @property
    def _took_s(self) -> float:
        return self._now_s - self._since_s

    def poll(self, condition: Callable[[], T]) -> T:
        """Return `condition()`. If it is falsy, and only slow statuses made it end after the limit, call it again."""
        result = self._timed(condition)
        _, delay_s = self._poll_delays_s
        if not result and self._limit_s and self._took_s - delay_s <= self._limit_s < self._took_s:
            return self._timed(condition)
        return result

    def _timed(self, condition: Callable[[], T]) -> T:
        expired_s, previous_s = self._poll_delays_s
        self._delay.total_s -= expired_s
        total_s = self._delay.total_s
        began_s = self._now_s
        try:
            return condition()
        finally:
            delay_s = self._delay.total_s - total_s
            self._poll_delays_s = (previous_s, delay_s)
            self._poll_s = self._now_s - began_s - delay_s

    def raise_if_late(self, what: str, allowance_s: float = LATE_RESULT_S) -> None:
        """Raise WaitTimeoutError if the last poll alone exceeded the limit, or the wait did by over `allowance_s`."""
        limit_s = self._limit_s
        if limit_s and (self._poll_s > limit_s or self.spent_s > limit_s + allowance_s):
            raise WaitTimeoutError(f"timed out after {limit_s:g} s waiting until: {what}; it took {self._took_s:.1f} s")
