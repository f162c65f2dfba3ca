"""The pace of status polls, which cost the bench and the nodes more CPU time than the clients do."""

from __future__ import annotations

import math
from collections.abc import Iterable

from bench.core.timeline import Status

MIN_PAUSE_S, MAX_PAUSE_S = 0.08, 0.4
PAUSE_SHARE = 0.2
"""The pause between polls, as a share of the time since the last change."""


class PollPace:
    """Polls are frequent after a change, such as a fault or a new leader, and slow down while nothing changes."""

    def __init__(self) -> None:
        self._changed_s, self._polled_s = 0.0, -math.inf
        self._roles: list[tuple[str, str, int | None]] = []

    def note_change(self, now_s: float) -> None:
        """Make the next poll due at once."""
        self._changed_s, self._polled_s = now_s, -math.inf

    def take_turn(self, now_s: float, statuses: Iterable[Status]) -> bool:
        """Return whether to poll now. `statuses` are the latest ones."""
        if (roles := [(status.node, status.role, status.term) for status in statuses]) != self._roles:
            self._roles, self._changed_s = roles, now_s
        if now_s - self._polled_s < min(max(PAUSE_SHARE * (now_s - self._changed_s), MIN_PAUSE_S), MAX_PAUSE_S):
            return False
        self._polled_s = now_s
        return True
