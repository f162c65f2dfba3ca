"""The nemesis, which injects a case's faults into a live or simulated cluster and then waits for recovery.

`INJECTORS` turns each fault into a context manager, so faults heal as they do in a scenario. Actions run sequentially.
A slow action, such as killing a process, delays the following ones; the timeline has the actual times.
"""

from __future__ import annotations

import heapq
import itertools
import math
import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from typing import Any

from bench.core.case import Case
from bench.core.cluster import Cluster, ViolationError, Workers, divergence, leader_among
from bench.core.compaction import fill_log
from bench.core.operations import Join, Leave, Operation, Outcome, Request, Transfer, with_changes
from bench.core.phrases import describe_request, describe_target
from bench.core.schedule import (
    ROLES,
    AnyFault,
    Ask,
    Clients,
    ClockJump,
    Crash,
    Cut,
    Delay,
    Drift,
    Fault,
    FillLog,
    FullDisk,
    JoinAtWrongAddress,
    Limit,
    Move,
    Noise,
    Pause,
    PowerLoss,
    Read,
    Shutdown,
    SlowDisk,
    Step,
    Write,
)
from bench.core.workload import FULL_SPEED, OpGenerator, Rate, until_done
from bench.workloads import make_generator
from bench.workloads.key_value.requests import Freshness, Get, GetAll, Put, WriteRequest, acknowledged_keys
from faults.nodes import NodeKind, NodeState

PAUSE_S = 0.25
"""Default pause between a response and the next request: about ten operations a second from three clients."""
RETRY_S = 0.2
"""Mean pause before a retry."""
RESTART_TIME_FACTOR = 2
"""Time allowed for a restart, as a multiple of the cluster's initial startup time."""
RECOVERY_POLL_S = 0.05
STATUS_POLL_S = 0.1
REJOIN_INTERVAL_S = 1.0
"""Interval between requests to correct a member's address."""
RECOVERY_TIMEOUTS = 20
"""After the last fault, the cluster has this many election timeouts to converge or serve the next request."""
READ_BATCH_SIZE = 500
RECOVERY_CHECKS = ("nodes_converge", "service_recovers")
"""The liveness checks. They can also fail because the bench interfered with the run."""
FINAL_PROBES = (
    Put("end", "1", client_id="last wishes", sequence=1),
    Get("end", Freshness.LINEARIZABLE),
    Get("end", Freshness.LEASE),
)
"""Requests that must succeed once all faults are healed."""
RETRY_RATE = Rate(RETRY_S)
STEP_KEY, STEP_RATE = "step", Rate(0.05)
MAX_READERS = 8
"""Maximum number of concurrent clients that read back keys."""


