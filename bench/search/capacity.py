"""The number of live clusters that this machine can run at once without starving their nodes."""

import time
from collections.abc import Callable, Sized
from functools import partial

import psutil

from faults.host import host

MAX_PER_CORE = 4
"""The limit of clusters per core. A search begins with one, and adds more, as clusters mostly wait for timeouts."""
WINDOW_S = 5.0
IDLE = 0.75
"""The CPU utilization below which a cluster is added."""
BUSY = 0.93
"""The CPU utilization above which a search drops a cluster, if it runs more than one per core."""
MEMORY_S = 60.0
LOADED_MEMORY_S = 15.0
"""The time over which the load is averaged, in general and while every cluster runs rounds. A start is mostly idle."""
OVERLOADED = 1.4
"""The `busy_share` above which any cluster but the last is dropped. That is a load average of 3.5 per core."""
MAX_LOAD_PER_CORE = 2.5
"""The load average per core that counts as fully busy. At 4, a run no longer trusts its outage verdicts."""
SPARE_BYTES = 3 << 30
"""The free memory that another cluster needs: five JVMs take most of this."""


def most_clusters() -> int:
    """Return the limit of clusters that a search runs at once on the cores that this process may use.

    A single core gets one cluster, even while that one idles. A second doubles the demand once both are active, which
    can starve the nodes of both into elections without end. That would be reported as an outage.
    """
    cores = host.cores()
    return round(MAX_PER_CORE * cores) if round(cores) > 1 else 1


def busy_share(meter: host.CpuMeter) -> float:
    """Return the share of the usable cores that was busy since the meter's last reading, where 1 means all.

    On busy cores, a high load average gives more than 1. So does a lack of memory.
    """
    load = meter.read()
    busy = load.busy
    if busy > BUSY:  # Threads wake in bursts, so two clusters can cause a high load average and leave a quarter idle.
        busy = max(busy, load.per_core / MAX_LOAD_PER_CORE)
    return busy if psutil.virtual_memory().available > SPARE_BYTES else 2 * OVERLOADED


class ClusterCount:
    """A callable that returns how many clusters to run at once, adjusted to the CPU load every `WINDOW_S`.

    It takes the number running, and returns at most `most`. Above one per core, the count drops as each case ends.
    While the cores have room, each of the cases in `idle` gets another beside it, up to one more per core.
    `loaded` has the cases that run rounds.
    """

    def __init__(
        self,
        most: int,
        measure: Callable[[], float] | None = None,
        clock: Callable[[], float] = time.monotonic,
        idle: Sized = (),
        loaded: Sized = (),
    ) -> None:
        self._most = most
        self._measure = measure or partial(busy_share, host.CpuMeter())
        self._clock = clock
        self._idle = idle
        self._loaded = loaded
        self._one_per_core = max(1, most // MAX_PER_CORE)
        self._count = self._one_per_core
        self._measured_s = clock()
        self._busy = IDLE
        self._average = BUSY  # The first clusters are idle while they start, and busy afterwards.
        self._measure()  # Starts the first window.

    def __call__(self, running: int) -> int:
        # The cases that have ended may have been idle ones, and their successors need not be.
        self._count = min(self._count, max(running, self._usual))
        if self._clock() >= self._measured_s + WINDOW_S:
            self._follow_load(running)
        return self._count

    @property
    def _usual(self) -> int:
        """The count that gives each core one active cluster. Its limit bounds the load if all idle ones resume."""
        return self._one_per_core + min(len(self._idle), self._one_per_core)

    def _follow_load(self, running: int) -> None:
        # An average, because every start is a burst.
        self._busy = (self._busy + self._measure()) / 2
        self._measured_s = self._clock()
        # A cluster is idle while its round waits for a timeout, so a short lull leaves no room for another.
        memory_s = LOADED_MEMORY_S if len(self._loaded) >= running > 0 else MEMORY_S
        self._average += (self._busy - self._average) * WINDOW_S / memory_s
        has_room = self._count < self._usual or self._average < IDLE
        if self._busy > (BUSY if running > self._one_per_core else OVERLOADED):
            self._count = max(1, running - 1)  # A dropped cluster runs on until its case ends, and counts until then.
        elif self._busy < IDLE and has_room:
            self._average = min(BUSY, self._average * (self._count + 1) / self._count)
            self._count = min(self._count + 1, self._most)
        else:
            return
        self._busy = (IDLE + BUSY) / 2  # The earlier measurements were of another number of clusters.
