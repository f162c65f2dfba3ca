"""The processes of a live cluster: starts, stops, and the reaction to nodes that exit by themselves."""

import contextlib
import contextvars
import threading
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from typing import Literal, TypeVar

from bench.backends.live.application import LiveApplication, resolve_launch
from bench.backends.live.debuggers import Debuggers
from bench.backends.live.joins import JoinManager
from bench.backends.live.links import LiveLinks
from bench.backends.live.log import last_lines
from bench.backends.live.node import LiveNode
from bench.backends.live.state import LiveState
from bench.backends.live.triggers import Triggers
from bench.backends.live.versions import fetch_version
from bench.checkers.crashes import is_crash
from bench.cluster.backend.injector import Injector
from bench.cluster.backend.protocol import Watch
from bench.core.analysis.other_clients import was_asked_to_stop
from bench.core.errors import NodeCrashedError
from bench.core.steps import Inject, command_of_signal
from bench.core.timeline import Exited, Signalled, StartSuppressed, VersionSet
from bench.systems.protocol import NodePlan, RunningNode
from faults.disk import sparse_files
from faults.kinds import Kill, Pause, Shutdown
from faults.kinds.base import Trigger
from faults.kinds.mechanisms import Launch, Processes
from faults.nodes import DOWN, NodeState
from faults.processes.debuggers import debugger_of
from faults.processes.managed import ManagedProcess, pause_all, pause_all_but_helpers

T = TypeVar("T")
OnCrash = Literal["raise", "restart", "ignore"]

MAX_RESTARTS = 2
"""A node that keeps exiting stays down after this many restarts, until a fault or the recovery phase starts it."""


