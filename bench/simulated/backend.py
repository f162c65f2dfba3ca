"""The simulator's `Backend`, and its `Cluster`."""

from __future__ import annotations

import contextlib
import inspect
import itertools
import math
import traceback
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

import msgspec

from bench.checkers.clocks import drift_is_bounded
from bench.cluster import Cluster
from bench.cluster.final_reads import has_converged
from bench.core.backend import Backend, Recorder, Workers
from bench.core.capabilities import NOT_SIMULATED
from bench.core.case import Plan
from bench.core.errors import ViolationError, WaitTimeoutError
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Request
from bench.core.phrases import describe_request
from bench.core.status import NodeStatus
from bench.core.timeline import Exited, Killed, Started, Status, Stopped
from bench.core.verdict import Visibility
from bench.core.workload import OpGenerator, Rate
from bench.simulated.clients import SimulatedWorkers
from bench.simulated.invariants import Invariants
from bench.simulated.network import NEGLIGIBLE_DELAY_MS
from bench.simulated.node import SimulatedNode
from bench.simulated.observer import Observer
from bench.simulated.process import Process
from bench.simulated.settings import world_settings
from bench.simulated.world import VirtualWorld
from bench.systems import BUILT_IN, CANNOT_SIMULATE
from bench.systems.konsul_http import why_no_function
from faults.errors import UserError
from faults.links import CLIENT, Link
from faults.nodes import DOWN, HEALTHY, NodeState
from node.flaws import Parts, load
from node.raft import Entry, Raft

T = TypeVar("T")

POLL_S = 0.02
"""Maximum interval between checks of a condition. It is also checked after every state change."""
NODE_PACKAGE = Path(inspect.getfile(Raft)).parents[1]


def observer_for(visibility: Visibility) -> Observer:
    return Invariants() if visibility is Visibility.WHITE_BOX else Observer()


