"""The `Backend` of the model. It records evidence with the same observers as a live cluster."""

import functools
import math
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any, TypeVar

import pytest
from msgspec.structs import replace

from bench.backends.live.joins import JoinManager
from bench.backends.live.log import ErrorScanner
from bench.backends.live.statuses import MAX_PAUSE_S, StatusLog
from bench.backends.simulated.clients import SimulatedClientGroup
from bench.backends.simulated.engine import Engine
from bench.cluster.backend.baseline import measure_baseline
from bench.cluster.backend.injector import Injector, OnError
from bench.cluster.backend.protocol import (
    Backend,
    ClientGroup,
    DeadlineClock,
    DeferredStart,
)
from bench.cluster.backend.shards import find_shards
from bench.cluster.backend.state import ClusterState, Recorder
from bench.cluster.cluster import Cluster
from bench.core.analysis.backoff import MAX_BACKOFF_S, backoff_end_s
from bench.core.capabilities import NOT_LIVE
from bench.core.case import Plan
from bench.core.errors import WaitTimeoutError
from bench.core.operations import Operation, Outcome, Request, Response
from bench.core.status import DEFAULT_KEY, UNKNOWN_ROLE, NodeStatus, to_record
from bench.core.timeline import BenchFroze, DiskFailed, Exited, Killed, Ready, ShutDown, Started, StartSuppressed
from bench.core.workload import ClientState, Rate
from bench.runs import runner
from bench.systems.config.probes import PROBE_NAME, PROBE_TEXT
from bench.systems.spec import SystemSpec
from bench.workloads.key_value import PLAIN
from bench.workloads.key_value.requests import Freshness, Get, Put
from faults.active import ActiveFaults
from faults.kinds.mechanisms import Disks, Hits, Links, Processes
from faults.links import CLIENT, UP, Address, Link, LinkState, Mode, peer_links
from faults.nodes import NodeState
from tests.model.system import ELECTION_S, TICK_S, Design, NotLeaderError, System, UnavailableError, Version

T = TypeVar("T")

LATENCY_S = 0.02
"""The time that a request takes to its node, and a response back."""
TEST_PREFIX = "test-"
"""The beginning of every value that a test writes, as opposed to the bench."""
MAX_WAITS = 100
"""The limit on a run, in deadlines and client timeouts. The time limits of the bench count real seconds."""
TIMED_OUT = Response(Outcome.UNKNOWN, "timeout")
UNSUPPORTED = NOT_LIVE | {"file_syscalls": "the model has no files"}


@contextmanager
def in_place_of_processes(new_backend: Callable[..., Backend]) -> Iterator[None]:
    """Give each live run of the block a backend from this function, which gets the plan, recorder and options."""

    class ModelCluster(Cluster):
        def __init__(self, plan: Plan, recorder: Recorder, *, server: None, on_error: OnError, **options: Any) -> None:
            del options["is_interactive"]
            backend = new_backend(plan, recorder, **options)
            super().__init__(backend, Injector(backend, on_error))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(runner, "LiveCluster", ModelCluster)
        patch.setattr(runner, "find_server", lambda _: None)
        yield


