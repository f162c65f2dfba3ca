"""The state of a live cluster, whose evidence includes the stalls of the machine."""

import threading
from collections.abc import Collection

from bench.backends.live.capabilities import why_unsupported_here
from bench.backends.live.files import RunFiles
from bench.cluster.backend.state import ClusterState, Lifecycle
from bench.core.case import Plan
from bench.core.evidence import Evidence
from bench.core.timeline import BenchStalled
from bench.systems.protocol import System
from bench.systems.spec import SystemSpec
from faults import stalls
from faults.unpatched import time


class LiveState(ClusterState):
    def __init__(
        self, plan: Plan, system: System, recording: RunFiles, needs: Collection[str], left_out: Collection[str]
    ) -> None:
        spec = SystemSpec.parse(plan.system)
        super().__init__(
            plan,
            recording,
            lambda: time.monotonic() - recording.zero_s,
            lambda need: why_unsupported_here(need, spec) or system.definition.why_unsupported(need),
            guarantees=system.definition.guarantees,
            expected=system.definition.expected,
            without_clients=system.definition.without_clients,
            needs=needs,
            left_out=left_out,
            lifecycle=Lifecycle.NEW,
        )
        self._recording = recording
        self._stalls_noted = len(stalls.periods())
        self._stalls_lock = threading.Lock()

    def read_clock(self) -> tuple[float, float]:
        """Return the seconds since the run began, and the total seconds for which the machine has stalled the bench."""
        monotonic_s, stalled_s = stalls.CLOCK.read()
        return monotonic_s - self._recording.zero_s, stalled_s

    def evidence(self) -> Evidence:
        if self.lifecycle.is_open:
            self.record_stalls()  # The caller may have woken up before the watchdog.
        return super().evidence()

    def record_stalls(self) -> None:
        zero_s = self._recording.zero_s
        with self._stalls_lock:
            for stall in stalls.periods()[self._stalls_noted :]:
                self._stalls_noted += 1
                self.timeline.record(BenchStalled(stall.until_s - zero_s, stall.since_s - zero_s, stall.lasted_s))
