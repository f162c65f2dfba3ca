"""The open dashboards, which must get the news that their cluster ends.

To a browser, a server that has exited looks the same as a broken network.
"""

from faults import locks
from faults.unpatched import time

CLOSED_AFTER_S = 2.5
"""A page that has not polled for this long counts as closed. A browser runs a hidden page's timers once a second."""
WAIT_STEP_S = 0.02


class OpenPages:
    """The time of each page's last poll. Thread-safe."""

    def __init__(self) -> None:
        self._polled_s: dict[str, float] = {}
        self._has_ended = False
        self._lock = locks.Lock()

    def admit(self, page: str) -> bool:
        """Note a poll by the page with this ID. Return False if the response must say that the cluster has ended."""
        with self._lock:
            self._polled_s.pop(page, None)
            if not self._has_ended:
                self._polled_s[page] = time.monotonic()
            return not self._has_ended

    def announce_end(self) -> None:
        """Wait until each open page has polled once more."""
        with self._lock:
            self._has_ended = True
        while self._is_any_open():
            time.sleep(WAIT_STEP_S)

    def _is_any_open(self) -> bool:
        with self._lock:
            return any(time.monotonic() - polled_s < CLOSED_AFTER_S for polled_s in self._polled_s.values())
