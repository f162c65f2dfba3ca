"""The log of views: the members and the leader that each node reports. `bench.core.analysis.views` compares them."""

import threading
from collections.abc import Iterable

from bench.cluster.backend.state import ClusterState
from bench.core.status import NodeStatus, view_of
from bench.core.timeline import ViewsPolled


class ViewLog:
    """A thread-safe recorder of views: the member list and the leader that each node reports."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._last: ViewsPolled | None = None
        self._lock = threading.Lock()

    def note(self, statuses: Iterable[NodeStatus | None], since_s: float, *, always: bool = False) -> ViewsPolled:
        """Return each node's members and leader, given the `statuses` of a poll that began at `since_s`.

        The result is added to the timeline if it differs from the last poll's, or if `always` is set.
        """
        state = self._state
        has_leader = state.supports("leader")
        member_lists = state.guarantees.get("member_lists", "all") if state.supports("members") else "none"
        responding = [status for status in statuses if status]
        advertised = tuple((status.name, status.advertised_leader) for status in responding if status.advertised_leader)
        queried = (status for status in responding if status.name not in state.without_clients)
        views = tuple(view_of(status, has_leader=has_leader, member_lists=member_lists) for status in queried)
        with self._lock:
            polled = ViewsPolled(state.timeline.clock(), since_s, views, has_leader, advertised)
            is_due = always or self._last is None or (self._last.views, self._last.advertised) != (views, advertised)
            if is_due and (has_leader or state.supports("members")):
                self._last = polled
                state.timeline.record(polled)
        return polled
