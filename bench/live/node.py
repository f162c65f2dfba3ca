"""One live node through all its incarnations: its process, its disk, and the faults that act on them."""

from __future__ import annotations

import signal
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

import psutil

from bench.core.errors import DidNotStartError
from bench.core.timeline import Exited, Killed, Phase, PortTaken, ShutDown, Started, VersionRan
from bench.live import rlimits
from bench.live.disks import Disk, apply_disk_faults
from bench.live.log import last_lines, log_warning
from bench.live.ports import listening_program
from bench.live.versions import Footprint
from bench.systems.protocol import NodePlan, RunningNode
from faults.disk.power_loss import SyncTracker
from faults.links import Address
from faults.network.sockets import Endpoint
from faults.nodes import HEALTHY, NodeState
from faults.processes import wall_clock
from faults.processes.managed import STOP_DEADLINE_S, is_alive
from faults.syscalls.breakpoints import FileWatcher
from faults.unpatched import time

if TYPE_CHECKING:
    from bench.live.backend import LiveBackend

MESSAGE_COUNT_ATTEMPTS = 5
CLOCK_ATTEMPTS, CLOCK_RETRY_S = 5, 0.02
DAEMON_HINT = ": it exited with status 0, as a daemon does; run it in the foreground"


class LiveNode:
    """A node of a `LiveBackend`. Methods that start or stop it need the lock of the backend's `node_faults`."""

    def __init__(self, plan: NodePlan, backend: LiveBackend) -> None:
        self.name = plan.name
        synced = SyncTracker(plan.data, backend.plan.settings.disk or backend.system.disk)
        self.watcher = FileWatcher(plan.data)
        self.plan = replace(plan, synced=synced, watcher=self.watcher)
        self.disk = Disk(synced, backend.recording.folder)
        self.incarnation: RunningNode | None = None
        """The latest process, until it is reaped."""
        self.phase: Phase = "member"
        """The node's situation as its latest process ended."""
        self.restarts = 0
        """The number of restarts in a row after exits."""
        self._backend = backend
        self._footprint: Footprint | None = None
        self._old_footprint: Footprint | None = None
        """That of the previous version, until the node is ready with the present one."""
        self._exited_s: float | None = None

    # State

    @property
    def faults(self) -> NodeState:
        return self._backend.node_faults.states[self.name]

    @property
    def pid(self) -> int | None:
        incarnation = self.incarnation
        return incarnation.process.pid if incarnation is not None and incarnation.process.alive else None

    def pids(self) -> list[int]:
        """Return all processes of the node."""
        return incarnation.process.pids() if (incarnation := self.incarnation) else []

    @property
    def destinations(self) -> set[Endpoint]:
        """The destinations that the latest process has used since the last scan for bypasses."""
        interceptor = incarnation.process.interceptor if (incarnation := self.incarnation) else None
        return interceptor.destinations if interceptor else set()

    @property
    def state(self) -> str:
        """One of ``running``, ``paused`` and ``down``."""
        incarnation = self.incarnation
        if incarnation is None or not incarnation.process.alive:
            return "down"
        return "paused" if incarnation.process.paused else "running"

    @property
    def has_exited(self) -> bool:
        """Whether the process has ended but is not reaped yet."""
        return (incarnation := self.incarnation) is not None and not incarnation.process.alive

    def watch(self) -> None:
        """Note the time of an exit, and move the clocks of new processes. Call this periodically."""
        if self.has_exited and self._exited_s is None and self._backend.node_faults.lock.acquire(blocking=False):
            try:
                if self.has_exited:  # It may just have been restarted.
                    self._note_exit()
            finally:
                self._backend.node_faults.lock.release()
        if self.faults.clock_offset_s:
            with self._backend.node_faults.lock:
                self._set_clock()

    def is_ready(self) -> bool:
        """Return whether the node responds. Raises DidNotStartError if it has exited."""
        if (incarnation := self.incarnation) and not incarnation.process.alive:
            if incarnation.process.exit_code != 0 and self.phase != "port taken":
                self._check_ports()  # A node can take seconds to listen, and another program may have been faster.
            why = DAEMON_HINT if incarnation.process.exit_code == 0 else ""
            raise DidNotStartError(f"{self.name} did not start{why}; last output: {last_lines(incarnation.printed())}")
        is_ready = self.state == "running" and self._backend.system.is_ready(self.plan)
        if is_ready and self._old_footprint:
            self.observe_version()
        return is_ready

    def observe_version(self) -> None:
        """Note the files that the node uses. Once it is ready after an upgrade, record what has changed."""
        backend = self._backend
        with backend.node_faults.lock:
            if (new := self._footprint) is None or self.pid is None:
                return
            old = self._old_footprint if self._old_footprint and backend.system.is_ready(self.plan) else None
            new.observe(self.pids())
            if old:
                self._old_footprint = None
                backend.record(VersionRan(backend.now_s, self.name, new.version, new.changes_since(old)))

    def describe_unresponsive(self) -> str:
        """Say why the node may not respond. A running node also dumps its stacks into its folder."""
        if (incarnation := self.incarnation) is None or self.state != "running":
            return f"{self.state}, no response"
        incarnation.dump_stacks()
        why, printed = self._backend.system.why_not_ready(self.plan), incarnation.printed()
        return f"running, no response{why and f': {why}'}{printed and f'; last output: {last_lines(printed)}'}"

    def messages_sent(self) -> Mapping[Address, int] | None:
        """Return the node's message counts, or None if it is unresponsive. Retries in case the machine is busy."""
        for _ in range(MESSAGE_COUNT_ATTEMPTS):
            if self.state == "running" and (counts := self._backend.system.messages_sent(self.plan)) is not None:
                return counts
        return None

    # Starting and stopping

    def start(self, *, bootstrap: bool) -> None:
        backend = self._backend
        self.kill_or_reap()
        self.phase, self._exited_s, self.restarts = "member", None, 0
        self._check_ports()
        role, has_clients = backend.roles.get(self.name, ""), self.name not in backend.without_clients
        backend.record(Started(backend.now_s, self.name, role, has_clients))
        filters = backend.datagrams.filters_of(self.name, backend.node_plans.values())
        self.plan = replace(self.plan, datagram_filters=filters)
        self.incarnation = backend.system.start(
            self.plan, backend.plan, peers=backend.node_plans, bootstrap=bootstrap, stream=backend.log
        )
        if interceptor := self.incarnation.process.interceptor:
            interceptor.hits = self.disk.hits
            interceptor.before_connect = backend.network.open_if_listening
            apply_disk_faults(interceptor, HEALTHY, self.faults)
        launch, last = backend.system.launch(self.plan), self._footprint
        if launch and (last is None or last.version != launch.version):
            self._footprint, self._old_footprint = Footprint(launch, self.plan.folder), self._old_footprint or last

    def _check_ports(self) -> None:
        """Record any program that took one of the node's ports while the node was down."""
        for address in self.plan.ports.values():
            if (program := listening_program(address)) is not None:
                self._backend.record(PortTaken(self._backend.now_s, self.name, str(address), program))
                self.phase = "port taken"

    def stop_gracefully(self) -> None:
        backend, incarnation = self._backend, self.incarnation
        assert incarnation is not None
        self._before_exit()
        since_s, grace_s = backend.now_s, STOP_DEADLINE_S * backend.plan.settings.patience
        forced = incarnation.process.stop(grace_s, lambda: backend.system.stop(self.plan))
        self._after_exit(incarnation)
        code, printed = incarnation.process.exit_code, last_lines(incarnation.printed())
        backend.record(ShutDown(self._note_exit(), self.name, code, printed, self.phase, forced, since_s))

    def kill_or_reap(self) -> Exited | None:
        """Kill the node. If it has exited by itself, record and return that instead."""
        backend, incarnation = self._backend, self.incarnation
        if incarnation is None:
            return None
        self._before_exit()
        has_exited = self.has_exited
        incarnation.process.kill()
        self._after_exit(incarnation)
        if (code := incarnation.process.exit_code) == -signal.SIGKILL and not has_exited:
            backend.record(Killed(backend.now_s, self.name))
            return None
        backend.record(
            exited := Exited(self._note_exit(), self.name, code, last_lines(incarnation.printed()), self.phase)
        )
        log_warning(backend.log, f"{self.name} {exited.phrase}; last output: {exited.printed}")
        return exited

    def _note_exit(self) -> float:
        """Set the `phase` when the exit is first seen, and return that time."""
        backend = self._backend
        if self._exited_s is None:
            self._exited_s = backend.now_s
            if self.phase == "member" and (backend.is_removed(self.name) or not backend.has_been_ready):
                self.phase = "removed" if backend.has_been_ready else "first start"
        return self._exited_s

    def _before_exit(self) -> None:
        """Count the node's traffic and scan for bypasses, while its connections are open."""
        self.observe_version()
        self._backend.message_counts.end_incarnation(self.name)
        self._backend.scan_bypasses()

    def _after_exit(self, incarnation: RunningNode) -> None:
        incarnation.drain_log()
        self._backend.network.sync_with_nodes()
        self.incarnation = None

    # Faults

    def enforce(self, previous: NodeState, state: NodeState) -> None:
        """Apply a change in the node's active faults."""
        backend, incarnation = self._backend, self.incarnation
        may_exit_ended = previous.may_stop_node and not state.may_stop_node
        if incarnation is not None:
            apply_disk_faults(incarnation.process.interceptor, previous, state)
            if state.down:
                self.kill_or_reap()
            elif not self.has_exited:
                self._change_process(incarnation, previous, state)
        if may_exit_ended or not previous.may_start:
            backend.start(self.name)

    def _change_process(self, incarnation: RunningNode, previous: NodeState, state: NodeState) -> None:
        if state.memory_full != previous.memory_full:
            rlimits.limit_memory(self.pids(), is_full=state.memory_full)
        if state.clock_offset_s != previous.clock_offset_s:
            self._set_clock()
        if previous.paused and not state.paused:
            incarnation.process.resume()
        elif state.paused and not previous.paused:
            self._backend.message_counts.read(self.name)
            try:
                incarnation.process.pause()
            except ProcessLookupError:
                if incarnation.process.alive:
                    raise

    def make_disk_fillable(self) -> bool:
        """Intercept the node's writes from its next start on. Return whether the present process runs without that."""
        self.plan = replace(self.plan, disk_can_fill=True)
        interceptor = self.incarnation.process.interceptor if self.incarnation else None
        return self.pid is not None and interceptor is not None and interceptor.space is None

    def _set_clock(self) -> dict[int, str]:
        """Move the clocks of the node's processes, and return the reason for each that keeps the true time."""
        failures = {}
        for pid in self.pids():
            try:
                if not wall_clock.set_offset(psutil.Process(pid), self.faults.clock_offset_s):
                    failures[pid] = "it could not be stopped outside the clock's code"
            except (OSError, psutil.Error) as error:  # It may just have exited or called exec. `watch` tries again.
                failures[pid] = str(error)
        return failures

    def why_clock_is_true(self) -> str:
        """Return why a process of the node escapes the jump of its clock, or "" if none does."""
        with self._backend.node_faults.lock:
            failures = self._set_clock() if self.faults.clock_offset_s else {}
            for _ in range(CLOCK_ATTEMPTS):
                if failures:
                    time.sleep(CLOCK_RETRY_S)
                    failures = {pid: why for pid, why in self._set_clock().items() if pid in failures}
        for pid in filter(is_alive, failures):
            advice = "run a 64-bit program that is dumpable and not setuid"
            return f"the clock jump did not reach a process of {self.name}: {failures[pid]}; {advice}"
        return ""
