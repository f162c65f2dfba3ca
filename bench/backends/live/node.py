"""One live node across restarts: its process, its version and its disk. Each start is an *incarnation*."""

import math
import signal
import threading
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from bench.backends.live.log import EXIT_LINES, REPEAT_S, last_lines, parse_line
from bench.backends.live.ports import listening_program
from bench.backends.live.program import LiveProgram
from bench.backends.live.state import LiveState
from bench.backends.live.versions import Footprint
from bench.checkers.logs import startup_error
from bench.checkers.majorities import DYING_S
from bench.core.errors import DidNotStartError
from bench.core.timeline import (
    DiskFailed,
    Exit,
    Exited,
    Killed,
    PortTaken,
    ShutDown,
    Signalled,
    Started,
    Stopped,
    VersionRan,
    select,
)
from bench.systems.protocol import NodePlan, RunningNode
from faults.active import ActiveFaults
from faults.disk.power_loss import SyncTracker
from faults.host import host
from faults.nodes import HEALTHY, NodeState
from faults.processes.managed import STOP_DEADLINE_S
from faults.syscalls.breakpoints import FileWatcher

DAEMON_HINT = "it exited with status 0, as a daemon does; run it in the foreground"


class LiveNode(LiveProgram):
    """One node's process and disk, across restarts. Hold `faults.lock` to start or stop it.

    `on_hang` runs before the bench kills a node that has ignored a graceful shutdown.
    """

    def __init__(
        self, plan: NodePlan, cluster: LiveState, faults: ActiveFaults[str, NodeState], on_hang: Callable[[], object]
    ) -> None:
        super().__init__(plan.name, cluster, faults)
        self._system = cluster.system
        self._on_hang = on_hang
        self.synced = SyncTracker(plan.data, cluster.plan.settings.disk or "ext4")
        self.watcher = FileWatcher(plan.data)
        self.plan = replace(plan, synced=self.synced, watcher=self.watcher)
        self.disk_hits = Counter[str]()
        """`DiskHandler.hits` of all incarnations."""
        self._disk_error_s = -math.inf
        self._is_first_start = True
        self._is_port_taken = False
        self._killed: RunningNode | None = None
        """The incarnation that `begin_kill` has found alive, until it is reaped."""
        self.has_stopped = threading.Event()
        """Clear during a graceful stop without `faults.lock`. Only the thread of that stop then records the exit."""
        self.has_stopped.set()
        self._footprint: Footprint | None = None
        self._old_footprint: Footprint | None = None
        """The previous version's footprint, kept until the node is ready with the new version."""
        self._exited_s: float | None = None
        self._ending_signal: signal.Signals | None = None
        """The external signal that ended the process, once `_exited_s` is set."""
        self._pausing_signal: signal.Signals | None = None
        self._log_offset = 0
        self._lines: list[str] = []
        """The node's lines in the merged log, up to the byte `_log_offset`."""

    # State

    @property
    def log(self) -> Path:
        written = self.plan.folder / "node.log"
        return written if written.exists() else self.plan.folder / "stdout.log"

    @property
    def has_exited_by_itself(self) -> bool:
        return self.has_exited and self.has_stopped.is_set()

    def maintain(self) -> None:
        """Store the time of an exit, and apply an active clock jump to new processes. Call this periodically."""
        is_new_exit = self.has_exited_by_itself and self._exited_s is None
        if is_new_exit and self._faults.lock.acquire(blocking=False):
            try:
                if self.incarnation and self.has_exited:  # It may just have been restarted.
                    self._note_own_exit(self.incarnation)
            finally:
                self._faults.lock.release()
        super().maintain()

    def signal_from_outside(self) -> Signalled | None:
        """Return the signal from outside the bench that ended, paused or resumed the node, or None. Hold `faults.lock`.

        A pause or resume counts only once two consecutive calls see it, because signal delivery takes time.
        """
        incarnation = self.incarnation
        if incarnation is None or not self.has_stopped.is_set():
            return None
        if self.has_exited:
            exited_s = self._note_own_exit(incarnation)
            return Signalled(exited_s, self.name, self._ending_signal.name) if self._ending_signal else None
        incarnation.process.kill_childless_wrapper()
        previous = self._pausing_signal
        self._pausing_signal = incarnation.process.pausing_signal()
        if previous is None or previous is not self._pausing_signal:
            return None
        if previous is signal.SIGSTOP:
            incarnation.process.assume_paused()
        return Signalled(self._timeline.clock(), self.name, previous.name)

    def is_ready(self) -> bool:
        """Return whether the node responds. Raises DidNotStartError if it has exited."""
        incarnation = self.incarnation
        if incarnation and not incarnation.process.alive:
            if incarnation.process.exit_code != 0 and not self._is_port_taken:
                self._check_ports()  # A node can take seconds to listen, and another program may have been faster.
            hint = DAEMON_HINT if incarnation.process.exit_code == 0 else None
            if not hint and not self._cluster.lifecycle.has_been_ready:
                hint = self._system.why_exited_early(self.plan)
            printed = self.hide(incarnation.printed())
            error = startup_error(printed) if len(printed.splitlines()) > 1 else ""  # A single line follows anyway.
            reasons = "; ".join(filter(None, (error, hint)))
            why = f": {reasons}" if reasons else ""
            raise DidNotStartError(
                f"{self.name} did not start{why}; last output: {last_lines(printed)}\nits log: {self.log}"
            )
        is_ready = self.state == "running" and self._system.is_ready(self.plan)
        if is_ready and self._old_footprint:
            self.observe_version()
        return is_ready

    def observe_version(self) -> None:
        """Note which program files the node uses. After an upgrade, record how they differ from the old version's."""
        with self._faults.lock:
            new = self._footprint
            if new is None or self.pid is None:
                return
            old = self._old_footprint if self._old_footprint and self._system.is_ready(self.plan) else None
            new.observe(self.pids())
            if old:
                self._old_footprint = None
                ran = VersionRan(self._timeline.clock(), self.name, new.version, new.changes_since(old))
                self._timeline.record(ran)

    def describe_unresponsive(self) -> str:
        """Describe a node that does not respond, for a timeout message."""
        incarnation = self.incarnation
        if incarnation is None or self.state != "running":
            return f"{self.state}, no response"
        why = self._system.why_not_ready(self.plan)
        printed = self.hide(incarnation.printed())
        description = "running, no response"
        if why:
            description += f": {self.hide(why)}"
        if printed:
            description += f"; last output: {last_lines(printed)}"
        return description

    # `RunningProgram`, for a test that waits for a line or an exit

    @property
    def exit_code(self) -> int | None:
        if incarnation := self.incarnation:
            return incarnation.process.exit_code
        stops = [stop for stop in select(self._timeline, Stopped) if stop.node == self.name]
        if not stops:
            return None
        return stops[-1].exit_code if isinstance(stops[-1], Exit) else -signal.SIGKILL

    def lines(self) -> Sequence[str]:
        if incarnation := self.incarnation:
            incarnation.printed()  # Reads what is waiting in its pipe.
        with self._cluster.recording.log.open("rb") as log:
            log.seek(self._log_offset)
            whole, newline, _ = log.read().rpartition(b"\n")
        self._log_offset += len(whole + newline)
        parsed = map(parse_line, whole.decode(errors="replace").split("\n"))
        self._lines += [line.message for line in parsed if line and line.node == self.name]
        return self._lines

    def describe(self) -> str:
        lines = self.lines()
        return f"{self.state}; last output: {self.hide(lines[-1]) if lines else 'nothing'}"

    def accept_exit(self) -> None:
        """Do nothing: a test can excuse only an application's exit. For nodes, use `expected` in the system config."""

    def check(self) -> None:
        """Do nothing. An application raises here if it has failed, but the run's checks report a node's crash."""

    # Starting and stopping

    def start(self, peers: Mapping[str, NodePlan], *, bootstrap: bool) -> None:
        """Start a process. With `bootstrap`, a node without data takes part in bootstrapping the cluster."""
        self._is_port_taken = False
        self._exited_s = None
        self._ending_signal = None
        self._disk_error_s = -math.inf
        self._check_ports()
        has_clients = self.name not in self._system.definition.without_clients
        self._timeline.record(Started(self._timeline.clock(), self.name, self.plan.role, has_clients))
        self.incarnation = self._system.start(
            self.plan, self._cluster.plan, peers=peers, bootstrap=bootstrap, stream=self._cluster.log
        )
        if interceptor := self.interceptor:
            interceptor.disk.hits = self.disk_hits
            interceptor.disk.on_disk_error = self._record_disk_error
        self.enforce_on_disk(HEALTHY, self.faults)

    def note_version(self) -> None:
        """At the node's first start or a change of version, begin tracking its program files to verify upgrades."""
        launch = self._system.launch_settings(self.plan)
        last = self._footprint
        if launch and (last is None or last.version != launch.version):
            self._footprint = Footprint(launch, self.plan.folder)
            self._old_footprint = self._old_footprint or last

    def _check_ports(self) -> None:
        """Record any program that has taken one of the node's ports. Waits briefly for a busy port to become free."""
        for address in self.plan.ports.values():
            if (program := listening_program(address)) is not None:
                self._timeline.record(PortTaken(self._timeline.clock(), self.name, str(address), program))
                self._is_port_taken = True

    def stop_gracefully(self) -> None:
        """Shut down the node and record the stop. Meanwhile, hold `faults.lock` or clear `has_stopped`."""
        incarnation = self.incarnation
        assert incarnation is not None
        since_s = self._timeline.clock()
        grace_s = STOP_DEADLINE_S * self._cluster.plan.settings.wait_factor
        was_held = False

        def before_kill() -> None:
            nonlocal was_held
            was_held = self.is_held
            if not was_held:
                self._on_hang()

        forced = incarnation.process.stop(grace_s, lambda: self._system.stop(self.plan), before_kill)
        incarnation.drain_log()
        self.incarnation = None
        code = incarnation.process.exit_code
        was_killed = incarnation is self._killed and code == -signal.SIGKILL
        if was_killed or was_held:  # If the user has stopped the bench, the node had no chance to exit.
            self._timeline.record(Killed(self._timeline.clock(), self.name))
            return
        printed = last_lines(self.hide(incarnation.printed()))
        exited_s = self._note_exit()
        self._timeline.record(ShutDown(exited_s, self.name, code, printed, self._is_first_start, forced, since_s))

    def begin_kill(self) -> None:
        """Kill the node, if it is alive, without waiting for its exit. Call `kill_or_reap` afterwards."""
        incarnation = self.incarnation
        if incarnation is None or incarnation is self._killed:
            return
        self.observe_version()
        if not self.has_exited:
            self._killed = incarnation
            incarnation.process.begin_kill()

    def kill_or_reap(self) -> Exited | None:
        """Kill the node, or record its exit if it is already dead.

        Returns the `Exited` record if the node exited by itself, and None if it was killed, signalled or not running.
        """
        incarnation = self.incarnation
        if incarnation is None:
            return None
        self.begin_kill()
        self.has_stopped.wait()
        if self.incarnation is None:
            return None
        incarnation.process.kill()
        incarnation.drain_log()
        self.incarnation = None
        code = incarnation.process.exit_code
        was_killed = incarnation is self._killed
        self._killed = None
        if code == -signal.SIGKILL and was_killed:
            self._timeline.record(Killed(self._timeline.clock(), self.name))
            return None
        exited_s = self._note_own_exit(incarnation)
        printed = last_lines(self.hide(incarnation.printed()), EXIT_LINES)
        if self._ending_signal:
            self._record_signal(self._ending_signal, exited_s, code, printed)
            return None
        exited = Exited(exited_s, self.name, code, printed, self._is_first_start)
        self._timeline.record(exited)
        return exited

    def _record_signal(self, number: signal.Signals, exited_s: float, code: int | None, printed: str) -> None:
        """Record a stop caused by an external signal as if the bench had injected it."""
        self._timeline.record(Signalled(exited_s, self.name, number.name))
        if number is signal.SIGKILL:
            self._timeline.record(Killed(exited_s, self.name))
        else:
            since_s = max(0.0, exited_s - DYING_S * self._cluster.plan.settings.wait_factor)
            self._timeline.record(ShutDown(exited_s, self.name, code, printed, since_s=since_s))

    def _note_own_exit(self, incarnation: RunningNode) -> float:
        """Return when an unrequested exit was first seen, and store the external signal that caused it, if any."""
        if self._exited_s is None and self._cluster.lifecycle.has_been_ready:
            self._ending_signal = incarnation.process.ending_signal(incarnation.printed())
        return self._note_exit()

    def _note_exit(self) -> float:
        if self._exited_s is None:
            self._exited_s = self._timeline.clock()
            self._is_first_start = not self._cluster.lifecycle.has_been_ready
        return self._exited_s

    # Faults

    def assume_synced(self) -> None:
        """Treat the node's files as fsynced, so that they survive a power loss, if this machine can inject one."""
        if "interceptor" not in host.LACKS:
            self.synced.assume_synced()

    def _record_disk_error(self, kind: str) -> None:
        now_s = self._timeline.clock()
        if now_s >= self._disk_error_s + REPEAT_S:  # A node may retry in a tight loop.
            self._disk_error_s = now_s
            self._timeline.record(DiskFailed(now_s, self.name, kind))

    def enforce_on_disk(self, previous: NodeState, state: NodeState) -> None:
        """Make the disk full, slow, failing at its next fsync, or healthy again, as `state` requires."""
        interceptor = self.interceptor
        if interceptor is None:
            return
        if interceptor.disk.space is not None:
            interceptor.disk.space.is_full = state.disk_full
        interceptor.disk.extra_s = state.disk_latency_ms / 1000
        if state.fsync_fails != previous.fsync_fails:
            interceptor.disk.fails_next = state.fsync_fails
