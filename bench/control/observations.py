"""The statuses that `status` and the live page have polled.

The run's own polls rest while a debugger holds a test or a node, and looking at a test's cluster must not add evidence.
So these records stay in memory, and no check reads them.
"""

import heapq
from collections.abc import Mapping

from bench.backends.live.backend import LiveBackend
from bench.control.dashboard.recent import WINDOW_S
from bench.core.status import NodeStatus
from bench.core.timeline import Record, Timeline, ViewsPolled, select
from faults import locks


class Observations:
    """The records of recent polls, as an addition to a run's timeline. Thread-safe."""

    def __init__(self, backend: LiveBackend) -> None:
        self._backend = backend
        self._records = Timeline(lambda: backend.now_s)
        self._lock = locks.Lock()

    def add(self, statuses: Mapping[str, NodeStatus | None], since_s: float) -> None:
        """Add a poll of all nodes that began at `since_s`."""
        backend = self._backend
        with self._lock:
            for node, status in statuses.items():
                if status and backend.processes.is_running(node):
                    self._records.record(backend.status_record(node, status, since_s))
            polled = backend.state.views_of(statuses.values(), since_s)
            earlier = select([*backend.timeline, *self._records], ViewsPolled)
            last = max(earlier, key=lambda record: record.at_s, default=None)
            if not polled.repeats(last):
                self._records.record(polled)
            self._records.discard_before(since_s - WINDOW_S)

    def timeline(self) -> list[Record]:
        """Return the run's timeline with these polls, and with a debugger's present hold."""
        state = self._backend.state
        merged = heapq.merge(state.timeline, self._records, key=lambda record: record.at_s)
        return [*merged, *state.current_holds()]