class SimulatedBackend(Backend):
    """A cluster in virtual time, which advances only while the caller waits."""

    def __init__(
        self,
        plan: Plan,
        recorder: Recorder | None = None,
        *,
        observer: Observer | None = None,
        parts: Parts | None = None,
    ) -> None:
        """Create the cluster. `parts` overrides the node components that the plan's flaw selects.

        Raises LookupError for an unknown flaw, and UserError for a third-party system.
        """
        if plan.system != BUILT_IN:
            raise UserError(CANNOT_SIMULATE.format(plan.system))
        super().__init__(plan, recorder)
        self.world = VirtualWorld(
            plan.seed,
            plan.nodes,
            settings=world_settings(plan.settings, parts or load(plan.flaw)),
            history=self.history,
            observer=observer,
        )
        self.link_faults = self.world.network.faults
        self._base_rates = {name: node.clock.rate for name, node in self.world.nodes.items()}
        self._check_drift()
        self._boot_random = self.world.engine.random("boots")
        self._booting: dict[str, int] = {}
        """The ID of each booting node's latest boot. Earlier boots are ignored."""
        self._boots = itertools.count()
        self._address_counter = itertools.count(1)
        self._last_reported: dict[str, Status] = {}
        self.crash_indexes: tuple[int, ...] = ()
        """The log index that a node was handling when it last raised an exception, if known."""

    # Inspection

    @property
    def now_s(self) -> float:
        return self.world.engine.now

    def why_unsupported(self, need: str) -> str | None:
        return NOT_SIMULATED.get(need) or why_no_function(need)

    def is_running(self, node: str) -> bool:
        return node in self._booting or self._node(node).running

    def status(self, node: str) -> NodeStatus | None:
        simulated = self._node(node)
        return _status_of(simulated, self.world.engine.now) if simulated.running else None

    def poll_statuses(self, *, at_once: bool = False) -> None:
        """Record each status that leads or has changed, unless the invariants check each one as it is published."""
        is_needed = at_once or not isinstance(self.world.observer, Invariants)
        for status in filter(None, map(self._poll_status, self.nodes if is_needed else ())):
            last = self._last_reported.get(status.node)
            is_same = last and msgspec.structs.replace(last, at_s=status.at_s, since_s=status.since_s) == status
            if status.role == "Leader" or not is_same:
                self._last_reported[status.node] = status
                self.record(status)

    def _poll_status(self, node: str) -> Status | None:
        """Read the fields directly: this is called often, and `status` takes five times as long."""
        simulated, now_s = self._node(node), self.now_s
        if not simulated.running:
            return None
        assert simulated.process is not None
        status = simulated.process.status
        role, members, digest = status.state_at(simulated.clock.at(now_s)), status.configuration, status.digest.hex()
        return Status(
            now_s, node, now_s, role, status.term, status.applied_index, digest, members.voters, members.learners
        )

    def address(self, node: str) -> str:
        return self._node(node).address

    def evidence(self) -> Evidence:
        traces = {name: tuple(node.records) for name, node in self.world.nodes.items()}
        return Evidence(tuple(self.history), traces, tuple(self.timeline), self.plan.settings)

    def black_box_evidence(self) -> Evidence:
        """Return the evidence with only the start and stop records of the traces."""
        lifecycles = {
            name: tuple(record for record in node.records if record["event"] in ("start", "stop"))
            for name, node in self.world.nodes.items()
        }
        return Evidence(tuple(self.history), lifecycles, tuple(self.timeline), self.plan.settings)

    def reap(self) -> list[str]:
        down = [node for node in self.nodes if not self.has_process(node)]
        for node in (node for node in down if self.node_faults.states[node] == HEALTHY):
            own = (it for it in reversed(self.timeline) if isinstance(it, Started | Stopped) and it.node == node)
            if isinstance(next(own, None), Started):
                self.record(Exited(self.now_s, node, printed="it stopped by itself"))
        return down

    def check_final_state(self) -> None:
        settled_s = self.world.network.settled_s()
        if settled_s > self.now_s + NEGLIGIBLE_DELAY_MS / 1000:
            # Delayed messages still block some links, so a converged node may yet lose contact with its leader.
            self.pass_time(settled_s)
            self.wait_until(lambda: has_converged(self), "the nodes converge once the delayed messages have arrived")
        with self._catch_violations():
            self.world.drain_requests()

    # Clients

    def call(self, client: int, node: str, request: Request) -> Operation:
        completed: list[Operation] = []
        self.world.call(client, node, request, completed.append)
        # This wait always succeeds, because a client timeout also completes the operation.
        return self.wait_until(
            lambda: completed[0] if completed else None, f"a response to {describe_request(request)}", math.inf
        )

    def _create_workers(self, clients: Sequence[tuple[int, OpGenerator]], nodes: Sequence[str], rate: Rate) -> Workers:
        return SimulatedWorkers(self.world, clients, nodes, rate=rate, resolve=self.resolve)

    # Time

    def pass_time(self, until_s: float) -> None:
        while True:  # A node's crash interrupts the engine.
            with self._catch_violations():
                return self.world.engine.run(until_s)

    def wait_until(self, condition: Callable[[], T | None], what: str, timeout_s: float = 20.0) -> T:
        world, engine = self.world, self.world.engine
        timeout_s *= self.plan.settings.patience
        deadline_s = engine.now + timeout_s
        while True:
            world.changed = False
            result = condition()
            if result:
                return result
            if engine.now >= deadline_s:
                seen = "".join(
                    f"\n  {node}: {status or self._describe_unresponsive(node)}"
                    for node, status in self.statuses().items()
                )
                raise WaitTimeoutError(f"timed out after {timeout_s:g} s waiting until: {what}. Last status:{seen}")
            next_poll_s = min(deadline_s, engine.now + POLL_S)
            with self._catch_violations():
                while not world.changed and engine.step(next_poll_s):
                    pass

    def _describe_unresponsive(self, node: str) -> str:
        paused = self.node_faults.states[node].paused
        return f"{'paused' if paused else 'running' if self.has_process(node) else 'down'}, no response"

    # Faults

    def traffic(self, links: Collection[Link]) -> Mapping[Link, int]:
        return {link: self.world.network.links[link].attempted for link in links if link.source != CLIENT}

    @contextlib.contextmanager
    def killed_during_fsync(self, node: str) -> Iterator[Callable[[], bool]]:
        simulated = self._node(node)
        pending, crashed, killed = ExitStack(), ExitStack(), False

        def crash_torn() -> None:
            nonlocal killed
            killed = True
            pending.close()
            simulated.crash(torn=True)
            self.record(Killed(self.now_s, node, during_fsync=True))
            crashed.enter_context(self.node_faults.applied([node], DOWN))

        simulated.disk.transactional = False
        with crashed, pending:
            pending.enter_context(self.node_faults.applied([node], NodeState(fsync_callbacks=(crash_torn,))))
            yield lambda: killed

    @contextlib.contextmanager
    def moved(self, node: str) -> Iterator[None]:
        simulated = self._node(node)
        previous = self.world.addresses[node]
        self._crash(node)
        simulated.move(self._new_address(node))
        self.start(node)
        with self._unreachable(node, previous):
            yield

    @contextlib.contextmanager
    def wrong_address(self, node: str) -> Iterator[str]:
        address = self._new_address(node)
        with self._unreachable(node, frozenset((address,))):
            yield address

    @contextlib.contextmanager
    def _unreachable(self, node: str, addresses: frozenset[str]) -> Iterator[None]:
        """Leave the addresses unreachable during the block, then route them to the node."""
        try:
            yield
        finally:
            self._node(node).add_addresses(addresses)

    def _new_address(self, node: str) -> str:
        return f"{node}:{7000 + next(self._address_counter)}"

    def _enforce(self, node: str, previous: NodeState, state: NodeState) -> None:
        simulated = self._node(node)
        simulated.disk.full, simulated.disk.extra_s = state.disk_full, state.disk_latency_ms / 1000
        if state.fsync_fails != previous.fsync_fails:
            simulated.disk.fails_next = state.fsync_fails
        if state.fsync_callbacks != previous.fsync_callbacks:
            simulated.at_next_fsync = state.at_next_fsync
        if state.clock_rate != previous.clock_rate:
            self._set_clock_rate(node, self._base_rates[node] if state.clock_rate is None else state.clock_rate)
        if state.down:
            self._crash(node)
        if state.paused != previous.paused:
            # A resumed node processes its inbox immediately.
            with self._catch_violations():
                (simulated.pause if state.paused else simulated.resume)()
        if state.may_start and (not previous.may_start or previous.fsync_fails > state.fsync_fails):
            self.start(node)

    def _set_clock_rate(self, node: str, rate: float) -> None:
        self._node(node).set_clock_rate(rate)
        self._check_drift()

    def _check_drift(self) -> None:
        """Notify the observer if the clocks drift more than leases tolerate."""
        if not drift_is_bounded([node.clock.rate for node in self.world.nodes.values()]):
            self.world.observer.clocks_differ()

    def _crash(self, node: str) -> None:
        if self.has_process(node):
            self._booting.pop(node, None)
            self._node(node).crash()
            self.record(Killed(self.now_s, node))

    def stop_gracefully(self, node: str) -> None:
        simulated = self._node(node)
        simulated.stop()
        self.wait_until(lambda: simulated.process is None, f"{node} has handed over and stopped")

    def _wipe(self, node: str) -> None:
        self._node(node).wipe()

    def _copy_disk(self, node: str) -> None:
        self._node(node).copy_disk()

    def _restore_disk(self, node: str) -> None:
        self._node(node).restore_disk()

    # Starting

    def has_process(self, node: str) -> bool:
        return node in self._booting or self._node(node).process is not None

    def _start(self, node: str, *, bootstrap: bool) -> None:
        start_s = self.plan.settings.start_s
        if not start_s:
            self._start_process(node, bootstrap)
            return
        self._booting[node] = boot = next(self._boots)
        self.world.engine.after(start_s * (1 + self._boot_random.random()), self._on_booted, (node, boot, bootstrap))

    def _on_booted(self, booted: tuple[str, int, bool]) -> None:
        node, boot, bootstrap = booted
        if self._booting.get(node) == boot:
            del self._booting[node]
            if self.node_faults.states[node].may_start:
                self._start_process(node, bootstrap)

    def _start_process(self, node: str, bootstrap: bool) -> None:
        self.record(Started(self.now_s, node))
        with self._catch_violations():
            self._node(node).start(
                self.world.initial_configuration(self.plan.members)
                if bootstrap and node == self.plan.members[0]
                else None
            )

    def _node(self, name: str) -> SimulatedNode:
        return self.world.nodes[name]

    @contextlib.contextmanager
    def _catch_violations(self) -> Iterator[None]:
        """Record violations, and turn an exception in node code into a crash. Wrap every call that runs nodes.

        Exceptions from the bench or a scenario propagate unchanged.
        """
        try:
            yield
        except ViolationError as error:
            error.finding = replace(error.finding, at_s=self.now_s)
            self.violation = self.violation or error
            raise
        except Exception as error:
            if not self._crash_at(error):
                raise

    def _crash_at(self, error: Exception) -> bool:
        """Stop the node whose code raised the error. Return False if it came from elsewhere."""
        where = traceback.extract_tb(error.__traceback__)[-1]
        scopes = [frame.f_locals for frame, _ in traceback.walk_tb(error.__traceback__)]
        owners = [it for scope in scopes if isinstance(it := scope.get("self"), Process | SimulatedNode)]
        if NODE_PACKAGE not in Path(where.filename).parents or not owners:
            return False
        entry = scopes[-1].get("entry")
        index = entry.index if isinstance(entry, Entry) else scopes[-1].get("index")
        self.crash_indexes = (index,) if isinstance(index, int) else ()
        node = owners[0].raft.id if isinstance(owners[0], Process) else owners[0].name
        printed = f"{type(error).__name__} in {where.name}, line {where.lineno}: {error}".removesuffix(": ")
        self.record(Exited(self.now_s, node, printed=printed))
        self._node(node).crash()
        return True


class SimulatedCluster(Cluster):
    """A `Cluster` on a `SimulatedBackend`, whose arguments it takes."""

    backend: SimulatedBackend

    def __init__(self, plan: Plan, recorder: Recorder | None = None, **options: Any) -> None:
        super().__init__(SimulatedBackend(plan, recorder, **options))


def _status_of(node: SimulatedNode, now_s: float) -> NodeStatus:
    """Return the status that the node would report over HTTP."""
    assert node.process is not None
    status, now = node.process.status, node.clock.at(now_s)
    return NodeStatus(
        name=node.name,
        role=status.state_at(now),
        term=status.term,
        leader=status.leader_at(now),
        last_index=status.last_index,
        commit_index=status.commit_index,
        applied_index=status.applied_index,
        log_digest=status.digest.hex(),
        addresses={server.id: server.address for server in status.configuration.servers},
        learners=status.configuration.learners,
        snapshot_index=status.snapshot_index,
    )
