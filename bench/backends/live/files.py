"""The interface to a live run's files. `bench.runs.store` decides where they are."""

from pathlib import Path
from typing import Protocol

from bench.cluster.backend.state import Recorder
from bench.core.evidence import Evidence


class RunFiles(Recorder, Protocol):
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
