"""Probe writes, which a wait sends while its condition does not hold.

An idle cluster is not required to make progress. A Raft leader that appends no entry after its election commits
those of earlier terms only with the next write. Other systems elect a leader, or update a follower, only on demand.
"""

import contextlib
import itertools
import random
from collections.abc import Callable, Collection, Iterable

from bench.checkers.majorities import unreachable_peers
from bench.cluster.backend.protocol import Backend, ClientGroup
from bench.core.analysis.periods import fault_periods
from bench.core.operations import Access, Operation
from bench.core.status import NodeStatus, elected_leader, leader_among
from bench.core.timeline import Probed, Status, select
from bench.core.workload import OpGenerator, Rate, Workload, shard_keys

PROBES_PER_DEADLINE = 5
"""The number of probes per liveness deadline. Most waits end before the first one, and so write nothing."""
MIN_INTERVAL_S = 0.5
"""At a low timeout scale, more probes would slow down the nodes that start, and leave many keys to read."""
MAX_REQUESTS = 20
"""The request limit per probe. A user-defined workload may yield other requests before a write."""
POLL_S = 0.01


class Probes:
    """Periodic writes during a wait, for systems that elect a leader or catch up only on a write.

    Nothing is sent if `workload` is None.
    """

    def __init__(self, backend: Backend, workload: Workload | None) -> None:
        self._backend = backend
        self._workload = workload
        self._interval_s = max(backend.plan.settings.deadline_s / PROBES_PER_DEADLINE, MIN_INTERVAL_S)
        self._due_s = backend.clock.awake_s + self._interval_s
        self._last: dict[tuple[str, str], ClientGroup] = {}
        """The client of the last probe, by node and shard."""
        self._recorded_clients: set[int] = set()
        self.has_written = False
        """Whether a node has acknowledged a probe."""

    def postpone(self, seconds: float | None = None) -> None:
        """Make the next periodic writes due after `seconds`, or else after the usual interval."""
        self._due_s = self._backend.clock.awake_s + (self._interval_s if seconds is None else seconds)

    @property
    def are_due(self) -> bool:
        return self._backend.clock.awake_s >= self._due_s

    @property
    def are_idle(self) -> bool:
        """Whether every write that this object has sent has completed or timed out."""
        return all(group.idle for group in self._last.values())

    def send(self, nodes: Iterable[str]) -> None:
        """Start one write per shard on each of `nodes`, except if it is down, cut off, deposed or has one in flight."""
        backend = self._backend
        self.postpone()
        if self._workload is None:
            return
        nodes = backend.state.with_clients(nodes) or backend.nodes
        for key in shard_keys(backend.timeline, self._workload) or [""]:
            for node in probe_targets(backend, nodes, key):
                if (node, key) not in self._last or self._last[node, key].idle:
                    client = single_write(backend, self._workload, key, self._record)
                    self._last[node, key] = backend.client_group([client], [node], Rate(0))
                    self._last[node, key].start(at_once=True)

    def finish(self) -> None:
        """Wait for the writes in flight. A write that is acknowledged after the final reads would stay unchecked."""
        while not self.are_idle:
            self._backend.pass_time(self._backend.now_s + POLL_S)

    def _record(self, operation: Operation) -> None:
        if operation.client not in self._recorded_clients:
            self._recorded_clients.add(operation.client)
            self._backend.timeline.record(Probed(self._backend.now_s, operation.node, operation.client))
        self.has_written |= operation.ok and operation.request.access is Access.WRITE


def probe_targets(backend: Backend, nodes: Iterable[str], key: str = "") -> list[str]:
    """Return the `nodes` that can safely get a test write: running, not cut off, and no deposed leader of `key`.

    With asynchronous replication, a partitioned or deposed primary acknowledges a write and then loses it. A probe sent
    there would fail a test that avoids such writes.
    """
    running = [node for node in backend.nodes if backend.processes.is_running(node)]
    targets = [node for node in backend.state.with_clients(nodes) if node in running and not is_cut_off(backend, node)]
    if not targets or not backend.supports("leader"):
        return targets
    statuses = {node: status for node in running if (status := backend.read_status(node, key))}
    claimants = {node for node, status in statuses.items() if status.role == "Leader"}
    last_roles = {status.node: status.role for status in select(backend.timeline, Status)}
    # A primary that has just restarted may get the write before it has reported any status.
    claimants.update(node for node in running if node not in statuses and last_roles.get(node) == "Leader")
    if len(claimants) > 1:
        replaced = claimants - {_most_followed(statuses.values())}
        return [node for node in targets if node not in replaced]
    return targets


def _most_followed(statuses: Collection[NodeStatus]) -> str | None:
    """Return the name of the likeliest leader among several claimants, or None if there is none or they tie."""
    leader = leader_among(statuses)
    return leader.name if leader and leader is leader_among(reversed(list(statuses))) else None


def is_cut_off(backend: Backend, node: str, at_s: float | None = None) -> bool:
    """Return whether the node's links to at least half of the members are blocked now, or were at `at_s`."""
    at_s = backend.now_s if at_s is None else at_s
    active = (period for period in fault_periods(backend.timeline) if period.overlaps(at_s, at_s))
    unreachable = unreachable_peers(node, active, backend.plan.settings)
    if not unreachable:
        return False
    members = backend.membership().with_damaged
    return 2 * len(unreachable.intersection(members)) >= len(members)


def lacks_leader(backend: Backend, key: str = "") -> bool:
    """Return whether the system reports leaders, and the nodes that run and are not cut off have not elected one."""
    if not backend.supports("leader"):
        return False
    running = filter(backend.processes.is_running, backend.nodes)
    return elected_leader(backend.read_status(node, key) for node in running if not is_cut_off(backend, node)) is None


def single_write(
    backend: Backend, workload: Workload, key: str = "", on_response: Callable[[Operation], None] | None = None
) -> OpGenerator:
    """Yield one write, after any reads it needs, and stop at the first failure. `on_response` gets each operation."""
    writer = new_writer(backend, workload, key)
    with contextlib.suppress(StopIteration):  # A user's generator may end at any time.
        request = next(writer)
        for _ in range(MAX_REQUESTS):
            operation = yield request
            if on_response:
                on_response(operation)
            if request.access is Access.WRITE or not operation.ok:
                return
            request = writer.send(operation)


def new_writer(backend: Backend, workload: Workload, key: str = "") -> OpGenerator:
    """Yield writes of `key`, or of new keys if `key` is "", until one succeeds.

    If the workload has no `write`, yield its ordinary client's requests instead, which do not stop at a success.
    """
    number = next(backend.client_numbers)
    if workload.write is None:
        yield from workload.generator(number, random.Random(number))
        return
    for attempt in itertools.count():
        name = f"probe-{number}-{attempt}"
        operation = yield workload.write(key, name) if key else workload.write(name, "kept")
        if operation.ok:
            return