class LiveProcesses(Processes):
    """The starts, stops and crash handling of a live cluster's nodes and applications.

    A node is restarted after an expected exit. A crash raises NodeCrashedError in the current wait, except that a
    `supervised` block restarts the node, and an `unsupervised` block leaves it down.
    """

    injector: Injector
    """The cluster's fault injector, which records the user's signals as faults."""

    def __init__(
        self,
        state: LiveState,
        nodes: Mapping[str, LiveNode],
        applications: dict[str, LiveApplication],
        links: LiveLinks,
        joins: JoinManager,
    ) -> None:
        super().__init__(state.plan.nodes, state.plan.members)
        self._nodes = nodes
        self._applications = applications
        self._timeline = state.timeline
        self._links = links
        self._joins = joins
        self._state = state
        self.triggers = Triggers(nodes, self.faults, state.timeline)
        self.debuggers = Debuggers(self._running_programs, state.timeline.clock)
        self._on_crash: OnCrash = "raise"
        self._pending_crashes: list[Exited] = []
        self._restarts = Counter[str]()
        self._announced: dict[str, RunningNode] = {}
        self._unannounced: list[Signalled] = []

    def opened(self, before_start: Callable[[str], None]) -> contextlib.AbstractContextManager[object]:
        """Store the callback, and return a context manager that kills all nodes and applications at its end.

        `before_start` runs before each node starts.
        """
        self._before_start = before_start
        return contextlib.closing(self)

    def __getitem__(self, node: str) -> LiveNode:
        return self._nodes[node]

    @property
    def plans(self) -> dict[str, NodePlan]:
        return {name: node.plan for name, node in self._nodes.items()}

    def exists(self, node: str) -> bool:
        return self.program(node).pid is not None

    def is_running(self, node: str) -> bool:
        return self.program(node).is_running

    def has_debugger(self, node: str) -> bool:
        return any(map(debugger_of, self.program(node).pids()))

    def program(self, name: str) -> LiveNode | LiveApplication:
        return self._applications.get(name) or self._nodes[name]

    def responds(self, node: str) -> bool:
        if node in self._applications:
            return True  # Only the test can tell when an application is ready.
        is_ready = self[node].is_ready()
        if is_ready:
            self._links.proxies.open_links_to(node)
            self[node].maintain()
        return is_ready or node in self._joins.waiting

    def address(self, node: str) -> str:
        return str(self[node].plan.peer)

    def _cannot_restart(self, node: str) -> bool:
        return self.starts[node] > 0 and not self.exists(node) and not self._state.supports("restart")

    def _incarnations(self, nodes: Iterable[str]) -> list[RunningNode]:
        incarnations = [self.program(node).incarnation for node in nodes]
        return [incarnation for incarnation in incarnations if incarnation is not None]

    def _running_programs(self) -> Iterator[tuple[str, ManagedProcess]]:
        for program in (*self._nodes.values(), *self.applications.values()):
            if incarnation := program.incarnation:
                yield program.name, incarnation.process

    # Starting and stopping

    def start(self, node: str) -> None:
        if node in self._applications:
            self._start_application(self._applications[node])
            return
        if self._cannot_restart(node):
            self._timeline.record(StartSuppressed(self._state.now_s, node, "the system cannot restart a node"))
            return
        self._before_start(node)
        if node in self._joins.waiting:
            return
        with self.faults.lock:
            if self.exists(node) or not self.faults.states[node].may_start:
                return
            self._state.lifecycle.require_open()
            self._kill_or_reap(node)
            self.starts[node] += 1
            self._restarts[node] = 0
            self[node].plan = replace(self[node].plan, datagram_filters=self._links.datagram_filters(node))
            self[node].start(self.plans, bootstrap=node in self.founders)
            if interceptor := self[node].interceptor:
                self._links.follow_connections(interceptor)
            self[node].note_version()

    def stop_gracefully(self, nodes: Sequence[str]) -> None:
        first, *others = map(self.program, nodes)

        def stop_all() -> None:
            with ThreadPoolExecutor(len(nodes), "shutdown") as threads:
                stops = [threads.submit(contextvars.copy_context().run, program.stop_gracefully) for program in others]
                first.stop_gracefully()  # In this thread, where a time limit can interrupt it.
            for stop in stops:
                stop.result()

        with self.faults.lock:
            for name in nodes:
                if name in self._applications:
                    self._applications[name].reap()
                else:
                    self[name].observe_version()
            if not self.triggers.may_fire or not self._nodes.keys() >= {*nodes}:
                self._run_stop(stop_all)
                return
            for name in nodes:
                self[name].has_stopped.clear()
        # A trigger's fault needs the lock, and must begin while the node stops.
        try:
            self._run_stop(stop_all)
        finally:
            for name in nodes:
                self[name].has_stopped.set()

    def _kill_or_reap(self, name: str) -> Exited | None:
        program = self.program(name)
        return self._run_stop(program.kill_or_reap) if program.incarnation else None

    def _run_stop(self, stop: Callable[[], T]) -> T:
        """Call `stop` to end processes, after checking their sockets for traffic that avoided the proxies."""
        if not (self._state.lifecycle.is_open and self._links.scans_rarely):
            self._links.scan_bypasses()
        self._links.proxies.count_bytes()
        result = stop()
        self._links.proxies.sync_with_nodes()
        return result

    def close(self) -> None:
        """Kill all nodes and applications for good, and make the nodes' data files sparse to save disk space."""
        with self.faults.lock:
            try:
                for name in self._applications:
                    self.finish_application(name)
                if self._incarnations(self._nodes):
                    self._run_stop(self._kill_nodes)
            finally:
                # An adapter that raises or hangs must not leave the other nodes running.
                for incarnation in self._incarnations([*self._applications, *self._nodes]):
                    incarnation.process.kill()
        for node in self._nodes.values():
            node.synced.close()
            sparse_files.punch_holes(node.plan.data)

    def _kill_nodes(self) -> None:
        for node in self._nodes.values():
            node.begin_kill()
        for node in self._nodes.values():
            node.kill_or_reap()

    # Applications

    @property
    def applications(self) -> Mapping[str, LiveApplication]:
        return self._applications.copy()

    def add_application(self, name: str, launch: Launch) -> None:
        self._state.lifecycle.require_open()
        launch = resolve_launch(name, launch, self.plans)
        self._links.add_application(name, self.plans)
        new_interceptor = partial(self._links.new_interceptor, name)
        application = LiveApplication(name, launch, self._state, self.faults, new_interceptor)
        with self.faults.lock:
            self.faults.extend([name])
            self._applications[name] = application

    def _start_application(self, application: LiveApplication) -> None:
        with self.faults.lock:
            application.reap()
            if application.incarnation or application.is_finished or not application.faults.may_start:
                return
            self._state.lifecycle.require_open()
            self.starts[application.name] += 1
            application.start()

    def finish_application(self, name: str) -> None:
        if self._state.lifecycle.is_open:
            self.debuggers.wait()
        with self.faults.lock:
            self._applications[name].is_finished = True
            self._kill_or_reap(name)

    # Faults

    def _enforce(self, node: str, previous: NodeState, state: NodeState) -> None:
        if node in self._nodes:
            self[node].enforce_on_disk(previous, state)
        if state.down:
            self._kill_or_reap(node)
        self.program(node).enforce_on_process(previous, state)
        if previous.paused and (self.exists(node) or self._was_stopped_by_user(node)):
            return  # A start would undo a kill that `adopt_signals` has not yet turned into a fault.
        if not previous.may_start or (previous.may_stop_node and not state.may_stop_node):
            self.start(node)

    def _was_stopped_by_user(self, node: str) -> bool:
        return node in self._nodes and self[node].has_exited and self[node].signal_from_outside() is not None

    @contextlib.contextmanager
    def killed_during_fsync(self, node: str) -> Iterator[Callable[[], bool]]:
        def kill(name: str) -> None:
            killed.set()
            down.enter_context(self.faults.applied([name], DOWN))

        trigger = Trigger("sync")
        killed = threading.Event()
        watch = Watch(trigger, lambda name, event: name == node and trigger.matches(event), kill)
        with contextlib.ExitStack() as down, self.triggers.armed(watch):
            yield killed.is_set

    def halt(self, nodes: Collection[str], *, spare_helpers: bool = False) -> None:
        programs = [incarnation.process for incarnation in self._incarnations(nodes)]
        if spare_helpers:
            pause_all_but_helpers(programs)
        else:
            pause_all(programs)

    def set_version(self, node: str, system: str | None = None) -> None:
        version = fetch_version(self._state.spec, system)
        self[node].plan = replace(self[node].plan, version=version)
        self._timeline.record(VersionSet(self._state.now_s, node, version.name))

    # External signals

    def adopt_signals(self) -> None:
        """Record signals that the user sent to nodes (as with `kill -STOP`) as faults.

        Call this periodically. It does nothing while another thread holds `faults.lock`.
        """
        if not self.faults.lock.acquire(blocking=False):
            return
        try:
            for node in self._nodes:
                self._adopt_signal(node)
        finally:
            self.faults.lock.release()

    def settle(self, nodes: Iterable[str]) -> None:
        for node in filter(self._nodes.__contains__, nodes):
            incarnation = self[node].incarnation
            if incarnation and self[node].state == "running":
                incarnation.process.wait_while_exiting()
            with self.faults.lock:
                self._adopt_signal(node)

    def _adopt_signal(self, node: str) -> None:
        """If the user has signalled the node, as with `kill -STOP`, begin or end the matching fault.

        While crashed nodes are restarted automatically (`supervised`), a new fault is healed at once.
        """
        lifecycle = self._state.lifecycle
        signalled = self[node].signal_from_outside() if lifecycle.is_open and lifecycle.has_been_ready else None
        if signalled is None:
            return
        match command_of_signal(node, signalled.signal):
            case Inject(Kill() | Shutdown() | Pause() as adopted):
                if isinstance(adopted, Pause):  # Otherwise, the node records the signal with its exit.
                    self._timeline.record(signalled)
                self.injector.adopt(adopted, signalled.at_s)
                # Rounds and recovery phases expect that only their own faults are active.
                if self._on_crash == "restart":
                    self.injector.heal([node], lambda fault: isinstance(fault, type(adopted)))
            case _:
                if not any(isinstance(injection.fault, Pause) for injection in self.injector.active(node)):
                    return  # The recovery phase has paused it, and ends that by itself.
                self._timeline.record(signalled)
                self.injector.heal([node], lambda fault: isinstance(fault, Pause))
        self._unannounced.append(signalled)

    # Exits

    def supervised(self) -> contextlib.AbstractContextManager[None]:
        return self._with_crash_policy("restart")

    def unsupervised(self) -> contextlib.AbstractContextManager[None]:
        """During the block, leave crashed nodes down without raising NodeCrashedError, as in an interactive run."""
        return self._with_crash_policy("ignore")

    @contextlib.contextmanager
    def _with_crash_policy(self, on_crash: OnCrash) -> Iterator[None]:
        previous = self._on_crash
        self._on_crash = on_crash
        self._pending_crashes = []
        try:
            yield
        finally:
            self._on_crash = previous

    def poll(self, condition: Callable[[], T | None], what: str) -> T | None:
        """Return `condition()`, for one poll of a wait. If it is falsy and a node crashed, raise NodeCrashedError."""
        # Look first, so that the condition sees these exits: it may wait for one, or raise DidNotStartError.
        exited = self._exited()
        result = condition()
        if result or self._on_crash == "ignore":
            return result
        if not self._state.lifecycle.has_been_ready:
            for node in exited:
                self.responds(node)  # Raises DidNotStartError.
        self._reap(exited)
        crashes, self._pending_crashes = self._pending_crashes, []
        if crashes:
            crash = crashes[0]
            raise NodeCrashedError(
                f"{crash.node} {crash.phrase} while waiting until: {what}; last output: {last_lines(crash.printed)}"
            )
        return result

    def _exited(self) -> list[str]:
        """Return the nodes whose exit is not recorded yet, except those that restart when a fault ends."""
        exited = (node for node in self._nodes.values() if node.has_exited_by_itself)
        return [node.name for node in exited if node.faults.may_start and not node.faults.may_stop_node]

    def reap(self) -> list[str]:
        self._reap(self._exited())
        return [name for name, node in self._nodes.items() if node.incarnation is None]

    def _reap(self, nodes: Iterable[str]) -> None:
        """Record these nodes' exits. Restart a member if its exit was expected, or if crashes cause restarts too."""
        for node in nodes:
            with self.faults.lock:
                self._adopt_signal(node)
                exited = self._kill_or_reap(node) if self[node].has_exited else None
                if exited is None:
                    continue
                membership = self._state.membership()
                if node not in membership.members or membership.was_asked_to_leave(node, exited.at_s):
                    continue  # The recovery phase starts it if it turns out to be a member.
                evidence = self._state.evidence()
                if self._on_crash != "restart" and was_asked_to_stop(exited, evidence):
                    continue  # It stays down, as after `shutdown`. The checks decide whether it has crashed.
                if self._on_crash != "restart" and is_crash(exited, evidence):
                    self._pending_crashes.append(exited)
                elif self._restarts[node] < MAX_RESTARTS:
                    restarts = self._restarts[node]  # `start` resets the count.
                    self.start(node)
                    self._restarts[node] = restarts + 1

    def announcements(self) -> Iterator[str]:
        """Yield a message for each signal from the user and each node that has exited by itself since the last call."""
        # The bench holds the lock from its own kill until it has reaped the node. A debugger can prolong a shutdown.
        if not self.faults.lock.acquire(blocking=False):
            return
        try:
            for name in [name for name, node in self._nodes.items() if node.has_exited]:
                self._adopt_signal(name)
            signals, self._unannounced = self._unannounced, []
            exited = {name: node.incarnation for name, node in self._nodes.items() if node.has_exited_by_itself}
        finally:
            self.faults.lock.release()
        yield from (f"{signalled.node} {signalled.phrase}" for signalled in signals)
        for name, incarnation in exited.items():
            if incarnation is not None and self._announced.get(name) is not incarnation:
                self._announced[name] = incarnation
                status = incarnation.process.exit_code
                printed = self._nodes[name].hide(incarnation.printed())
                yield f"{name} exited with status {status}; last output: {last_lines(printed)}"
