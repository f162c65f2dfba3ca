"""The `Cluster` that rounds get, and its waits."""

import itertools
import statistics
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from typing import TypeVar

from bench.cluster.client import Client
from bench.cluster.cluster import Cluster
from bench.cluster.round_engine.load import BackgroundClients
from bench.cluster.waits import Waits
from bench.core.analysis.backoff import backoff_end_s
from bench.core.analysis.periods import after_awake
from bench.core.errors import WaitTimeoutError
from bench.core.operations import Operation, Request
from bench.core.timeline import Logged, select
from faults.arguments import converts_method_arguments
from faults.kinds import AnyFault, ClockJump, DamagedFile, NodeFault, Target
from faults.links import peer_links

T = TypeVar("T")

LOGGED_OUTAGE_S = 4.0
"""How long to keep waiting after a node logs an expected outage. The next election may still end it."""
LONG_WAIT_S = 3.0
"""How long a wait lasts before checks run during it. Checks during shorter waits could hide a race."""
IDLE_WAIT_S = 30.0
"""A long wait is idle if connections may stay silent for this much longer, so that no deadline runs yet."""


class RoundWaits(Waits):
    """The waits of a round. Each poll calls `on_poll` with the seconds waited so far.

    By default, a wait lasts long enough to prove an outage. It ends early if a node logs a line that the system config
    lists as an expected outage. During an idle wait the fast readers stop, because they send most of the requests.
    """

    def __init__(self, cluster: Cluster, clients: BackgroundClients, on_poll: Callable[[float], None]) -> None:
        settings = cluster.plan.settings
        proof_s = 1.2 * settings.deadline_s + settings.client_timeout_s  # A margin, and one more request.
        timeout_s = proof_s / settings.wait_factor  # Each wait multiplies it again.
        super().__init__(cluster.backend, cluster.injector, timeout_s)
        self._clients = clients
        self._on_poll = on_poll
        self._outage_logs = {entry.log for entry in self.backend.expected if entry.outage == "any" and not entry.fault}
        self.on_long_wait: Callable[[], None] | None = None
        """Called after every `LONG_WAIT_S` of a `wait_until`."""
        self.is_idle = False
        """Whether the current wait is idle (`IDLE_WAIT_S`)."""

    def with_allowances(
        self, condition: Callable[[], T | None], what: str, timeout_s: float, key: str = "", spent_s: float = 0.0
    ) -> T:
        first_record = len(self.backend.timeline)
        since_s = self.backend.now_s
        long_at_s = since_s + LONG_WAIT_S

        def poll() -> T | None:
            nonlocal long_at_s
            if self.backend.now_s >= long_at_s:
                if not self.is_idle and backoff_end_s(self.backend.timeline) > self.backend.now_s + IDLE_WAIT_S:
                    stack.enter_context(self._idling())
                if self.on_long_wait:
                    self.on_long_wait()
                long_at_s = self.backend.now_s + LONG_WAIT_S
            self._on_poll(self.backend.now_s - since_s)
            result = condition()
            if not result and self._outage_logs and self._has_logged_outage(first_record):
                raise WaitTimeoutError(f"gave up at an expected outage, waiting until: {what}")
            return result

        with ExitStack() as stack:
            return super().with_allowances(poll, what, timeout_s, key, spent_s)

    @contextmanager
    def _idling(self) -> Iterator[None]:
        # The writers continue, because a node may notice a silent connection only once its send buffer is full.
        with self._clients.mixed(fast_readers=False):
            self.is_idle = True
            try:
                yield
            finally:
                self.is_idle = False

    def _has_logged_outage(self, first_record: int) -> bool:
        timeline = self.backend.timeline
        lines = select(timeline[first_record:], Logged)
        overdue = (line for line in lines if after_awake(timeline, line.at_s, LOGGED_OUTAGE_S) < self.backend.now_s)
        return any(self._outage_logs.intersection(line.matches) for line in overdue)


@converts_method_arguments
class RoundCluster(Cluster):
    """The `Cluster` that a round receives, with `clients` as its background workload."""

    def __init__(self, cluster: Cluster, clients: BackgroundClients) -> None:
        super().__init__(cluster.backend, cluster.injector)
        self.waits: RoundWaits = RoundWaits(self, clients, lambda waited: self._end_absence_if_needed(waited_s=waited))
        self.load_clients = clients
        self.absent_node = ""
        """The node that an open `absence` block keeps unavailable, or ""."""
        self._absence_fault = ExitStack()
        self._longest_wait_s = 0.0
        self.failovers_s = [2 * self.plan.settings.node.heartbeat_timeout_s * self.plan.settings.wait_factor]
        """An estimate of the failover time from the settings, followed by the measurements of all rounds so far."""

    @property
    def election_s(self) -> float:
        return statistics.median_low(self.failovers_s)

    def recover(self) -> None:
        super().recover()
        self.load_clients.restart()

    def end_faults(self) -> None:
        """Heal all faults without waiting. A node with a damaged file stays down."""
        targets: list[Target] = [*self.nodes, *self.backend.links.faults.states]
        self.injector.heal(targets, lambda fault: not isinstance(fault, DamagedFile))

    def has_majority(self, without: str) -> bool:
        """Return whether a majority, excluding the node `without`, runs with no node or link fault among its nodes."""
        injections = (injection for injection in self.injector.active() if not isinstance(injection.fault, ClockJump))
        faulty = {target for injection in injections for target in injection.targets}
        healthy = [node for node in self.nodes if node != without and node not in faulty and self.is_running(node)]
        majorities = itertools.combinations(healthy, len(self.nodes) // 2 + 1)
        return any(faulty.isdisjoint(peer_links(nodes)) for nodes in majorities)

    # Keeping a node unavailable until the round needs it

    @contextmanager
    def absence(self, node: str, fault: AnyFault, longest_wait_s: float) -> Iterator[None]:
        """Keep `node` unavailable with `fault` until the block ends, or until the round cannot proceed without it.

        The round needs it when the other nodes lack a majority, when a request or a fault targets the node, or when a
        wait takes longer than `longest_wait_s`.
        """
        with self._absence_fault:
            self._absence_fault.enter_context(self.inject(fault))
            self._longest_wait_s = longest_wait_s
            self.absent_node = node
            try:
                yield
            finally:
                self.absent_node = ""

    def _end_absence_if_needed(self, *addressed: str, waited_s: float = 0.0) -> None:
        node = self.absent_node
        if node and (node in addressed or waited_s > self._longest_wait_s or not self.has_majority(node)):
            self.absent_node = ""
            self._absence_fault.close()

    def wait(self, seconds: float, until: Callable[[], T | None] | None = None) -> T | None:
        self._end_absence_if_needed()
        return super().wait(seconds, until)

    def inject(self, fault: AnyFault) -> AbstractContextManager[tuple[Target, ...]]:
        if isinstance(fault, NodeFault):
            self._end_absence_if_needed(*fault.named())
        return super().inject(fault)

    def begin(self, fault: AnyFault) -> tuple[Target, ...]:
        if isinstance(fault, NodeFault):
            self._end_absence_if_needed(*fault.named())
        return super().begin(fault)

    def send(self, node: str, request: Request) -> Callable[[], Operation | None]:
        self._end_absence_if_needed(node)
        return super().send(node, request)

    def client(self, node: str, *, follow_redirects: bool = False) -> Client:
        client = super().client(node, follow_redirects=follow_redirects)

        def send(request: Request) -> Operation:
            self._end_absence_if_needed(node)
            return client.call(request)

        return Client(send)
