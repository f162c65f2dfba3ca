"""The search for a violation while a test is still playing, so that `--keep` can stop with the faults active."""

import math
import threading
from collections.abc import Callable

from bench.core.errors import ViolationShownError
from bench.core.timeline import FaultBegan, FaultEnded, Record, Timeline
from bench.core.verdict import Finding

CALM_BEFORE_HEAL_S = 0.2
CALM_IN_WAIT_S = 2.0
"""The time since the last change of a fault after which a look is allowed. An earlier one could spoil a race."""
TIME_SHARE = 0.2
"""The share of a wait for looks. Each runs all checks."""
MIN_PAUSE_S = 0.5


class Lookout:
    """Its looks raise ViolationShownError in the test's thread. Until `watch` is called, they do nothing."""

    def __init__(self, timeline: Timeline) -> None:
        self._timeline = timeline
        self._find: Callable[[], Finding | None] | None = None
        self._thread = threading.get_ident()
        self._changed_s = -math.inf
        self._next_s = 0.0

    def watch(self, find: Callable[[], Finding | None]) -> None:
        """Call `find` at each look from now on, until it returns a violation or `stop` is called."""
        self._find = find
        self._thread = threading.get_ident()
        self._timeline.listeners.append(self._note_change)

    def stop(self) -> None:
        self._find = None

    def _note_change(self, record: Record) -> None:
        if isinstance(record, FaultBegan | FaultEnded):
            self._changed_s = record.at_s

    def look_in_wait(self) -> None:
        if self._find and self._timeline.clock() >= self._next_s:
            self.look(CALM_IN_WAIT_S)

    def look_before_heal(self) -> None:
        self.look(CALM_BEFORE_HEAL_S)

    def look(self, calm_s: float = 0.0) -> None:
        """Look for a violation, unless a fault has begun or ended within the last `calm_s`."""
        find = self._find
        if find is None or threading.get_ident() != self._thread:
            return
        since_s = self._timeline.clock()
        if since_s < self._changed_s + calm_s:
            return
        if violation := find():
            self.stop()
            raise ViolationShownError(violation)
        self._next_s = since_s + max(MIN_PAUSE_S, (self._timeline.clock() - since_s) / TIME_SHARE)
