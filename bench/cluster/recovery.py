"""The recovery with which cases, scenarios and pytest tests end: heal, restart, converge, final reads."""

from __future__ import annotations

import itertools
import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING

import msgspec

from bench.core.backend import RETRY_RATE, Backend
from bench.core.errors import ViolationError
from bench.core.operations import Access, Join, Operation, Request
from bench.core.phrases import describe_request, listed
from bench.core.status import divergence, have_converged, lagging, leader_among, members_of
from bench.core.timeline import Converged, Evicted, FaultBegan, FaultEnded, Killed, select
from bench.core.verdict import Verdict
from bench.core.workload import FULL_SPEED, FinalSteps, OpGenerator, Rate, Workload
from bench.workloads import default_workload

if TYPE_CHECKING:
    from bench.cluster.cluster import Cluster

RECOVERY_CHECKS = ("nodes_converge", "service_recovers")
"""The liveness checks of the recovery."""
POLL_S = 0.05
REJOIN_INTERVAL_S = 1.0
"""Interval between requests to correct a member's address."""
MAX_READERS = 8
"""Maximum number of concurrent clients per node that send the final reads."""


def has_converged(backend: Backend) -> bool:
    """Return whether all running members follow one leader and have applied its whole log.

    If so, they have every write acknowledged before the call; the timeline records this for checking later reads.
    Nodes that report no applied index only need to respond and agree on the leader, and nothing is recorded.
    """
    since_s = backend.now_s
    statuses = {node: backend.status(node) for node in backend.nodes if backend.is_running(node)}
    if not backend.supports("leader"):
        return None not in statuses.values()
    converged, leader = have_converged(statuses), leader_among(statuses.values())
    if converged and leader is not None and backend.supports("applied_index"):
        backend.record(Converged(backend.now_s, since_s, tuple(node for node in leader.members if node in statuses)))
    return converged


