"""Probe requests that measure an outage while a test runs.

A test's clients may be few, slow, or stuck in a long timeout, so their history alone does not show whether a healthy
majority would have served. Once they have gone unserved for a while, the bench tries each node and each shard itself.
It sends only the kinds of request that the test has sent, so an idle cluster stays idle.
"""

import itertools
import math
from collections import defaultdict
from collections.abc import Collection, Sequence

from bench.checkers.liveness import ACCESSES, service_periods
from bench.cluster.backend.protocol import Backend, ClientGroup
from bench.cluster.backend.shards import shard_keys
from bench.cluster.recovery.probes import PROBES_PER_DEADLINE, probe_targets, single_write
from bench.core.operations import Access, Operation
from bench.core.timeline import Probed, Record, RecoveryBegan, RecoveryFinished, ScenarioEnded, ShardsFound
from bench.core.workload import OpGenerator, Rate, Workload, until_done

POLLS_PER_DEADLINE = 20
POLLS_PER_PROBE = 2
MIN_POLL_S = 0.1
PROOF_DEADLINES = 1.5
"""How long the probes need to prove an outage even if they start late, in liveness deadlines."""
ANY_KEY = ""
"""Stands for the only shard of a system without shards."""


def healthy_for_s(backend: Backend) -> float:
    """Return for how many seconds a majority has been free of faults and should have served, or 0 if none is now."""
    now_s = backend.now_s
    periods = service_periods(backend.evidence().until(now_s))
    return max((period.lasted_s for period in periods if period.until_s >= now_s), default=0.0)


class ServiceProbes:
    """Extra requests that check whether the cluster is available while the test's own requests go unserved.

    `clients` are the test's background clients. Call `poll` every `poll_s` seconds.
    """

    def __init__(self, backend: Backend, workload: Workload, clients: Sequence[ClientGroup]) -> None:
        self._backend = backend
        self._workload = workload
        self._clients = clients
        self._deadline_s = backend.plan.settings.deadline_s
        self.poll_s = max(self._deadline_s / POLLS_PER_DEADLINE, MIN_POLL_S)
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
        self._unserved_s: dict[tuple[Access, str], dict[tuple[str, ...], float]] = defaultdict(dict)
        """For reads and writes on each shard: when the test first failed on each object since the last success."""
        self._refused_s: dict[tuple[Access, str], float] = {}
        """When each node last refused one of the test's reads, and one of its writes."""

    def _on_record(self, record: Record) -> None:
        if isinstance(record, RecoveryBegan | ScenarioEnded):
            self._reset(math.inf)
        elif isinstance(record, RecoveryFinished):
            self._reset(record.at_s)
        elif isinstance(record, ShardsFound):  # The test has started the nodes itself.
            self._keys = shard_keys([record], self._workload) or [ANY_KEY]

    def poll(self) -> None:
        """Scan the new operations. If the test's reads or writes keep going unserved, try the nodes with extra ones."""
        backend = self._backend
        since_s = self._polled_s
        self._polled_s = backend.now_s
        for operation in (*backend.history.completed_since(since_s), *backend.history.in_flight()):
            if operation.invoked_s >= self._began_s and operation.request.access in self._accesses:
                self._track(operation)
        overdue_s = backend.now_s - self._deadline_s / PROBES_PER_DEADLINE
        services = itertools.product(self._accesses, self._keys)
        overdue = [service for service in services if self._waiting_since_s(*service) <= overdue_s]
        if overdue and self._polls % POLLS_PER_PROBE == 0:
            self._probe(overdue)
        self._polls = self._polls + 1 if overdue else 0

    def wait_past_deadline(self) -> None:
        """If requests are stalled when the test ends, wait until service resumes or the stall counts as an outage.

        This applies to stalls that exceed the unscaled deadline. Otherwise the recovery phase would heal the faults
        first, and a larger ``--timeout-scale`` would turn a failing test into a pass.
        """
        backend = self._backend
        while True:
            services = itertools.product(self._accesses, self._keys)
            stalled_s = backend.now_s - min(self._waiting_since_s(*service) for service in services)
            is_undecided = backend.plan.settings.outage_after_s < stalled_s < PROOF_DEADLINES * self._deadline_s
            if not (is_undecided and healthy_for_s(backend)):
                return
            backend.pass_time(backend.now_s + self.poll_s)

    def _waiting_since_s(self, access: Access, key: str) -> float:
        """Return when the test began waiting for a successful `access` on `key`'s shard, or infinity if not waiting."""
        since_s = min(self._unserved_s[access, key].values(), default=math.inf)
        if not any(group.keeps_sending(access) for group in self._clients):
            return since_s
        return min(since_s, self._served_s.setdefault((access, key), max(self._polled_s, self._began_s)))

    def _track(self, operation: Operation) -> None:
        access = operation.request.access
        is_unserved_demand = not operation.is_final and operation.client not in self._own_clients
        for key in self._keys:  # The shard of another key is unknown, so only its failures count.
            if operation.is_final and key in (ANY_KEY, *operation.request.objects):
                self._served_s[access, key] = operation.completed_s
                self._unserved_s.pop((access, key), None)
            elif operation.is_final:
                self._unserved_s[access, key].pop(operation.request.objects, None)
            elif is_unserved_demand and operation.invoked_s >= self._served_s.get((access, key), 0.0):
                self._unserved_s[access, key].setdefault(operation.request.objects, operation.invoked_s)
        latency_s = operation.completed_s - operation.invoked_s
        if is_unserved_demand and latency_s < self._backend.plan.settings.client_timeout_s:
            self._refused_s[access, operation.node] = operation.invoked_s

    def _probe(self, overdue: Collection[tuple[Access, str]]) -> None:
        backend = self._backend
        now_s = backend.now_s
        if not healthy_for_s(backend):
            return
        for access, key in overdue:
            for node in probe_targets(backend, backend.nodes, key):
                # A probe that succeeds must not hide that a node keeps refusing the test's own requests.
                is_refusing = self._refused_s.get((access, node), -math.inf) > now_s - POLLS_PER_PROBE * self.poll_s
                if key != ANY_KEY or not is_refusing:
                    self._send(self._client(access, key), node)

    def _client(self, access: Access, key: str) -> OpGenerator:
        if access is Access.WRITE:
            return single_write(self._backend, self._workload, key)
        assert self._workload.read is not None
        return until_done(self._workload.read(key or "probe"), lambda: False)

    def _send(self, client: OpGenerator, node: str) -> None:
        """Send the requests of `client` to `node` in the background. Each may wait until it counts as an outage."""
        backend = self._backend
        first_number = next(backend.client_numbers)
        group = backend.client_group([client], [node], Rate(0), self._deadline_s)
        for number in range(first_number + 1, next(backend.client_numbers)):
            self._own_clients.add(number)
            backend.timeline.record(Probed(backend.now_s, node, number))
        group.start(at_once=True)
