"""The writes that a wait sends while its state does not come.

The contract promises no progress to an idle cluster. A Raft leader that appends no entry after its election commits
those of earlier terms only with the next write. Other systems elect a leader, or update a follower, only on demand.
"""

import itertools
import random
from collections.abc import Iterable

from bench.backend.protocol import Backend, ClientGroup
from bench.checkers.liveness import liveness_deadline_s
from bench.core.operations import Access
from bench.core.timeline import Probed
from bench.core.workload import OpGenerator, Rate, Workload

PROBES_PER_DEADLINE = 5
"""The probes within the deadline of an outage. Most states come before the first one, so most waits write nothing."""
MIN_INTERVAL_S = 0.5
"""At a low patience, more probes would slow down the nodes that start, and leave many keys to read."""
MAX_REQUESTS = 20
"""The limit for one probe of a user's workload, whose generator may yield other requests before a write."""
POLL_S = 0.01


class Probes:
    """The writes of `workload` for one wait. Without a workload, nothing is sent."""

    def __init__(self, backend: Backend, workload: Workload | None) -> None:
        self._backend = backend
        self._workload = workload
        self._interval_s = max(liveness_deadline_s(backend.plan.settings) / PROBES_PER_DEADLINE, MIN_INTERVAL_S)
        self._due_s = backend.clock.awake_s + self._interval_s
        self._last: dict[str, ClientGroup] = {}
        """The client of each node's last probe."""
        self.has_written = False
        """Whether a node has acknowledged a probe."""

    def postpone(self, seconds: float | None = None) -> None:
        """Make the next probes due after `seconds`, or else after the usual interval."""
        self._due_s = self._backend.clock.awake_s + (self._interval_s if seconds is None else seconds)

    @property
    def are_due(self) -> bool:
        return self._backend.clock.awake_s >= self._due_s

    @property
    def are_idle(self) -> bool:
        """Whether every probe has completed or timed out."""
        return all(group.idle for group in self._last.values())

    def send(self, nodes: Iterable[str]) -> None:
        """Send a write to each of the nodes that has completed its last one, without waiting for the responses."""
        backend = self._backend
        self.postpone()
        if self._workload is None:
            return
        for node in backend.with_clients(nodes) or backend.with_clients(backend.nodes):
            if node not in self._last or self._last[node].idle:
                self._last[node] = backend.client_group([self._probe(self._workload)], [node], Rate(0))
                self._last[node].start(at_once=True)

    def finish(self) -> None:
        """Wait until the probes are idle. A write that is acknowledged after the final reads would stay unchecked."""
        while not self.are_idle:
            self._backend.pass_time(self._backend.now_s + POLL_S)

    def _probe(self, workload: Workload) -> OpGenerator:
        """Yield the requests of `new_writer` up to its first write or failure."""
        writer = new_writer(self._backend, workload)
        request = next(writer, None)
        for count in range(MAX_REQUESTS):
            if request is None:
                return
            operation = yield request
            if count == 0:
                self._backend.timeline.record(Probed(self._backend.now_s, operation.node, operation.client))
            if request.access is Access.WRITE or not operation.ok:
                self.has_written |= operation.ok
                return
            try:
                request = writer.send(operation)
            except StopIteration:
                return


def new_writer(backend: Backend, workload: Workload) -> OpGenerator:
    """Yield new writes until one succeeds. For a workload without single writes, yield the requests of a client."""
    number = next(backend.client_numbers)
    if workload.write is None:
        yield from workload.generator(number, random.Random(number))
        return
    for attempt in itertools.count():
        operation = yield workload.write(f"probe-{number}-{attempt}", "kept")
        if operation.ok:
            return