class Recovery:
    """The recovery of one cluster, which must make progress every `timeout_s` seconds, times the patience.

    `workload` supplies the final reads; by default, it is the system's first. The methods raise ViolationError if the
    cluster stalls.
    """

    def __init__(self, cluster: Cluster, timeout_s: float = 20.0, workload: Workload | None = None) -> None:
        self._cluster = cluster
        self._workload = workload or default_workload(cluster.backend)
        self._backend = cluster.backend
        self._timeout_s = timeout_s * cluster.plan.settings.patience
        self._deadline_s = cluster.now_s + self._timeout_s
        self._reads_replicas = self._workload.replica_reads is not None and self._backend.supports("applied_index")
        self._own_writes = 0

    def run(self, startup_s: float = 0.0) -> None:
        """Run the whole recovery. `startup_s` is extra time for nodes that are still starting."""
        backend = self._backend
        for workers in backend.all_workers:
            workers.stop()
        self._cluster.heal()
        delays_s = sum(began.fault.delay_s for began in select(backend.timeline, FaultBegan))
        self._deadline_s = backend.now_s + self._timeout_s + (delays_s + startup_s)
        writes_read_back = -1
        # Repeat, because a write still in flight may be acknowledged meanwhile.
        while writes_read_back != (acknowledged := self._count_acknowledged_writes()):
            writes_read_back = acknowledged
            self._converge()
            since_s = backend.now_s
            self.read_back()
            if not self._reads_replicas and self._await_members(since_s):
                self.read_back()
        for probe in self._workload.probes if all(map(backend.supports, self._workload.needs)) else ():
            if probe.sequence:  # The probe of an earlier recovery was another write, not an attempt of this one.
                earlier = (op.request.sequence for op in backend.history if op.request.client_id == probe.client_id)
                probe = msgspec.structs.replace(probe, sequence=max(earlier, default=0) + 1)
            self._wait_until_served([probe])
        backend.check_final_state()

    def poll_and_wait(self) -> None:
        """Poll the statuses and wait briefly. Re-raises a node's crash or a client's exception."""
        self._backend.poll_statuses()
        self._backend.pass_time(self._backend.now_s + POLL_S)
        self._backend.check_clients()
        if self._backend.violation is not None:
            raise self._backend.violation

    def _extend_deadline(self) -> None:
        self._deadline_s = max(self._deadline_s, self._backend.now_s + self._timeout_s)

    def _has_expired(self) -> bool:
        """Return whether the deadline has passed, even without the nodes that have a damaged file."""
        if self._backend.now_s >= self._deadline_s:
            for node in filter(self._backend.is_running, sorted(self._backend.damaged)):
                reads = self._workload.final_reads(self._backend.history)
                all(op.ok for op in map(self._cluster.client(node).call, reads))  # What it serves must be right.
                self._cluster.annotate(f"the recovery stalled, and continues without {node}, which has a damaged file")
                self._cluster.kill(node)
                self._extend_deadline()
        return self._backend.now_s >= self._deadline_s

    def _violation(self, check: str, reason: str, **fields: object) -> ViolationError:
        """Return the violation for a missed deadline. A crashed node comes first, because it may be the cause."""
        self._backend.check_all_running()
        healed_s = max((ended.at_s for ended in select(self._backend.timeline, FaultEnded)), default=0.0)
        return ViolationError(check, reason, since_s=healed_s, **fields)

    # Convergence

    def _converge(self) -> None:
        """Wait until all members have applied the same log and the configuration has their real addresses."""
        backend = self._backend
        with ExitStack() as joins:
            corrected_s: dict[str, float] = {}
            while self._misaddressed_members() or not has_converged(backend):
                self._check_exits()
                if self._has_expired():
                    statuses = backend.statuses()
                    details = tuple(f"{node}: {status or 'no response'}" for node, status in statuses.items())
                    reason = divergence(statuses.values()) if backend.supports("leader") else "not every node responds"
                    raise self._violation("nodes_converge", reason, details=details, nodes=lagging(statuses))
                for node in self._misaddressed_members():
                    # Repeat periodically: a delayed earlier request may undo this one.
                    if backend.now_s - corrected_s.get(node, -math.inf) >= REJOIN_INTERVAL_S:
                        corrected_s[node] = backend.now_s
                        joins.enter_context(backend.requesting("leader", Join(node), self._deadline_s))
                self.poll_and_wait()
        self._check_exits()

    def _check_exits(self) -> None:
        """Raise ViolationError for a node without a process, such as one that was killed from outside the bench."""
        if not all(self._backend.has_process(node) or self._backend.may_be_down(node) for node in self._backend.nodes):
            self._backend.check_all_running()

    def _misaddressed_members(self) -> list[str]:
        backend = self._backend
        leader = backend.leader() if backend.supports("moves") else None
        return [node for node, at in leader.addresses.items() if at != backend.address(node)] if leader else []

    # Final reads

    def _count_acknowledged_writes(self) -> int:
        return sum(op.ok and op.request.access is Access.WRITE for op in self._backend.history) - self._own_writes

    def read_back(self) -> None:
        """Send the workload's final reads to a converged cluster, or its replica reads to every member."""
        backend, workload = self._backend, self._workload
        if workload.drain is not None:
            nodes = self._serving_nodes()
            self._drain(workload.drain(list(backend.history), nodes), nodes)
            return
        if workload.replica_reads is None or not self._reads_replicas:
            unserved = self.read_everywhere(workload.final_reads(backend.history))
            self._extend_deadline()
            self._wait_until_served(unserved, rate=FULL_SPEED)
            return
        if any(select(backend.timeline, Evicted)):  # A node that is no longer a member may still serve.
            self.read_everywhere(workload.final_reads(backend.history))
        reads = workload.replica_reads(backend.history)
        for node in backend.with_clients(
            self._cluster.wait_until(backend.leader, "a leader reports its status").members
        ):
            for read in reads:
                if node not in backend.damaged:
                    self._wait_until_served([read], node)
                elif backend.is_running(node):  # It may refuse, but what it serves must be right.
                    self._cluster.client(node).call(read)

    def _serving_nodes(self) -> list[str]:
        cluster = self._cluster
        running = (node for node in cluster.nodes if cluster.is_running(node) and not self._backend.is_removed(node))
        return [node for node in running if node not in self._backend.without_clients]

    def _drain(self, steps: FinalSteps, nodes: Sequence[str]) -> None:
        """Send the requests one by one, until they end or the deadline passes. Each new response extends it.

        It is a violation if the deadline passes and no node has served a request.
        """
        clients, responses = {node: self._cluster.client(node) for node in nodes}, set[tuple[str, bytes]]()
        self._extend_deadline()
        with suppress(StopIteration):
            node, request = next(steps)
            while True:
                op = clients[node].call(request)
                self._own_writes += op.ok and request.access is Access.WRITE
                if op.ok and (response := (node, msgspec.json.encode([request, op.value]))) not in responses:
                    responses.add(response)
                    self._extend_deadline()
                elif not self._has_expired():
                    self.poll_and_wait()
                elif responses:
                    return
                else:
                    raise self._violation("service_recovers", f"{describe_request(request)}: {op.reason}")
                node, request = steps.send(op)

    def read_everywhere(self, reads: Sequence[Request]) -> list[Request]:
        """Send the reads to every running node, until it refuses one. Return those that no node has served."""
        cluster, unserved = self._cluster, dict.fromkeys(reads)

        def read_until_refused(share: Sequence[Request]) -> OpGenerator:
            for read in share:
                if not (yield read).ok:
                    return
                unserved.pop(read, None)

        nodes = self._serving_nodes()
        generators = [read_until_refused(reads[first::MAX_READERS]) for first in range(MAX_READERS) for _ in nodes]
        with cluster.run_clients(generators, nodes=nodes, rate=Rate(0)) as readers:
            # Every read has the client's timeout, so this ends.
            cluster.wait_until(lambda: readers.idle, "the final reads complete", math.inf)
        return list(unserved)

    def _await_members(self, since_s: float) -> bool:
        """Wait until every voter has served or redirected a read since `since_s`. Return whether that took retries.

        In many systems followers refuse by design. So this applies only while two nodes respond for one key, of which
        one must be a follower, or if two took turns before the first fault.
        """
        backend = self._backend
        reads = [*self._workload.final_reads(backend.history), *self._workload.probes]
        read = next((request for request in reads if request.access is Access.FRESH_READ), None)
        if read is None or not all(map(backend.supports, (read.function, "one_leader"))):
            return False
        roles = members_of(backend.statuses().values()) or dict.fromkeys(backend.plan.members, "voter")
        voters = {node for node, role in roles.items() if role == "voter" and not backend.may_be_down(node)}
        responding = _responders(backend.history, since_s)
        refusing, has_retried = voters.difference(backend.without_clients, *responding), False
        self._extend_deadline()
        while refusing and (any(len(set(nodes)) > 1 for nodes in responding) or _followers_served(backend)):
            if self._has_expired():
                raise self._refusal(sorted(refusing), read)
            self.poll_and_wait()
            since_s, has_retried = backend.now_s, True
            self.read_everywhere([read])
            responding = _responders(backend.history, since_s)
            refusing = refusing.difference(*responding)
        return has_retried

    def _refusal(self, nodes: Sequence[str], read: Request) -> ViolationError:
        """Return the violation for members that serve no reads. One that never served may be a witness without data."""
        history = list(self._backend.history)
        why = next((op.reason for op in reversed(history) if op.node == nodes[0] and op.request == read), "")
        reason = f"{listed(nodes)} neither served nor redirected {describe_request(read)} after the recovery ({why})"
        if any(op.ok and op.node in nodes for op in history):
            return self._violation("service_recovers", reason, nodes=tuple(nodes))
        reason += ", and served nothing before; if that is by design, report it in `learners` of [status]"
        return self._violation("service_recovers", reason, nodes=tuple(nodes), verdict=Verdict.UNKNOWN)

    def _wait_until_served(self, requests: Sequence[Request], target: str = "leader", rate: Rate = RETRY_RATE) -> None:
        """Retry the requests until all succeed. Without a single known leader, any node may serve them.

        Each success extends the deadline, so a long list does not count as a liveness violation.
        """
        backend, attempts, served = self._backend, list[Operation](), 0
        has_one_leader = backend.supports("leader") and backend.supports("one_leader")
        nodes = backend.nodes if target == "leader" and not has_one_leader else [target]
        remaining = iter(requests)
        workers = backend.workers([_retry_until_ok(remaining, attempts) for _ in requests[:MAX_READERS]], nodes, rate)
        workers.start(at_once=True)
        while served < len(requests):
            if self._has_expired():
                last, reason = (attempts[-1].request, attempts[-1].reason) if attempts else (requests[0], "no response")
                raise self._violation("service_recovers", f"{describe_request(last)}: {reason}")
            self.poll_and_wait()
            if (done := sum(op.ok for op in attempts)) > served:
                served = done
                self._extend_deadline()
        workers.stop()