class Nemesis:
    """The runner of one case. The cluster must be open, with no node started yet."""

    def __init__(self, cluster: Cluster, case: Case) -> None:
        self.cluster = cluster
        self.case = case
        self._rng = self._random("player")
        self._queue: list[tuple[float, int, Callable[[], None]]] = []
        """Heap of pending actions, ordered by schedule time."""
        self._tiebreaker = itertools.count()
        self._client_numbers = itertools.count()
        self._all_workers: list[Workers] = []
        self._began_s = 0.0
        """The cluster's time at schedule time 0."""
        self._startup_s = 0.0
        """The nodes' initial startup time, which does not count as schedule time."""

    def play(self) -> None:
        """Start the nodes, run the schedule, and wait for convergence and service. Raises ViolationError."""
        cluster, schedule = self.cluster, self.case.schedule
        self._began_s = cluster.now_s
        with ExitStack() as active:
            for fault in schedule.faults:
                self._at(fault.at_s, partial(self._inject, fault, active))
            has_steps = any(isinstance(fault, Step) for fault in schedule.faults)
            if cluster.why_unsupported("bootstrap_faults") is None and not has_steps:
                self._at(0.0, self._start_all)  # After the faults at time 0, which may keep a node down.
            else:
                self._start_all()
            self._at(STATUS_POLL_S, partial(self._poll_statuses, STATUS_POLL_S))
            self._pass_time(schedule.length_s)
        self._await_recovery()

    # Time

    def _at(self, at_s: float, action: Callable[[], None]) -> None:
        """Queue an action for schedule time `at_s`."""
        heapq.heappush(self._queue, (at_s, next(self._tiebreaker), action))

    def _pass_time(self, until_s: float) -> None:
        """Advance to schedule time `until_s`, running each action when it is due."""
        cluster, queue = self.cluster, self._queue
        while queue and queue[0][0] <= until_s:
            at_s, _, action = heapq.heappop(queue)
            if self._began_s + at_s > cluster.now_s:
                cluster.pass_time(self._began_s + at_s)
            action()
        cluster.pass_time(self._began_s + until_s)

    def _poll_statuses(self, at_s: float) -> None:
        self.cluster.poll_statuses()
        next_s = max(at_s + STATUS_POLL_S, self.cluster.now_s - self._began_s)
        self._at(next_s, partial(self._poll_statuses, next_s))

    def _start_all(self) -> None:
        for node in dict.fromkeys((*self.cluster.plan.members, *self.cluster.nodes)):
            self.cluster.start(node)
        self._startup_s = self.cluster.await_started()
        self._began_s += self._startup_s

    # Faults

    def _inject(self, fault: AnyFault, active: ExitStack) -> None:
        self.cluster.note_fault(fault)
        block = active.enter_context(ExitStack())
        began_s = self.cluster.now_s
        block.enter_context(INJECTORS[type(fault)](self, fault))
        if isinstance(fault, Step | Shutdown):  # These take seconds: shift the schedule, or later faults shrink.
            self._began_s += self.cluster.now_s - began_s

        def end() -> None:
            self.cluster.note_fault(fault, over=True)
            block.close()

        self._at(fault.at_s + fault.for_s, end)

    def _resolve(self, name: str) -> str:
        """Resolve a role to a node and record the choice. Picks a random node if there is no leader."""
        if name not in ROLES:
            return name
        status, nodes = self.cluster.leader(), self.cluster.nodes
        leader = status.name if status else None
        others = [other for other in nodes if other != leader]
        node = leader if leader is not None and name == "leader" else self._rng.choice(others or nodes)
        if leader is not None:
            self.cluster.remark(f"{describe_target(name)} is {node}")
        else:
            self.cluster.remark(f"no known leader; using {node} as {describe_target(name)}")
        return node

    def crash(self, fault: Crash) -> AbstractContextManager[None]:
        node = self._resolve(fault.node)
        if fault.torn:
            return self.cluster.killed_during_fsync(node)
        crashes = [other for other in self.case.schedule.faults if isinstance(other, Crash) and not other.torn]
        together = [other for other in crashes if other.at_s == fault.at_s and other.node not in ROLES]
        if together[1:] and fault is together[0]:
            self.cluster.halt([other.node for other in together], spare_helpers=True)
        return self.cluster.node_faults.injected(node, NodeKind.DOWN, NodeState(down=True))

    @contextmanager
    def lose_power(self, fault: PowerLoss) -> Iterator[None]:
        nodes = dict.fromkeys(map(self._resolve, fault.nodes))
        self.cluster.halt(nodes)
        with ExitStack() as down:
            for node in nodes:
                down.enter_context(self.cluster.node_faults.injected(node, NodeKind.DOWN, NodeState(down=True)))
                self.cluster.discard_unsynced(node)
            yield

    def shut_down(self, fault: Shutdown) -> AbstractContextManager[None]:
        node = self._resolve(fault.node)
        if fault.upgrade:
            self.cluster.set_version(node)
        return self.cluster.stopped(node)

    def on_node(self, fault: Pause | SlowDisk | FullDisk | Drift | ClockJump) -> AbstractContextManager[None]:
        kind, state_of = NODE_FAULTS[type(fault)]
        return self.cluster.node_faults.injected(self._resolve(fault.node), kind, state_of(fault))

    def on_links(self, fault: Cut | Delay | Limit) -> AbstractContextManager[None]:
        network, links = self.cluster.network, fault.links(self.cluster.nodes, self._resolve)
        match fault:
            case Cut(mode=mode):
                return network.cutting(links, mode)
            case Delay(latency_ms=latency_ms, jitter_ms=jitter_ms):
                return network.delayed(links, latency_ms, jitter_ms)
            case Limit(rate_kib_s=rate_kib_s):
                return network.limited(links, rate_kib_s)

    def noise(self, fault: Noise) -> AbstractContextManager[None]:
        return self.cluster.noise(loss=fault.loss, duplication=fault.duplication, reordering=fault.reordering)

    # Clients and admin requests

    def _workers(self, generators: Sequence[OpGenerator], nodes: Sequence[str], rate: Rate) -> Workers:
        workers = self.cluster.workers(generators, nodes, rate)
        self._all_workers.append(workers)
        return workers

    def _poll_and_wait(self) -> None:
        """Poll the statuses and wait briefly. Re-raises a client's exception, so that no node is blamed for it."""
        self.cluster.poll_statuses()
        self.cluster.pass_time(self.cluster.now_s + RECOVERY_POLL_S)
        for workers in self._all_workers:
            _ = workers.idle
        if self.cluster.violation is not None:  # A node has crashed, so waiting for it is pointless.
            raise self.cluster.violation

    @contextmanager
    def clients(self, fault: Clients) -> Iterator[None]:
        case = self.case
        numbers = list(itertools.islice(self._client_numbers, fault.number))
        generators = [
            make_generator(case.workload, number, self._random(f"client/{number}"), retries=case.retries)
            for number in numbers
        ]
        workers = self._workers(generators, self.cluster.nodes, Rate(PAUSE_S, case.rate_per_s))
        # Queued after everything else that is due now, so that clients at time 0 find the nodes started.
        self._at(fault.at_s, workers.start)
        try:
            yield
        finally:
            workers.stop()

    @contextmanager
    def step(self, step: Write | Read | FillLog) -> Iterator[None]:
        match step:
            case Write():
                self._write_once()
            case Read():
                self.cluster.read_everywhere([STEP_KEY])
            case FillLog(margin=margin):
                fill_log(self.cluster, margin, self._random("fill"))
        yield

    def _write_once(self) -> None:
        cluster, deadline_s = self.cluster, self._next_deadline_s()

        def write(client: int) -> OpGenerator:
            for attempt in itertools.count():
                if (yield Put(STEP_KEY, f"{client}.{attempt}")).ok:
                    return

        writers = [self._workers([write(next(self._client_numbers))], [node], STEP_RATE) for node in cluster.nodes]
        for writer in writers:
            writer.start(at_once=True)
        while cluster.now_s < deadline_s and not any(writer.acknowledged() for writer in writers):
            self._poll_and_wait()
        for writer in writers:
            writer.stop()

    def call(self, fault: Ask) -> AbstractContextManager[None]:
        # Leave "leader" unresolved, because the leader may change between retries.
        target = fault.node if fault.node == "leader" else self._resolve(fault.node)
        return self._requesting(target, self._resolve_request(fault.what), self._end_of(fault))

    @contextmanager
    def join_at_wrong_address(self, fault: JoinAtWrongAddress) -> Iterator[None]:
        node = self._resolve(fault.node)
        with (
            self.cluster.wrong_address(node) as address,
            self._requesting("leader", Join(node, address), self._end_of(fault)),
        ):
            yield

    @contextmanager
    def move(self, fault: Move) -> Iterator[None]:
        node = self._resolve(fault.node)
        with self.cluster.moved(node), self._requesting("leader", Join(node), self._end_of(fault)):
            yield

    def _end_of(self, fault: Fault) -> float:
        return self._began_s + fault.at_s + fault.for_s

    @contextmanager
    def _requesting(self, target: str, request: Request, until_s: float) -> Iterator[None]:
        """Send a request now, and retry until it succeeds, the block ends, or `until_s` is near."""
        generator = until_done(request, lambda: self.cluster.now_s + RETRY_S < until_s)
        workers = self._workers([generator], [target], RETRY_RATE)
        workers.start(at_once=True)
        try:
            yield
        finally:
            workers.stop()

    def _resolve_request(self, request: Request) -> Request:
        """Replace the roles in a request with node names."""
        match request:
            case Join(node=node) | Leave(node=node):
                return with_changes(request, node=self._resolve(node))
            case Transfer(to=to) if to:
                return with_changes(request, to=self._resolve(to))
            case _:
                return request

    # Recovery

    def _await_recovery(self) -> None:
        deadline_s = self._next_deadline_s() + self._residual_delay_s()
        writes_read_back = -1
        # Repeat, because a write still in flight may be acknowledged meanwhile.
        while writes_read_back != (acknowledged := self._count_acknowledged_writes()):
            writes_read_back = acknowledged
            self._wait_until_converged(deadline_s)
            deadline_s = self._read_back(deadline_s)
        for probe in FINAL_PROBES:
            deadline_s = self._wait_until_served([probe], deadline_s)
        self.cluster.check_final_state()

    def _next_deadline_s(self) -> float:
        """Return the time by which the cluster must next make progress."""
        settings = self.case.settings
        return self.cluster.now_s + RECOVERY_TIMEOUTS * settings.election_timeout_s * settings.patience

    def _residual_delay_s(self) -> float:
        """Return how long delayed messages, fsyncs and restarts can outlast the faults that caused them."""
        faults = self.case.schedule.faults
        fsyncs_ms = sum(fault.latency_ms for fault in faults if isinstance(fault, SlowDisk))
        messages_ms = sum(fault.latency_ms + fault.jitter_ms for fault in faults if isinstance(fault, Delay))
        return (fsyncs_ms + messages_ms) / 1000 + RESTART_TIME_FACTOR * self._startup_s

    def _wait_until_converged(self, deadline_s: float) -> None:
        """Wait until all members have applied the same log and the configuration has their real addresses."""
        cluster = self.cluster
        with ExitStack() as joins:
            corrected_s: dict[str, float] = {}
            while self._misaddressed_members() or not cluster.converged():
                if cluster.now_s >= deadline_s:
                    # Report a crashed node first: it may be the reason why there is no majority.
                    cluster.check_all_running()
                    statuses = cluster.statuses()
                    details = tuple(f"{node}: {status or 'no response'}" for node, status in statuses.items())
                    leader = leader_among(statuses.values())
                    nodes = tuple(statuses) if leader is None else (leader.name,)
                    has_leaders = cluster.why_unsupported("leader") is None
                    reason = divergence(statuses.values()) if has_leaders else "not every node responds"
                    raise ViolationError("nodes_converge", reason, details=details, nodes=nodes, since_s=0.0)
                for node in self._misaddressed_members():
                    # Repeat periodically: a delayed earlier request may undo this one.
                    if cluster.now_s - corrected_s.get(node, -math.inf) >= REJOIN_INTERVAL_S:
                        corrected_s[node] = cluster.now_s
                        joins.enter_context(self._requesting("leader", Join(node), deadline_s))
                self._poll_and_wait()

    def _count_acknowledged_writes(self) -> int:
        history = self.cluster.history
        return sum(op.outcome is Outcome.OK and isinstance(op.request, WriteRequest) for op in history)

    def _read_back(self, deadline_s: float) -> float:
        """Read all acknowledged keys from every member for the durability check, and return the next deadline.

        If nodes do not report their applied index, falls back to linearizable reads.
        """
        keys = acknowledged_keys(self.cluster.history)
        if self.cluster.why_unsupported("progress") is not None:
            unread = [Get(key, Freshness.LINEARIZABLE) for key in self.cluster.read_everywhere(keys)]
            return self._wait_until_served(unread, max(deadline_s, self._next_deadline_s()), rate=FULL_SPEED)
        status = self.cluster.leader()
        for node in status.members if status else ():
            for start in range(0, len(keys), READ_BATCH_SIZE):
                deadline_s = self._wait_until_served(
                    [GetAll(tuple(keys[start : start + READ_BATCH_SIZE]))], deadline_s, node
                )
        return deadline_s

    def _misaddressed_members(self) -> list[str]:
        status = self.cluster.leader()
        return (
            [node for node, address in status.addresses.items() if address != self.cluster.address(node)]
            if status
            else []
        )

    def _wait_until_served(
        self, requests: Sequence[Request], deadline_s: float, target: str = "leader", rate: Rate = RETRY_RATE
    ) -> float:
        """Retry the requests until all succeed, and return the next deadline. Raises ViolationError.

        Each success extends the deadline, so a long list does not count as a liveness violation. If nodes do not report
        a leader, any node may serve the requests.
        """
        cluster, attempts, served = self.cluster, list[Operation](), 0
        nodes = (
            list(cluster.nodes) if target == "leader" and cluster.why_unsupported("leader") is not None else [target]
        )
        remaining = iter(requests)
        workers = self._workers([_retry_until_ok(remaining, attempts) for _ in requests[:MAX_READERS]], nodes, rate)
        workers.start(at_once=True)
        while (done := sum(op.outcome is Outcome.OK for op in attempts)) < len(requests):
            if done > served:
                served, deadline_s = done, max(deadline_s, self._next_deadline_s())
            if cluster.now_s >= deadline_s:
                cluster.check_all_running()
                last, reason = (attempts[-1].request, attempts[-1].reason) if attempts else (requests[0], "no response")
                raise ViolationError("service_recovers", f"{describe_request(last)}: {reason}", since_s=0.0)
            self._poll_and_wait()
        workers.stop()
        return max(deadline_s, self._next_deadline_s()) if requests else deadline_s

    def _random(self, name: str) -> random.Random:
        """Return an independent random stream, unaffected by draws from the others."""
        return random.Random(f"{self.case.seed}/{name}")


