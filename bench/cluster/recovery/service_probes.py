"""Probe requests that measure an outage while a test runs.

A test's clients may be few, slow, or stuck in a long timeout, so their history alone does not show whether a healthy
majority would have served. Once they have gone unserved for a while, the bench tries each node and each shard itself.
It sends only the kinds of request that the test has sent, and writes only while the test itself is trying to write.
"""

import itertools
import math
from collections import defaultdict
from collections.abc import Collection, Sequence
from typing import NamedTuple

from bench.checkers.outages.liveness import IDLE_SHARE, PROOF_DEADLINES
from bench.checkers.outages.service import ACCESSES, service_periods
from bench.cluster.backend.protocol import Backend, ClientGroup
from bench.cluster.recovery.probes import PROBES_PER_DEADLINE, is_cut_off, probe_targets, single_write
from bench.core.analysis.periods import awake_between, fault_periods
from bench.core.operations import Access, Operation
from bench.core.timeline import Probed, Record, RecoveryBegan, RecoveryFinished, ScenarioEnded, ShardsFound
from bench.core.workload import OpGenerator, Rate, Workload, shard_keys, until_done
from faults.kinds import Pause, Stop
from faults.links import CLIENT, Link

POLLS_PER_DEADLINE = 20
POLLS_PER_PROBE = 2
MIN_POLL_S = 0.1
MIN_ATTEMPTS = 3
"""The number of refused writes from which a test counts as retrying."""
ANY_KEY = ""
"""Stands for the only shard of a system without shards."""


def healthy_for_s(backend: Backend) -> float:
    """Return for how many seconds a majority has been free of faults and should have served, or 0 if none is now."""
    now_s = backend.now_s
    periods = service_periods(backend.evidence().until(now_s))
    return max((period.lasted_s for period in periods if period.until_s >= now_s), default=0.0)


class RetriedCall(NamedTuple):
    """A call such as `Cluster.put`, which waits until one of `nodes` serves it, even while it sends nothing."""

    access: Access
    nodes: Sequence[str]
    since_s: float


