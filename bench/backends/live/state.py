"""The state that all parts of a live cluster share."""

from collections.abc import Collection
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Protocol

from bench.backends.live.capabilities import why_unsupported_here
from bench.backends.live.log import MergedLog
from bench.backends.live.ports import Ports
from bench.cluster.backend.state import ClusterState, Lifecycle, Recorder
from bench.core.case import Plan
from bench.core.evidence import Evidence
from bench.core.timeline import BenchFroze
from bench.systems.spec import SystemSpec
from faults import freezes, locks
from faults.unpatched import time

DISCARD_INTERVAL_S = 5.0


class RunFiles(Recorder, Protocol):
    """The files of a live run. `bench.runs.store` decides where they are."""

    zero_s: float
    """The monotonic clock's reading at the start of the run."""
    folder: Path
    log: Path
    toxiproxy_log: Path
    prometheus_log: Path
    prometheus_folder: Path

    def node_folder(self, node: str) -> Path: ...

    def trace_file(self, node: str) -> Path: ...

    def evidence(self) -> Evidence: ...

    def stop_recording(self) -> None: ...


class LiveState(ClusterState):
    """The state that all parts of a live cluster share, including its system adapter, files and ports."""

    def __init__(self, plan: Plan, recording: RunFiles, needs: Collection[str], left_out: Collection[str]) -> None:
        self.spec = SystemSpec.parse(plan.system)
        self.system = self.spec.create_adapter()
        definition = self.system.definition
        super().__init__(
            plan,
            recording,
            lambda: time.monotonic() - recording.zero_s,
            cache(lambda need: why_unsupported_here(need, self.spec) or definition.why_unsupported(need)),
            guarantees=definition.guarantees,
            expected=definition.expected,
            without_clients=definition.without_clients,
            needs=needs,
            left_out=left_out,
            lifecycle=Lifecycle.NEW,
        )
        self.exclude_replicas(definition.excluded_replicas)
        self.secrets.add(definition.secrets)
        self.recording = recording
        self.log = MergedLog(recording.log, recording.zero_s)
        self.ports = Ports()
        self.retention_s: float | None = None
        """How long evidence stays in memory. Tests and the recovery phase read it there, so they need it unlimited."""
        self._discarded_s = 0.0
        self._freezes_noted = len(freezes.periods())
        self._freezes_lock = locks.Lock()

    def read_clock(self) -> tuple[float, float]:
        """Return the seconds since the run began, and the total seconds of freezes and holds for this thread."""
        reading = freezes.read()
        return reading.now_s - self.recording.zero_s, reading.frozen_s + reading.held_s

    def evidence(self) -> Evidence:
        if not self.lifecycle.is_open:
            return super().evidence()
        self.record_freezes()  # The caller may have woken up before the watchdog.
        holds = self.current_holds()
        evidence = super().evidence()
        return replace(evidence, timeline=(*evidence.timeline, *holds)) if holds else evidence

    def current_holds(self) -> list[BenchFroze]:
        """Return a record of the debuggers' present hold, if there is one. The timeline gets it only at its end."""
        hold = freezes.CLOCK.current_hold
        return [self._as_record(hold)] if hold else []

    def record_freezes(self) -> None:
        with self._freezes_lock:
            for freeze in freezes.periods()[self._freezes_noted :]:
                self._freezes_noted += 1
                self.timeline.record(self._as_record(freeze))

    def _as_record(self, freeze: freezes.Freeze) -> BenchFroze:
        zero_s = self.recording.zero_s
        return BenchFroze(freeze.until_s - zero_s, freeze.since_s - zero_s, freeze.lasted_s, freeze.held)

    def discard_old_evidence(self) -> None:
        """Drop operations and timeline records older than `retention_s` from memory only. Call this periodically."""
        now_s = self.now_s
        if self.retention_s is not None and now_s >= self._discarded_s + DISCARD_INTERVAL_S:
            self._discarded_s = now_s
            self.history.discard_before(now_s - self.retention_s)
            self.timeline.discard_before(now_s - self.retention_s)
