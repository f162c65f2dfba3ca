"""The `Cluster` that rounds get."""

from collections.abc import Callable
from typing import TypeVar

from bench.analysis.periods import after_awake
from bench.checkers.liveness import liveness_deadline_s
from bench.cluster.cluster import Cluster
from bench.core.errors import WaitTimeoutError
from bench.core.timeline import Logged, select
from bench.round_engine.load import BackgroundClients
from faults.arguments import converts_method_arguments
from faults.kinds.base import Seconds

T = TypeVar("T")

ANNOUNCED_OUTAGE_S = 4.0
"""The rest of a wait once a node has logged an expected outage. The state may still come with the next election."""


@converts_method_arguments
class RoundCluster(Cluster):
    """The nodes and faults of a started cluster, under the load of `clients`.

    A wait lasts long enough to prove an outage, unless a node announces one that is by design.
    """

    def __init__(self, cluster: Cluster, clients: BackgroundClients) -> None:
        settings = cluster.plan.settings
        proof_s = 1.2 * liveness_deadline_s(settings) + settings.client_timeout_s  # A margin, and one more request.
        timeout_s = proof_s / settings.wait_factor  # Each wait multiplies it again.
        super().__init__(cluster.backend, cluster.injector, timeout_s)
        self._clients = clients
        expected = self.backend.expected
        self._outage_logs = {entry.log for entry in expected if entry.outage == "any" and not entry.fault}

    def play_ending(self) -> None:
        super().play_ending()
        self._clients.restart()

    def wait_until(self, condition: Callable[[], T | None], what: str, timeout_s: Seconds | None = None) -> T:
        first_record = len(self.timeline)

        def poll() -> T | None:
            result = condition()
            if not result and self._outage_logs and self._has_announced_outage(first_record):
                raise WaitTimeoutError(f"gave up at an expected outage, waiting until: {what}")
            return result

        return super().wait_until(poll, what, timeout_s)

    def _has_announced_outage(self, first_record: int) -> bool:
        lines = select(self.timeline[first_record:], Logged)
        overdue = (line for line in lines if after_awake(self.timeline, line.at_s, ANNOUNCED_OUTAGE_S) < self.now_s)
        return any(self._outage_logs.intersection(line.matches) for line in overdue)
