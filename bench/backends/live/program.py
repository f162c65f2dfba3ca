"""The base class of nodes and applications: a process that supports pauses and clock jumps."""

import psutil

from bench.backends.live.state import LiveState
from bench.systems.protocol import RunningNode
from faults.active import ActiveFaults
from faults.nodes import NodeState
from faults.processes import wall_clock
from faults.processes.managed import is_alive
from faults.syscalls.interceptor import SyscallInterceptor
from faults.unpatched import time

CLOCK_ATTEMPTS = 5
"""The retries before a clock jump counts as missed. An attempt can fail because its process is just calling exec."""
CLOCK_RETRY_S = 0.02


class LiveProgram:
    """A node or application process, across restarts. `faults.states[name]` holds its active faults."""

    def __init__(self, name: str, cluster: LiveState, faults: ActiveFaults[str, NodeState]) -> None:
        self.name = name
        self.is_finished = False
        self._cluster = cluster
        self._timeline = cluster.timeline
        self._faults = faults
        self.incarnation: RunningNode | None = None
        """The latest process, until it is reaped."""

    @property
    def faults(self) -> NodeState:
        return self._faults.states[self.name]

    @property
    def pid(self) -> int | None:
        incarnation = self.incarnation
        return incarnation.process.pid if incarnation is not None and incarnation.process.alive else None

    def pids(self) -> list[int]:
        """Return the IDs of the program's processes, including its children."""
        incarnation = self.incarnation
        return incarnation.process.pids() if incarnation else []

    @property
    def interceptor(self) -> SyscallInterceptor | None:
        incarnation = self.incarnation
        return incarnation.process.interceptor if incarnation else None

    @property
    def state(self) -> str:
        """One of ``running``, ``paused`` and ``down``."""
        incarnation = self.incarnation
        if incarnation is None or not incarnation.process.alive:
            return "down"
        return "paused" if self.is_held or incarnation.process.paused else "running"

    @property
    def is_running(self) -> bool:
        """Whether the program is neither down nor paused by a fault. A debugger's hold does not count."""
        incarnation = self.incarnation
        return incarnation is not None and incarnation.process.alive and not incarnation.process.paused

    @property
    def is_held(self) -> bool:
        incarnation = self.incarnation
        return incarnation is not None and incarnation.process.hold is not None

    @property
    def has_exited(self) -> bool:
        """Whether the process has ended, and the bench has yet to record its exit."""
        incarnation = self.incarnation
        return incarnation is not None and not incarnation.process.alive

    def hide(self, output: str) -> str:
        """Return the program's output without secrets, for a message or a record that quotes it."""
        return self._cluster.secrets.hide(output)

    def maintain(self) -> None:
        """Apply an active clock jump to processes that have started since it began. Call this periodically."""
        if self.faults.clock_offset_s:
            with self._faults.lock:
                self._set_clock()

    def enforce_on_process(self, previous: NodeState, state: NodeState) -> None:
        """Shift the process's clock, pause it or resume it, when its faults change from `previous` to `state`."""
        incarnation = self.incarnation
        if incarnation is None or self.has_exited:
            return
        if state.clock_offset_s != previous.clock_offset_s:
            self._set_clock()
        if previous.paused and not state.paused:
            incarnation.process.resume()
        elif state.paused and not previous.paused:
            try:
                incarnation.process.pause()
            except ProcessLookupError:
                if incarnation.process.alive:
                    raise

    def _set_clock(self) -> dict[int, str]:
        """Apply the clock offset to all of the program's processes, and return the reason for each failure by PID."""
        failures = {}
        for pid in self.pids():
            try:
                has_moved = wall_clock.set_offset(psutil.Process(pid), self.faults.clock_offset_s)
                if not has_moved:
                    failures[pid] = "it could not be stopped outside the clock's code"
            except (OSError, psutil.Error) as error:  # It may just have exited or called exec. `maintain` tries again.
                failures[pid] = str(error)
        return failures

    def why_clock_jump_missed(self) -> str | None:
        """Apply any active clock jump again, with retries. Return why it missed a process, or None."""
        with self._faults.lock:
            failures = self._set_clock() if self.faults.clock_offset_s else {}
            for _ in range(CLOCK_ATTEMPTS):
                if failures:
                    time.sleep(CLOCK_RETRY_S)
                    failures = {pid: why for pid, why in self._set_clock().items() if pid in failures}
        missed = next(filter(is_alive, failures), None)
        if missed is None:
            return None
        advice = "run a 64-bit program that is dumpable and not setuid"
        return f"the clock jump did not reach a process of {self.name}: {failures[missed]}; {advice}"
