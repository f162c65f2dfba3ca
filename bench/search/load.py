"""The number of live clusters that this machine can run at once without starving their nodes."""

import contextlib
import os
import time
from collections.abc import Callable
from pathlib import Path

import psutil

MAX_PER_CORE = 4
WINDOW_S = 5.0
IDLE, BUSY = 0.7, 0.93
"""The shares of the cores' time below which a cluster is added, and above which one is dropped."""
SPARE_BYTES = 3 << 30
"""The free memory that another cluster needs: five JVMs take most of this."""
QUOTA = Path("/sys/fs/cgroup/cpu.max")


def usable_cores() -> float:
    """Return the cores that this process may use. A container's quota can make that a fraction."""
    cores = float(len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1)
    with contextlib.suppress(OSError, ValueError):  # Without a limit, the quota is "max".
        quota, period = QUOTA.read_text().split()
        cores = min(cores, int(quota) / int(period))
    return cores


def most_clusters() -> int:
    return max(1, round(MAX_PER_CORE * usable_cores()))


def busy_share() -> float:
    """Return the share of the usable cores that all programs have used since the last call, or 1 if memory is short."""
    busy = psutil.cpu_percent() / 100 * (os.cpu_count() or 1) / usable_cores()
    return busy if psutil.virtual_memory().available > SPARE_BYTES else 1.0


class ClusterCount:
    """A `Workers.capacity` that follows the load: at most one more or one fewer cluster every `WINDOW_S`."""

    def __init__(
        self, most: int, measure: Callable[[], float] = busy_share, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._most, self._measure, self._clock = most, measure, clock
        self._count, self._measured_s = max(1, most // MAX_PER_CORE), clock()
        self._busy, self._last_minute = IDLE, 0.0
        measure()

    def __call__(self) -> int:
        if self._clock() >= self._measured_s + WINDOW_S:
            # An average, because every start is a burst, and a dropped cluster runs on until its case ends.
            self._busy, self._measured_s = (self._busy + self._measure()) / 2, self._clock()
            # A cluster is idle while its round waits for a timeout, so a short lull leaves no room for another.
            self._last_minute += (self._busy - self._last_minute) * WINDOW_S / 60
            if change := (max(self._busy, self._last_minute) < IDLE) - (self._busy > BUSY):
                self._count, self._busy = min(max(1, self._count + change), self._most), (IDLE + BUSY) / 2
        return self._count