def _responders(history: Iterable[Operation], since_s: float, until_s: float = math.inf) -> list[list[str]]:
    """Return the node of each fresh read in this interval that was served or redirected, in one list per key."""
    nodes: dict[str, list[str]] = defaultdict(list)
    for read in (op for op in history if op.request.access is Access.FRESH_READ and since_s <= op.invoked_s < until_s):
        if read.ok or read.response.redirect_to:
            nodes[getattr(read.request, "key", "")].append(read.node)
    return list(nodes.values())


def _followers_served(backend: Backend) -> bool:
    """Return whether nodes took turns at one key before any fault, more often than changes of the leader explain."""
    faults_s = (record.at_s for record in backend.timeline if isinstance(record, FaultBegan | Killed))
    admin_s = (op.invoked_s for op in backend.history if op.request.access is Access.ADMIN)
    by_key = _responders(backend.history, 0.0, min([*faults_s, *admin_s], default=math.inf))
    return any(len(list(itertools.groupby(nodes))) > 2 * len(backend.nodes) for nodes in by_key)


def _retry_until_ok(requests: Iterator[Request], attempts: list[Operation]) -> OpGenerator:
    for request in requests:
        attempts.append(operation := (yield request))
        while not operation.ok:
            attempts.append(operation := (yield request))