class ModelBackend(Backend):
    """A cluster of the model. Its engine's clock stands still while the machine freezes."""

    def __init__(self, design: Design, plan: Plan, recorder: Recorder | None, **options: Any) -> None:
        definition = SystemSpec.parse(plan.system).definition
        self._design = design
        why_unsupported = functools.cache(lambda need: UNSUPPORTED.get(need) or definition.why_unsupported(need))
        self.forgets_after_s = definition.forgets_after_s
        self.engine = Engine(plan.seed)
        self._frozen_s = 0.0
        self.system = System(design, plan.nodes, plan.settings.deadline_s, self._on_exit)
        self.system.on_failed_fsync = lambda node: self.timeline.record(DiskFailed(self.now_s, node, "failed_fsync"))
        self._links = _Links(plan.nodes, self.engine)
        self.links = self._links
        self.processes = _Processes(plan, self)
        self.disks = _Disks()
        state = ClusterState(
            plan,
            recorder,
            lambda: self.now_s,
            why_unsupported,
            guarantees=definition.guarantees,
            expected=definition.expected,
            **options,
        )
        state.exclude_replicas(definition.excluded_replicas)
        super().__init__(state, DeadlineClock(self._read_clock))
        self.deferred_start = _DeferredStart(self)
        self._errors = ErrorScanner(definition.log_patterns, self.expected, self.timeline)
        self._statuses = StatusLog(self.timeline, self._digest)
        self._joins = JoinManager(state, joins_before_start=False)

    @contextmanager
    def opened(self) -> Iterator[None]:
        with (
            self.repeating(TICK_S, self._tick),
            self.repeating(MAX_PAUSE_S, lambda: self._statuses.poll(self, self.nodes)),
        ):
            yield

    def start_all(self) -> None:
        for node in self.nodes:
            self.processes.start(node)
        self.pass_time(TICK_S)
        if all(map(self.supports, PLAIN)):
            self._measure_baseline()
        has_local_reads = self.supports("local_reads")
        self.timeline.record(Ready(self.now_s, TICK_S, self.supports("workload"), has_local_reads=has_local_reads))
        self.statuses()
        find_shards(self)

    def _measure_baseline(self) -> None:
        def call(node: str, request: Request) -> Response:
            return self._serve(node, request, self.engine.now) or TIMED_OUT

        requests = (Put(PROBE_NAME, PROBE_TEXT), Get(PROBE_NAME, Freshness.LINEARIZABLE))
        readiness = [Operation(0, "n1", request, call("n1", request), self.now_s, self.now_s) for request in requests]
        measure_baseline(self, readiness, call)
        self.system.nodes["n1"].copy.pop(PROBE_NAME, None)  # The ground truth covers only the history's keys.

    def _tick(self) -> None:
        settings = self.plan.settings
        if self.engine.now > MAX_WAITS * (settings.deadline_s + settings.client_timeout_s):
            raise TimeoutError("the run does not end")
        self.system.tick(self.engine.now, self._links.reachable)

    def on_start(self, node: str) -> None:
        """React to the start of a node."""

    def _on_exit(self, node: str, status: int, line: str) -> None:
        self.system.nodes[node].is_up = False
        self._errors.scan(node, [line])
        self.timeline.record(Exited(self.now_s, node, status, line))

    # Time

    @property
    def now_s(self) -> float:
        return self.engine.now + self._frozen_s

    def _read_clock(self) -> tuple[float, float]:
        return self.now_s, self._frozen_s

    def freeze(self, seconds: float) -> None:
        """Freeze the bench and all nodes."""
        since_s = self.now_s
        self._frozen_s += seconds
        self.system.note_freeze()
        self._links.note_freeze(seconds)
        self.timeline.record(BenchFroze(self.now_s, since_s, seconds))

    def deadline_s(self, timeout_s: float) -> float:
        return super().deadline_s(timeout_s) + max(0.0, backoff_end_s(self.timeline) - self.now_s)

    def repeating(self, interval_s: float, action: Callable[[], None]) -> AbstractContextManager[None]:
        return self.engine.repeating(interval_s, action)

    def pass_time(self, until_s: float) -> None:
        self.engine.run(max(until_s - self._frozen_s, self.engine.now + TICK_S))
        self.fail_fast.raise_if_stopping()

    def wait_until(
        self,
        condition: Callable[[], T | None],
        what: str,
        timeout_s: float = 20.0,
        *,
        is_exact: bool = False,
        key: str = "",
        spent_s: float = 0.0,
    ) -> T:
        deadline_s = self.deadline_s(timeout_s * self.plan.settings.wait_factor)
        if is_exact:
            deadline_s = self.clock.awake_s + timeout_s
        while not (result := condition()):
            if self.clock.awake_s + spent_s > deadline_s:
                raise WaitTimeoutError(f"timed out waiting until: {what}")
            self.pass_time(self.now_s + TICK_S)
        return result

    # Statuses

    def status(self, node: str, key: str = "") -> NodeStatus | None:
        status = self.read_status(node, key)
        if status is None:
            return None
        record = to_record(node, status, self.now_s, self.now_s, always_has_term=False)
        if not self.supports("one_leader"):
            record = replace(record, term=None, key=key or DEFAULT_KEY)
        self._statuses.record(record, self.processes.starts[node])
        self._joins.record_evictions(status)
        return status

    def read_status(self, node: str, key: str = "") -> NodeStatus | None:
        """Return the parts of the node's state that the system config has a query for."""
        if not self.processes.is_running(node):
            return None
        key = key or DEFAULT_KEY
        fields = self._design.fields
        leader, members = self.system.view(node, key)
        if "leader" not in fields:
            leader = None
        return NodeStatus(
            node,
            role={None: UNKNOWN_ROLE, node: "Leader"}.get(leader, "Follower"),
            term=self.system.shard_of(key).term if "term" in fields else 0,
            leader=leader,
            addresses={name: name for name in self.nodes if name in members or "members" not in fields},
            inferred=("learners",) if "members" in fields else ("learners", "addresses"),
        )

    def _digest(self, node: str, index: int) -> str | None:
        return None

    def poll_statuses(self, *, at_once: bool = False) -> None:
        if at_once:
            self._statuses.poll(self, self.nodes, at_once=True)

    # Clients

    def call(self, client: int, node: str, request: Request) -> Operation:
        completed: list[Operation] = []
        self._send(client, node, request, completed.append)
        while not completed:
            self.engine.step(math.inf)
        return completed[0]

    def _create_client_group(self, clients: Sequence[ClientState], rate: Rate) -> ClientGroup:
        return SimulatedClientGroup(self.engine, self._send, clients, rate=rate, resolve=self.resolve)

    def _send(self, client: int, node: str, request: Request, on_complete: Callable[[Operation], None]) -> None:
        engine = self.engine
        number = self.history.invoked(client, node, request, self.now_s)
        invoked_s = engine.now
        timeout_s = self.client_timeouts_s.get(client, self.plan.settings.client_timeout_s)

        def complete(response: Response) -> None:
            on_complete(self.history.completed(number, response, self.now_s))

        def deliver(_: None) -> None:
            if engine.now - invoked_s > timeout_s:
                complete(TIMED_OUT)
            elif response := self._serve(node, request, invoked_s):
                engine.after(LATENCY_S, complete, response)
            else:
                engine.after(TICK_S, deliver)

        engine.after(LATENCY_S, deliver)

    def _serve(self, node: str, request: Request, invoked_s: float) -> Response | None:
        """Return the node's response, or None if the request has to wait."""
        if not self._links.clients_reach(node):
            return None
        if not self.processes.exists(node):
            return Response(Outcome.FAILED, "connection refused")
        return self._respond(node, request, invoked_s) if self.processes.is_running(node) else None

    def _respond(self, node: str, request: Request, invoked_s: float) -> Response | None:
        system = self.system
        (key,) = request.objects
        try:
            if isinstance(request, Put):
                is_from_test = request.value.startswith(TEST_PREFIX)
                system.write(node, key, Version(request.value, invoked_s, self.engine.now + LATENCY_S, is_from_test))
                return Response(Outcome.OK)
            version = system.read(node, key)
        except NotLeaderError as error:
            return Response(Outcome.FAILED, str(error))
        except UnavailableError as error:
            return None if self._design.hangs else Response(Outcome.UNKNOWN, str(error))
        system.note_read(key, version, invoked_s)
        return Response(Outcome.OK, result=version.value)


