"""The state that a backend shares with its parts. It is created before them, and depends on none."""

from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from enum import Enum, auto
from typing import Protocol

from bench.core.analysis.membership import Membership
from bench.core.case import Plan
from bench.core.errors import ClusterStoppedError, UnsupportedError, ViolationError
from bench.core.evidence import Evidence, TraceRecord
from bench.core.expected import Expected
from bench.core.history import History, HistoryRecord
from bench.core.operations import Operation, Request
from bench.core.secrets import Secrets
from bench.core.status import NodeStatus, view_of
from bench.core.timeline import KeysExposed, Record, ReplicasExcluded, Timeline, ViewsPolled
from faults import locks

MAX_OWN_OPERATIONS = 3


class Recorder(Protocol):
    """A thread-safe sink for the history and the timeline."""

    secrets: Secrets

    def add_to_history(self, event: HistoryRecord) -> None: ...

    def add_to_timeline(self, record: Record) -> None: ...


class Lifecycle(Enum):
    """The stage of a cluster's life. A simulated cluster is always READY, because its start is part of the test."""

    NEW = auto()
    STARTING = auto()
    """Open, but not yet ready for faults."""
    READY = auto()
    STOPPED = auto()
    """Closing or closed, after it was ready."""
    ABORTED = auto()
    """Closing or closed, without ever having been ready."""

    @property
    def has_been_ready(self) -> bool:
        return self in (Lifecycle.READY, Lifecycle.STOPPED)

    @property
    def is_open(self) -> bool:
        return self in (Lifecycle.STARTING, Lifecycle.READY)

    def require_open(self) -> None:
        if not self.is_open:
            raise ClusterStoppedError("the cluster has been stopped and accepts no more requests")


@dataclass(eq=False, repr=False)
class ClusterState:
    """The plan, capabilities, evidence and lifecycle of one cluster. No method waits or contacts a node."""

    plan: Plan
    recorder: Recorder | None
    clock: Callable[[], float]
    why_unsupported: Callable[[str], str | None]
    """Returns why the cluster lacks a capability (`bench.core.capabilities`), or None if it has it."""
    _: KW_ONLY
    guarantees: Mapping[str, str]
    expected: tuple[Expected, ...] = ()
    without_clients: Collection[str] = ()
    needs: Collection[str] = ()
    """The capabilities that the run will use."""
    left_out: Collection[str] = ()
    """The capabilities that the run must not use."""
    traces: Mapping[str, Sequence[TraceRecord]] = field(default_factory=dict)
    """The growing trace of each simulated node. Live nodes write theirs to disk."""
    lifecycle: Lifecycle = Lifecycle.READY
    is_forming: bool = False
    """Whether the test starts the nodes itself, and they are not yet known to have formed a cluster."""
    violation: ViolationError | None = None
    """The first violated invariant, kept in case the scenario catches it. Only the fuzzer has invariants."""

    def __post_init__(self) -> None:
        self.secrets = self.recorder.secrets if self.recorder else Secrets()
        """The secrets to hide wherever a node or an application is quoted."""
        self.history = History(self.recorder.add_to_history if self.recorder else None, self.secrets.hide)
        self.own_operations = deque[Operation](maxlen=MAX_OWN_OPERATIONS)
        """The last operations of `Cluster.client`, as opposed to those of background clients."""
        self.timeline = Timeline(self.clock)
        if self.recorder:
            self.timeline.listeners.append(self.recorder.add_to_timeline)
        self.has_excluded_replicas = False
        self._last_views: ViewsPolled | None = None
        self._views_lock = locks.Lock()
        self._named_keys: set[str] = set()
        self._has_other_client = False
        self._keys_lock = locks.Lock()

    @property
    def now_s(self) -> float:
        return self.clock()

    def supports(self, need: str) -> bool:
        is_allowed = need not in self.left_out or need in self.needs
        return is_allowed and self.why_unsupported(need) is None

    def require(self, *needs: str) -> None:
        for need in needs:
            if not self.supports(need):
                raise UnsupportedError(self.why_unsupported(need) or f"the case leaves out {need}")

    def evidence(self) -> Evidence:
        """Return a snapshot of the checkers' input: the history, timeline and traces so far."""
        plan = self.plan
        history = tuple(self.history)
        timeline = tuple(self.timeline)
        traces = {node: tuple(records) for node, records in self.traces.items()}
        return Evidence(history, traces, timeline, plan.settings, self.guarantees, self.expected, plan.spares)

    def membership(self) -> Membership:
        """Return which nodes are cluster members, as derived from the joins, leaves and statuses recorded so far."""
        return Membership(tuple(self.timeline), list(self.history.admin.values()), self.plan.spares)

    def name_keys(self, request: Request) -> None:
        """Note that the test chose the request's keys, and not a workload, so that its own clients may use them too."""
        request.validate()
        self.expose_keys(request.objects)

    def expose_keys(self, keys: Collection[str]) -> None:
        """Note that the test's own clients, if it has any, may change these keys."""
        with self._keys_lock:
            new = set(keys) - self._named_keys
            self._named_keys |= new
            if new and self._has_other_client:
                self.timeline.record(KeysExposed(self.now_s, tuple(sorted(new))))

    def note_other_client(self) -> None:
        """Note that the test has given an address to a client whose writes the history lacks."""
        with self._keys_lock:
            if not self._has_other_client:
                self._has_other_client = True
                self.timeline.record(KeysExposed(self.now_s, tuple(sorted(self._named_keys))))

    def exclude_replicas(self, names: Sequence[str]) -> None:
        """Note that the own copies of these nodes or roles must not be compared."""
        if names:
            self.has_excluded_replicas = True
            self.timeline.record(ReplicasExcluded(self.now_s, tuple(names)))

    def with_clients(self, nodes: Iterable[str]) -> list[str]:
        return [node for node in nodes if node not in self.without_clients]

    def views_of(self, statuses: Iterable[NodeStatus | None], since_s: float) -> ViewsPolled:
        """Return each node's members and leader, given the `statuses` of a poll that began at `since_s`."""
        has_leader = self.supports("leader")
        member_lists = self.guarantees.get("member_lists", "all") if self.supports("members") else "none"
        responding = [status for status in statuses if status]
        advertised = tuple((status.name, status.advertised_leader) for status in responding if status.advertised_leader)
        queried = (status for status in responding if status.name not in self.without_clients)
        views = tuple(view_of(status, has_leader=has_leader, member_lists=member_lists) for status in queried)
        return ViewsPolled(self.now_s, since_s, views, has_leader, advertised)

    def record_views(
        self, statuses: Iterable[NodeStatus | None], since_s: float, *, always: bool = False
    ) -> ViewsPolled:
        """Return `views_of` a poll. Add them to the timeline if they differ from the last poll's, or if `always`."""
        with self._views_lock:
            polled = self.views_of(statuses, since_s)
            is_due = always or not polled.repeats(self._last_views)
            if is_due and (polled.has_leader or self.supports("members")):
                self._last_views = polled
                self.timeline.record(polled)
        return polled
