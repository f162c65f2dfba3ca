"""Detection of nodes that are ready to run but get no core, from the kernel's scheduler statistics."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from typing import NamedTuple

from faults.processes import proc

INTERVAL_S = 1.0
MIN_WAITING = 0.5
"""The share of an interval that one thread of a starved node waits for a core."""
MAX_RUNNING = 0.1
"""The share of an interval that a starved node runs. A node that runs more may be waiting for its own threads."""


class ThreadTimes(NamedTuple):
    """The seconds that a thread has spent on a core and waiting for one."""

    ran_s: float
    waited_s: float
    """A wait is added only when it ends."""
    is_runnable: bool


Threads = Mapping[str, ThreadTimes]


def read_threads(pids: Collection[int]) -> Threads:
    """Return the times of all threads of these processes, by thread ID. Empty if the kernel keeps no statistics."""
    threads = {}
    for thread in (thread for pid in pids for thread in proc.threads(pid)):
        if statistics := proc.read(f"{thread}/schedstat"):
            ran_ns, waited_ns, _ = map(int, statistics.split())
            is_runnable = proc.state(thread) == proc.RUNNABLE
            threads[thread.rpartition("/")[2]] = ThreadTimes(ran_ns / 1e9, waited_ns / 1e9, is_runnable)
    return threads


def is_starved(before: Threads, after: Threads, interval_s: float) -> bool:
    """Return whether, between two samples, a node waited for a core most of the time and hardly ran."""
    ran_s = waited_s = 0.0
    for thread, new in after.items():
        old = before.get(thread, ThreadTimes(0.0, 0.0, is_runnable=False))
        ran_s += new.ran_s - old.ran_s
        is_still_waiting = new.is_runnable and new == old
        waited_s = max(waited_s, interval_s if is_still_waiting else new.waited_s - old.waited_s)
    return waited_s >= MIN_WAITING * interval_s and ran_s <= MAX_RUNNING * interval_s


class StarvationMeter:
    """Samples the nodes' threads once per `INTERVAL_S`. `list_pids` returns each node's processes."""

    def __init__(self, list_pids: Callable[[], Mapping[str, Collection[int]]]) -> None:
        self._list_pids = list_pids
        self._sampled_s = 0.0
        self._threads: dict[str, Threads] = {}

    def poll(self, now_s: float) -> Iterator[tuple[str, float]]:
        """Yield each node that has been starved since the last sample, with that sample's time."""
        since_s, before = self._sampled_s, self._threads
        if now_s - since_s < INTERVAL_S:
            return
        self._sampled_s, self._threads = now_s, {node: read_threads(pids) for node, pids in self._list_pids().items()}
        for node, threads in self._threads.items():
            if is_starved(before.get(node, {}), threads, now_s - since_s):
                yield node, since_s