class _DeferredStart(DeferredStart):
    def _wait(self) -> None:
        self._backend.start_all()


class _Processes(Processes):
    def __init__(self, plan: Plan, backend: ModelBackend) -> None:
        super().__init__(plan.nodes, plan.members)
        self._backend = backend
        self._nodes = backend.system.nodes

    def _enforce(self, node: str, previous: NodeState, state: NodeState) -> None:
        process = self._nodes[node]
        process.is_paused = state.paused
        process.is_slow = state.disk_latency_ms > 0
        if state.fsync_fails != previous.fsync_fails:
            process.fsync_fails = state.fsync_fails
        if state.down and process.is_up:
            process.is_up = False
            self._backend.timeline.record(Killed(self._backend.now_s, node))
        if not previous.may_start or previous.may_stop_node:
            self.start(node)

    def start(self, node: str) -> None:
        if self.exists(node) or not self.faults.states[node].may_start:
            return
        if self.starts[node] and not self._backend.supports("restart"):
            self._backend.timeline.record(
                StartSuppressed(self._backend.now_s, node, "the system cannot restart a node")
            )
        else:
            self._nodes[node].is_up = True
            self.starts[node] += 1
            self._backend.timeline.record(Started(self._backend.now_s, node))
            self._backend.on_start(node)

    def stop_gracefully(self, nodes: Sequence[str]) -> None:
        for node in nodes:
            self._nodes[node].is_up = False
            self._backend.timeline.record(ShutDown(self._backend.now_s, node, 0))

    def exists(self, node: str) -> bool:
        return self._nodes[node].is_up

    def is_running(self, node: str) -> bool:
        return self._nodes[node].runs

    def responds(self, node: str) -> bool:
        return self.is_running(node)

    def address(self, node: str) -> str:
        return node

    def reap(self) -> list[str]:
        return [node for node in self._nodes if not self.exists(node)]

    def killed_during_fsync(self, node: str) -> AbstractContextManager[Callable[[], bool]]:
        raise NotImplementedError

    def set_version(self, node: str, system: str | None = None) -> None:
        raise NotImplementedError


