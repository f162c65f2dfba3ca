"""Workloads that a user starts on a running cluster."""

from typing import NamedTuple

from bench.cluster.backend.protocol import ClientGroup
from bench.cluster.cluster import Cluster
from bench.core.cluster_status import ClientsRow
from bench.core.operations import Access
from bench.core.workload import Rate
from bench.workloads import served_workloads
from faults.phrases import counted

RATE_WINDOW_S = 1.0
"""One second, so that the number of operations in the window is their rate."""
DEFAULT_WORKLOAD = "mixed"


class _Clients(NamedTuple):
    workload: str
    clients: int
    rate_per_s: float
    group: ClientGroup

    def describe_failure(self) -> str:
        problem = f"a client of the workload {self.workload} has died: {self.group.describe_failure()}"
        return f"{problem}; the run will end as an ERROR"


class BackgroundWorkload:
    """A workload that runs until it is stopped or replaced. Only one thread at a time may start or stop it."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._current: _Clients | None = None
        self._started: list[_Clients] = []

    def choices(self) -> list[str]:
        """Return the names of the workloads that the system can run, with the default first."""
        backend = self._cluster.backend
        names = sorted(served_workloads(backend.why_unsupported), key=lambda name: name != DEFAULT_WORKLOAD)
        if backend.chosen_workload:
            names.insert(0, backend.chosen_workload.name)
        return list(dict.fromkeys(names))

    def is_running(self, workload: str, clients: int, rate_per_s: float) -> bool:
        """Return whether exactly these clients are running, and none has died."""
        current = self._current
        if current is None or current.group.failure is not None or not current.group.is_running:
            return False
        return (current.workload, current.clients, current.rate_per_s) == (workload, clients, rate_per_s)

    def start(self, workload: str, clients: int, rate_per_s: float) -> None:
        """Start or replace the clients; `rate_per_s` is per client. Raises UserError for an unknown workload."""
        group = self._cluster.start_clients(workload, clients=clients, rate=Rate(rate_per_s=rate_per_s))
        if self._current:
            self._current.group.stop()
        self._current = _Clients(workload, clients, rate_per_s, group)
        self._started.append(self._current)
        self._cluster.annotate(f"started {counted(clients, 'client')}: {workload}")

    def stop(self) -> None:
        """Stop the clients without waiting for pending requests."""
        if self._current:
            self._cluster.annotate("stopped the clients")
            self._current.group.stop()
        self._current = None

    def warnings(self) -> list[str]:
        """Return a warning if an error has ended one of the current clients."""
        current = self._current
        return [current.describe_failure()] if current and current.group.failure is not None else []

    def state(self) -> ClientsRow:
        """Return the current workload and the number of writes and admin requests acknowledged in the last second.

        `has_died` is about the current clients. `error` is the latest one of any, because it decides the run's result.
        """
        current = self._current
        failed = [clients for clients in self._started if clients.group.failure is not None]
        recent = self._cluster.history.completed_since(self._cluster.now_s - RATE_WINDOW_S)
        written = [op for op in recent if op.ok and op.request.access in (Access.WRITE, Access.ADMIN)]
        return {
            "workload": current.workload if current else None,
            "clients": current.clients if current else 0,
            "has_died": current in failed,
            "error": failed[-1].describe_failure() if failed else None,
            "acknowledged_per_s": len(written),
        }
