"""The simulated processes and disks on which faults act."""

import contextlib
import inspect
import itertools
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from bench.backends.simulated.disk import Content
from bench.backends.simulated.node import SimulatedNode
from bench.backends.simulated.process import SimulatedProcess
from bench.backends.simulated.simulator import Simulator
from bench.checkers.traces.clocks import drift_is_bounded
from bench.cluster.backend.protocol import Backend, requesting
from bench.cluster.backend.state import ClusterState
from bench.core.errors import ViolationError
from bench.core.operations import Join, Outcome
from bench.core.timeline import Exited, Killed, Started, Stopped
from faults.kinds.mechanisms import Disks, Processes
from faults.nodes import DOWN, HEALTHY, NodeState
from node.raft import Raft

NODE_PACKAGE = Path(inspect.getfile(Raft)).parents[1]


class SimulatedDisks(Disks):
    def __init__(self, nodes: Mapping[str, SimulatedNode], compacts_after: int) -> None:
        self._nodes = nodes
        self._compacts_after = compacts_after
        self._backups: dict[str, Content] = {}

    def compacts_after(self) -> int:
        return self._compacts_after

    def copy(self, node: str) -> None:
        self._backups[node] = self._nodes[node].disk.backup()
        self.copied |= {node}

    def restore(self, node: str) -> None:
        self._nodes[node].restore_disk(self._backups[node])

    def wipe(self, node: str) -> None:
        self._nodes[node].wipe()