class ServiceProbes:
    """Extra requests that check whether the cluster is available while the test's own requests go unserved.

    `clients` are the test's background clients, and `calls` its calls in progress. A timeout scale above that of the
    system config does not delay the probes. Call `poll` every `poll_s` seconds.
    """

    def __init__(
        self,
        backend: Backend,
        workload: Workload,
        clients: Sequence[ClientGroup],
        calls: Sequence[RetriedCall],
        system_timeout_scale: float,
    ) -> None:
        self._backend = backend
        self._workload = workload
        self._clients = clients
        self._calls = calls
        settings = backend.plan.settings
        self._deadline_s = settings.deadline_s
        own_deadline_s = min(settings.deadline_s, settings.outage_after_s * system_timeout_scale)
        self._overdue_after_s = own_deadline_s / PROBES_PER_DEADLINE
        self.poll_s = max(own_deadline_s / POLLS_PER_DEADLINE, MIN_POLL_S)
        self._keys = shard_keys(backend.timeline, workload) or [ANY_KEY]
        self._accesses = ACCESSES if workload.read else (Access.WRITE,)
        self._own_clients: set[int] = set()
        self._polls = 0
        self._polled_s = 0.0
        self._reset(0.0)
        backend.timeline.listeners.append(self._on_record)

    def _reset(self, at_s: float) -> None:
        """Reset the record of served and unserved requests, and from now on ignore those sent before `at_s`."""
        self._began_s = at_s
        self._served_s: dict[tuple[Access, str], float] = {}
        """The time of the last successful read and write on each shard."""
        self._unserved: dict[tuple[Access, str], dict[tuple[int, float], Operation]] = defaultdict(dict)
        """For reads and writes on each shard: the test's requests since the last success, by client and time."""
        self._refused_s: dict[tuple[Access, str], float] = {}
        """When each node last refused one of the test's reads, and one of its writes."""

    def _on_record(self, record: Record) -> None:
        if isinstance(record, RecoveryBegan | ScenarioEnded):
            self._reset(math.inf)
        elif isinstance(record, RecoveryFinished):
            self._reset(record.at_s)
        elif isinstance(record, Probed):
            self._own_clients.add(record.client)
        elif isinstance(record, ShardsFound):  # The test has started the nodes itself, or a further shard is watched.
            self._keys = shard_keys(self._backend.timeline, self._workload) or [ANY_KEY]

    def poll(self) -> None:
        """Scan the new operations. If the test's reads or writes keep going unserved, try the nodes with extra ones."""
        backend = self._backend
        since_s = self._polled_s
        self._polled_s = backend.now_s
        for operation in (*backend.history.completed_since(since_s), *backend.history.in_flight()):
            if operation.invoked_s >= self._began_s and operation.request.access in self._accesses:
                self._track(operation)
        services = itertools.product(self._accesses, self._keys)
        overdue = [service for service in services if self._unserved_s(*service)]
        if overdue and self._polls % POLLS_PER_PROBE == 0:
            self._probe(overdue)
        self._polls = self._polls + 1 if overdue else 0

    @property
    def is_probing(self) -> bool:
        """Whether the test's requests were overdue at the last poll."""
        return self._polls > 0

    def wait_past_deadline(self) -> None:
        """If requests are unserved when the test ends, wait until service resumes or an outage is proven.

        This applies to waits that exceed the unscaled deadline. Otherwise the recovery phase would heal the faults
        first, and a larger ``--timeout-scale`` would turn a failing test into a pass.
        """
        backend = self._backend
        while True:
            services = itertools.product(self._accesses, self._keys)
            unserved_s = max(self._unserved_s(*service) for service in services)
            is_undecided = backend.plan.settings.outage_after_s < unserved_s < PROOF_DEADLINES * self._deadline_s
            if not (is_undecided and healthy_for_s(backend)):
                return
            backend.pass_time(backend.now_s + self.poll_s)

    def _unserved_s(self, access: Access, key: str) -> float:
        """Return for how long the test has been waiting for an `access` on `key`'s shard, or 0 if none is overdue."""
        now_s = self._backend.now_s
        if any(group.keeps_sending(access) for group in self._clients):
            since_s = self._served_s.setdefault((access, key), max(self._polled_s, self._began_s))
        else:
            since_s = self._requested_s(access, key)
        since_s = min([since_s, *self._calls_since_s(access, key)])
        if now_s - since_s < self._overdue_after_s:
            return 0.0
        unserved_s = awake_between(self._backend.timeline, since_s, now_s)
        return unserved_s if unserved_s >= self._overdue_after_s else 0.0

    def _calls_since_s(self, access: Access, key: str) -> list[float]:
        """Return the start of each call that waits for a node of the majority, and has seen no success."""
        served_s = self._served_s.get((access, key), self._began_s)
        waiting = (call for call in tuple(self._calls) if call.access is access and call.since_s >= served_s)
        now_s = self._backend.now_s
        return [call.since_s for call in waiting if any(self._could_serve(node, now_s) for node in call.nodes)]

    def _requested_s(self, access: Access, key: str) -> float:
        """Return since when the test's single requests have gone unserved, or infinity if it has stopped trying.

        A test may expect a write to fail, and then assert that nothing has changed. So a write counts only if a node
        of the majority does not respond to it, or if the test keeps repeating it.
        """
        now_s = self._backend.now_s
        unserved = sorted(self._unserved[access, key].copy().values(), key=lambda op: op.invoked_s)
        if access is not Access.WRITE:
            return unserved[0].invoked_s if unserved else math.inf
        timeout_s = self._backend.plan.settings.client_timeout_s
        hung = (op for op in unserved if op.completed_s - op.invoked_s >= timeout_s)
        since_s = next((op.invoked_s for op in hung if self._was_servable(op)), math.inf)
        if unserved and unserved[-1].completed_s >= now_s - POLLS_PER_PROBE * self.poll_s:
            last = unserved[-1]
            first_s = last.invoked_s
            for op in reversed(unserved):
                if first_s - op.completed_s <= IDLE_SHARE * self._deadline_s:
                    first_s = op.invoked_s
            is_repeated = last.invoked_s - first_s >= self._overdue_after_s and len(unserved) >= MIN_ATTEMPTS
            if is_repeated and self._was_servable(last):
                return min(since_s, first_s)
        return since_s

    def _was_servable(self, operation: Operation) -> bool:
        ended_s = min(operation.completed_s, self._backend.now_s)
        return all(self._could_serve(operation.node, at_s) for at_s in (operation.invoked_s, ended_s))

    def _could_serve(self, node: str, at_s: float) -> bool:
        """Return whether the node was running at that time, and connected to its clients and to a majority."""
        for period in fault_periods(self._backend.timeline):
            is_halted = period.target == node and isinstance(period.fault, Pause | Stop)
            is_on_client_link = period.target in (Link(CLIENT, node), Link(node, CLIENT))
            if (is_halted or is_on_client_link) and period.overlaps(at_s, at_s):
                return False
        return not is_cut_off(self._backend, node, at_s)

    def _track(self, operation: Operation) -> None:
        access = operation.request.access
        objects = operation.request.objects
        identity = operation.client, operation.invoked_s
        is_unserved_demand = not operation.is_final and operation.client not in self._own_clients
        for key in self._keys:  # The shard of another key is unknown, so only its failures count.
            unserved = self._unserved[access, key]
            unserved.pop(identity, None)
            if operation.is_final and key in (ANY_KEY, *objects):
                self._served_s[access, key] = operation.completed_s
                unserved.clear()
            elif operation.is_final:
                self._unserved[access, key] = {
                    name: op for name, op in unserved.items() if op.request.objects != objects
                }
            elif is_unserved_demand and operation.invoked_s >= self._served_s.get((access, key), 0.0):
                unserved[identity] = operation
        latency_s = operation.completed_s - operation.invoked_s
        if is_unserved_demand and latency_s < self._backend.plan.settings.client_timeout_s:
            self._refused_s[access, operation.node] = operation.invoked_s

    def _probe(self, overdue: Collection[tuple[Access, str]]) -> None:
        backend = self._backend
        now_s = backend.now_s
        if not healthy_for_s(backend):
            return
        for access, key in overdue:
            since_s = min(self._calls_since_s(access, key), default=None)
            for node in probe_targets(backend, backend.nodes, key):
                # A probe that succeeds must not hide that a node keeps refusing the test's own requests.
                is_refusing = self._refused_s.get((access, node), -math.inf) > now_s - POLLS_PER_PROBE * self.poll_s
                if key != ANY_KEY or not is_refusing:
                    self._send(self._client(access, key), node, since_s)

    def _client(self, access: Access, key: str) -> OpGenerator:
        if access is Access.WRITE:
            return single_write(self._backend, self._workload, key)
        assert self._workload.read is not None
        return until_done(self._workload.read(key or "probe"), lambda: False)

    def _send(self, client: OpGenerator, node: str, since_s: float | None) -> None:
        """Send the requests of `client` to `node` in the background. Each may wait until it counts as an outage."""
        backend = self._backend
        first_number = next(backend.client_numbers)
        group = backend.client_group([client], [node], Rate(0), self._deadline_s)
        for number in range(first_number + 1, next(backend.client_numbers)):
            backend.timeline.record(Probed(backend.now_s, node, number, since_s))
        group.start(at_once=True)
