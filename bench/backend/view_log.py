"""The nodes' views as evidence. `bench.analysis.views` compares them."""

import threading
from collections.abc import Collection, Iterable, Mapping
from typing import Protocol

from bench.core.status import NodeStatus, view_of
from bench.core.timeline import Timeline, ViewsPolled


class Polled(Protocol):
    """The parts of a `Backend` that views come from."""

    timeline: Timeline
    guarantees: Mapping[str, str]
    without_clients: Collection[str]

    def supports(self, need: str) -> bool: ...
    def statuses(self) -> dict[str, NodeStatus | None]: ...


class ViewLog:
    """The recorder of a cluster's views. A system that reports neither members nor a leader has none. Thread-safe."""

    def __init__(self, backend: Polled) -> None:
        self._backend = backend
        self._last: ViewsPolled | None = None
        self._lock = threading.Lock()

    def poll(self) -> ViewsPolled:
        """Return the present views, and record them if they have changed."""
        since_s = self._backend.timeline.clock()
        return self.note(self._backend.statuses().values(), since_s)

    def note(self, statuses: Iterable[NodeStatus | None], since_s: float, *, always: bool = False) -> ViewsPolled:
        """Return the views in one poll of all nodes, and record them `always` or if they have changed."""
        backend = self._backend
        has_leader = backend.supports("leader")
        member_lists = backend.guarantees.get("member_lists", "all") if backend.supports("members") else "none"
        responding = [status for status in statuses if status]
        advertised = tuple((status.name, status.advertised_leader) for status in responding if status.advertised_leader)
        queried = (status for status in responding if status.name not in backend.without_clients)
        views = tuple(view_of(status, has_leader=has_leader, member_lists=member_lists) for status in queried)
        with self._lock:
            polled = ViewsPolled(backend.timeline.clock(), since_s, views, has_leader, advertised)
            is_due = always or self._last is None or (self._last.views, self._last.advertised) != (views, advertised)
            if is_due and (has_leader or backend.supports("members")):
                self._last = polled
                backend.timeline.record(polled)
        return polled