class SimulatedProcesses(Processes):
    """The fault operations on simulated nodes: starts, kills, pauses, clock drift and address changes."""

    backend: Backend
    """The backend, which queries the nodes, sends their joins, and advances time during a shutdown."""

    def __init__(self, simulator: Simulator, state: ClusterState) -> None:
        super().__init__(state.plan.nodes, state.plan.members)
        self._simulator = simulator
        self._nodes = simulator.nodes
        self._state = state
        self._base_rates = {name: node.clock.rate for name, node in self._nodes.items()}
        self._check_drift()
        self._boot_random = self._simulator.engine.random("boots")
        self._booting: dict[str, int] = {}
        """The ID of each booting node's latest boot. Earlier boots are ignored."""
        self._boots = itertools.count()
        self._address_counter = itertools.count(1)

    def is_running(self, node: str) -> bool:
        return node in self._booting or self._nodes[node].running

    def responds(self, node: str) -> bool:
        return self.backend.status(node) is not None

    def set_version(self, node: str, system: str | None = None) -> None:
        self._state.require("upgrades")

    def address(self, node: str) -> str:
        return self._nodes[node].address

    def reap(self) -> list[str]:
        down = [node for node in self._nodes if not self.exists(node)]
        for node in down:
            if self.faults.states[node] == HEALTHY and self._is_recorded_as_running(node):
                self._state.timeline.record(Exited(self._state.now_s, node, printed="it stopped by itself"))
        return down

    def _is_recorded_as_running(self, node: str) -> bool:
        for record in reversed(self._state.timeline):
            if isinstance(record, Started | Stopped) and record.node == node:
                return isinstance(record, Started)
        return False

    @contextlib.contextmanager
    def killed_during_fsync(self, node: str) -> Iterator[Callable[[], bool]]:
        simulated = self._nodes[node]
        pending = ExitStack()
        down = ExitStack()
        killed = False

        def kill_torn() -> None:
            nonlocal killed
            killed = True
            pending.close()
            simulated.kill(torn=True)
            self._state.timeline.record(Killed(self._state.now_s, node, during_fsync=True))
            down.enter_context(self.faults.applied([node], DOWN))

        simulated.disk.transactional = False
        with down, pending:
            pending.enter_context(self.faults.applied([node], NodeState(fsync_callbacks=(kill_torn,))))
            yield lambda: killed

    @contextlib.contextmanager
    def moved(self, node: str, for_s: float) -> Iterator[None]:
        simulated = self._nodes[node]
        previous = self._simulator.addresses[node]
        self._kill(node)
        simulated.move(self._new_address(node))
        self.start(node)
        with self._joining(Join(node), for_s, unreachable=previous):
            yield

    @contextlib.contextmanager
    def joined_at_wrong_address(self, node: str, for_s: float) -> Iterator[Callable[[], bool]]:
        join = Join(node, self._new_address(node))
        with self._joining(join, for_s, unreachable=frozenset((join.address,))):
            yield lambda: any(op.request == join and op.outcome is not Outcome.FAILED for op in self._state.history)

    @contextlib.contextmanager
    def _joining(self, join: Join, for_s: float, unreachable: frozenset[str]) -> Iterator[None]:
        """During the block, keep sending the request `join` to the leader, for up to `for_s` seconds.

        The `unreachable` addresses route to the joining node only after the block ends.
        """
        try:
            with requesting(self.backend, "leader", join, self._state.now_s + for_s):
                yield
        finally:
            self._simulator.addresses[join.node] |= unreachable

    def _new_address(self, node: str) -> str:
        return f"{node}:{7000 + next(self._address_counter)}"

    def _enforce(self, node: str, previous: NodeState, state: NodeState) -> None:
        simulated = self._nodes[node]
        simulated.disk.full = state.disk_full
        simulated.disk.extra_s = state.disk_latency_ms / 1000
        if simulated.process and state.disk_latency_ms < previous.disk_latency_ms:
            simulated.process.shorten_fsync()
        if state.fsync_fails != previous.fsync_fails:
            simulated.disk.fails_next = state.fsync_fails
        if state.fsync_callbacks != previous.fsync_callbacks:
            simulated.at_next_fsync = list(state.fsync_callbacks)
        if state.clock_rate != previous.clock_rate:
            simulated.set_clock_rate(self._base_rates[node] if state.clock_rate is None else state.clock_rate)
            self._check_drift()
        if state.down:
            self._kill(node)
        if state.paused != previous.paused:
            # A resumed node processes its inbox immediately.
            with self.running_nodes():
                if state.paused:
                    simulated.pause()
                else:
                    simulated.resume()
        fsync_has_healed = previous.fsync_fails and not state.fsync_fails
        if state.may_start and (not previous.may_start or fsync_has_healed):
            self.start(node)

    def _check_drift(self) -> None:
        if not drift_is_bounded([node.clock.rate for node in self._nodes.values()]):
            self._simulator.observer.clocks_differ()

    def _kill(self, node: str) -> None:
        if self.exists(node):
            self._booting.pop(node, None)
            self._nodes[node].kill()
            self._state.timeline.record(Killed(self._state.now_s, node))

    def stop_gracefully(self, nodes: Sequence[str]) -> None:
        for node in nodes:
            self._nodes[node].stop()
        what = f"the shutdown of {', '.join(nodes)} has finished"
        self.backend.wait_until(lambda: not any(map(self.exists, nodes)), what)

    def exists(self, node: str) -> bool:
        return node in self._booting or self._nodes[node].process is not None

    def start(self, node: str) -> None:
        if self.exists(node) or not self.faults.states[node].may_start:
            return
        plan = self._state.plan
        bootstrap = node in self.founders and node == plan.members[0]
        start_s = plan.settings.node.start_s
        if not start_s:
            self._start_process(node, bootstrap)
            return
        boot = next(self._boots)
        self._booting[node] = boot
        boot_s = start_s * (1 + self._boot_random.random())
        self._simulator.engine.after(boot_s, self._on_booted, (node, boot, bootstrap))

    def _on_booted(self, booted: tuple[str, int, bool]) -> None:
        node, boot, bootstrap = booted
        if self._booting.get(node) == boot:
            del self._booting[node]
            if self.faults.states[node].may_start:
                self._start_process(node, bootstrap)

    def _start_process(self, node: str, bootstrap: bool) -> None:
        self.starts[node] += 1
        self._state.timeline.record(Started(self._state.now_s, node))
        configuration = self._simulator.initial_configuration(self._state.plan.members) if bootstrap else None
        with self.running_nodes():
            self._nodes[node].start(configuration)

    @contextlib.contextmanager
    def running_nodes(self) -> Iterator[None]:
        """During the block, store invariant violations, and turn an exception in node code into a crash of that node.

        Wrap every call that runs nodes. Exceptions from the bench or a scenario propagate unchanged.
        """
        try:
            yield
        except ViolationError as error:
            error.result = replace(error.result, at_s=self._state.now_s)
            self._state.violation = self._state.violation or error
            raise
        except Exception as error:
            if not self._record_crash(error):
                raise

    def _record_crash(self, error: Exception) -> bool:
        """Record the error as a crash of the node whose code raised it, and kill it. Return False if no node did."""
        where = traceback.extract_tb(error.__traceback__)[-1]
        receivers = [frame.f_locals.get("self") for frame, _ in traceback.walk_tb(error.__traceback__)]
        owners = [receiver for receiver in receivers if isinstance(receiver, SimulatedProcess | SimulatedNode)]
        if NODE_PACKAGE not in Path(where.filename).parents or not owners:
            return False
        node = owners[0].name
        printed = f"{type(error).__name__} in {where.name}, line {where.lineno}: {error}".removesuffix(": ")
        self._state.timeline.record(Exited(self._state.now_s, node, printed=printed))
        self._nodes[node].kill()
        return True