class _Links(Links):
    """Links that fail if they are cut, very slow or have a toxic. Like TCP, they stay silent after a blackhole."""

    def __init__(self, nodes: Sequence[str], engine: Engine) -> None:
        self._engine = engine
        links = peer_links([*nodes, CLIENT])
        self._faults = ActiveFaults(links, UP, self._enforce)
        self._cut_s: dict[Link, float] = {}
        """Since when TCP has been backing off. A further cut before its next retransmission adds to the first."""
        self._silent_until_s = dict.fromkeys(links, 0.0)
        self.reachable = dict.fromkeys(nodes, frozenset(nodes))

    @property
    def faults(self) -> ActiveFaults[Link, LinkState]:
        return self._faults

    def _enforce(self, previous: Mapping[Link, LinkState]) -> None:
        now_s = self._engine.now
        for link in previous:
            if self._faults.states[link].cut is Mode.BLACKHOLE:
                self._cut_s.setdefault(link, now_s)
            elif previous[link].cut is Mode.BLACKHOLE:
                self._silent_until_s[link] = now_s + min(now_s - self._cut_s[link], MAX_BACKOFF_S)
            if not self._faults.states[link].latency_ms:  # New messages wait behind the delayed ones.
                drained_s = now_s + previous[link].latency_ms / 1000
                self._silent_until_s[link] = max(self._silent_until_s[link], drained_s)
        for at_s in {now_s, *(self._silent_until_s[link] for link in previous)}:
            self._engine.at(max(at_s, now_s), self._update)

    def note_freeze(self, seconds: float) -> None:
        """Let the time pass for TCP, whose timers run while processes are frozen."""
        for link in self._cut_s:
            self._cut_s[link] -= seconds
        for link in self._silent_until_s:
            self._silent_until_s[link] -= seconds
            self._engine.at(max(self._silent_until_s[link], self._engine.now), self._update)

    def _update(self, _: None) -> None:
        for link, state in self._faults.states.items():
            if not state.cut and self._engine.now >= self._silent_until_s[link]:
                self._cut_s.pop(link, None)
        working = {link for link in self._faults.states if self._works(link)}
        for node in self.reachable:
            peers = (link.target for link in working if link.source == node and link.reverse in working)
            self.reachable[node] = frozenset((node, *peers)) - {CLIENT}

    def clients_reach(self, node: str) -> bool:
        return self._works(Link(CLIENT, node)) and self._works(Link(node, CLIENT))

    def _works(self, link: Link) -> bool:
        state = self._faults.states[link]
        is_silent = self._engine.now < self._silent_until_s[link]
        return not (state.cut or state.toxics or is_silent) and state.latency_ms / 1000 < ELECTION_S

    def count_hits(self, links: Sequence[Link], effect: LinkState) -> Callable[[Sequence[Link]], Hits]:
        return lambda some: Hits(len(some), "heartbeat")

    def reset(self, links: Collection[Link]) -> int:
        raise NotImplementedError

    def client_routes(self, node: str) -> dict[str, tuple[Address, Address]]:
        return {"client": (Address(node, 1), Address(node, 2))}


class _Disks(Disks):
    def compacts_after(self) -> None:
        return None

    def copy(self, node: str) -> None:
        raise NotImplementedError

    def restore(self, node: str) -> None:
        raise NotImplementedError

    def wipe(self, node: str) -> None:
        """Do nothing, because a node gets the current data when it returns."""
