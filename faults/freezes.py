"""Detection of freezes of this process, and a deadline clock that excludes them.

A freeze is a period in which no thread of the process runs: after Ctrl-Z, in a paused virtual machine, or without CPU
time. The monotonic clock runs on, so every deadline on it would pass, although nothing was tried meanwhile.

While the process is `watched`, a thread reads the clock at every tick, and a long gap between two readings is a freeze.
Any reading ends the gap, so a wait that wakes up before that thread already has the right time.
"""

import contextlib
import math
import threading
from collections.abc import Callable, Iterator
from typing import NamedTuple, TypeVar

from faults import locks
from faults.background import background_thread
from faults.host import host
from faults.unpatched import time

T = TypeVar("T")

POLL_S = 0.01
TICK_S = 0.05
"""The interval between two readings of the clock. This much of each freeze still counts towards deadlines."""
MIN_FREEZE_S = 1.0
"""The shortest gap that counts as a freeze. Shorter ones are common on a busy machine, and deadlines allow for them."""


class Freeze(NamedTuple):
    """A period in which this process did not run, as after Ctrl-Z. Times are on the monotonic clock."""

    since_s: float
    until_s: float
    lasted_s: float
    """Its real length, which includes the time for which the machine was suspended."""


class Clock:
    """A monotonic clock that detects from gaps between readings when this process did not run. Thread-safe."""

    def __init__(self) -> None:
        self.periods: list[Freeze] = []
        self._frozen_s = 0.0
        self._watchers = 0
        self._last_s = (0.0, 0.0)
        """The last readings of the monotonic clock and of `host.BOOT_CLOCK`."""
        self._lock = locks.RLock()  # A signal handler may read the clock.

    def read(self) -> tuple[float, float]:
        """Return the monotonic time, and the total seconds in which this process did not run, as after Ctrl-Z."""
        with self._lock:
            last_s, last_boot_s = self._last_s
            now_s = time.monotonic()
            boot_s = time.clock_gettime(host.BOOT_CLOCK)
            self._last_s = (now_s, boot_s)
            lasted_s = max(now_s - last_s, boot_s - last_boot_s)
            if self._watchers and lasted_s > MIN_FREEZE_S:
                since_s = min(last_s + TICK_S, now_s)
                self._frozen_s += now_s - since_s
                self.periods.append(Freeze(since_s, now_s, lasted_s))
            return now_s, self._frozen_s

    @contextlib.contextmanager
    def ticking(self) -> Iterator[None]:
        """During the block, treat a long gap between `read` calls as a suspension. The block must `read` regularly."""
        with self._lock:
            self.read()
            self._watchers += 1
        try:
            yield
        finally:
            with self._lock:
                self._watchers -= 1


CLOCK = Clock()


def awake_s() -> float:
    """Return the monotonic time minus the periods in which this process did not run. Use this clock for deadlines."""
    now_s, lost_s = CLOCK.read()
    return now_s - lost_s


def frozen_s() -> float:
    """Return the total seconds for which this process was frozen, as by Ctrl-Z, while it was `watched`."""
    _, lost_s = CLOCK.read()
    return lost_s


def periods() -> list[Freeze]:
    """Return the periods in which this process did not run, oldest first."""
    CLOCK.read()
    return list(CLOCK.periods)


def wait(event: threading.Event, timeout_s: float) -> bool:
    """Return whether the event is set within `timeout_s`, not counting time in which this process was suspended."""
    with CLOCK.ticking():
        deadline_s = awake_s() + timeout_s
        while (left_s := deadline_s - awake_s()) > 0:
            if event.wait(min(left_s, TICK_S)):
                return True
        return event.is_set()


def poll(condition: Callable[[], T], timeout_s: float, pause_s: float = POLL_S) -> T:
    """Poll `condition` until it is truthy, for up to `timeout_s` of unsuspended time. Return its last result."""
    deadline_s = awake_s() + timeout_s
    while not (result := condition()) and awake_s() < deadline_s:
        time.sleep(pause_s)
    return result


@contextlib.contextmanager
def watched() -> Iterator[None]:
    """During the block, detect periods in which this process does not run, so that deadlines can exclude them."""
    with CLOCK.ticking(), background_thread("freezes", lambda ended: wait(ended, math.inf)):
        yield


def retry_after_freeze(call: Callable[[], T]) -> T:
    """Run a blocking call such as `recv`. Retry once if it times out and this process was suspended meanwhile."""
    before_s = frozen_s()
    try:
        return call()
    except TimeoutError:
        if frozen_s() == before_s:
            raise
    return call()