def _retry_until_ok(requests: Iterator[Request], attempts: list[Operation]) -> OpGenerator:
    for request in requests:
        operation = yield request
        attempts.append(operation)
        while operation.outcome is not Outcome.OK:
            operation = yield request
            attempts.append(operation)


Injector = Callable[[Nemesis, Any], AbstractContextManager[None]]

INJECTORS: dict[type[Fault], Injector] = {
    Crash: Nemesis.crash,
    PowerLoss: Nemesis.lose_power,
    Shutdown: Nemesis.shut_down,
    Pause: Nemesis.on_node,
    ClockJump: Nemesis.on_node,
    Drift: Nemesis.on_node,
    SlowDisk: Nemesis.on_node,
    FullDisk: Nemesis.on_node,
    Cut: Nemesis.on_links,
    Delay: Nemesis.on_links,
    Limit: Nemesis.on_links,
    Noise: Nemesis.noise,
    Clients: Nemesis.clients,
    Write: Nemesis.step,
    Read: Nemesis.step,
    FillLog: Nemesis.step,
    Ask: Nemesis.call,
    JoinAtWrongAddress: Nemesis.join_at_wrong_address,
    Move: Nemesis.move,
}

NODE_FAULTS: dict[type[Fault], tuple[NodeKind, Callable[[Any], NodeState]]] = {
    Pause: (NodeKind.PAUSE, lambda _: NodeState(paused=True)),
    ClockJump: (NodeKind.CLOCK_OFFSET, lambda fault: NodeState(clock_offset_s=fault.offset_s)),
    Drift: (NodeKind.CLOCK, lambda fault: NodeState(clock_rate=fault.rate)),
    SlowDisk: (NodeKind.SLOW_DISK, lambda fault: NodeState(disk_latency_ms=fault.latency_ms)),
    FullDisk: (NodeKind.FULL_DISK, lambda _: NodeState(disk_full=True)),
}
