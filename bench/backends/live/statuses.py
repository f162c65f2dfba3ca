"""Recording of the nodes' statuses and state digests, from periodic polls and from all other queries."""

import contextlib
from collections.abc import Callable, Sequence
from functools import partial

from msgspec.structs import replace

from bench.cluster.backend.protocol import Backend
from bench.core.errors import NoDigestError
from bench.core.timeline import DigestFailed, StateDigest, Status, StatusUnreadable, Timeline
from faults import locks
from faults.errors import UserError
from faults.links import CLIENT, UP, Link

MIN_PAUSE_S = 0.1
"""The pause between polls just after a change, if the system reports terms."""
MAX_PAUSE_S = 0.5
"""The pause between polls while nothing changes, and always if the system reports no terms."""
PAUSE_SHARE = 0.2
"""The pause between polls, as a share of the time since the last change. Polls cost more CPU time than clients do."""
PAUSE_FACTOR = 10
"""The pause between polls, and between digests, as a multiple of their duration. Large states are slow to hash."""


class StatusLog:
    """A thread-safe recorder of node statuses. `digest` returns a node's state digest at a log index, or None."""

    def __init__(self, timeline: Timeline, digest: Callable[[str, int], str | None]) -> None:
        self._timeline = timeline
        self._digest = digest
        self._last: dict[tuple[str, str], tuple[Status, object]] = {}
        """The last recorded status of each node and key without its times, and the incarnation that reported it."""
        self._leader = ""
        self._changed_s = 0.0
        self._polled_s = 0.0
        self._took_s = 0.0
        """The duration of the last regular poll."""
        self._digests_due_s = 0.0
        self._digested: tuple[int, list[str]] | None = None
        """The index and the nodes of the last digests."""
        self._without_digest: set[str] = set()
        self._unreadable: dict[str, bool] = {}
        self._lock = locks.Lock()

    def record(self, status: Status, incarnation: object) -> None:
        """Add the status to the timeline if it, the node's process (`incarnation`) or the leader has changed."""
        content = replace(status, at_s=0, since_s=0, applied_index=status.applied_index if status.digest else 0)
        with self._lock:
            last = self._last.get((status.node, status.key))
            # Keep repeats from two alternating leaders: they prove that both lead at once.
            leader = status.node if status.role == "Leader" and status.term else self._leader
            if last != (content, incarnation) or leader != self._leader:
                self._last[status.node, status.key] = (content, incarnation)
                self._leader = leader
                self._timeline.record(status)
            if last:
                previous, _ = last
                if (previous.role, previous.term) != (status.role, status.term):
                    self.note_change()

    def record_client_error(self, node: str, error: str | None) -> None:
        """Record when client code starts failing to read the node's status, or recovers (`error` is then None)."""
        with self._lock:
            if self._unreadable.get(node, False) != bool(error):
                self._unreadable[node] = bool(error)
                self._timeline.record(StatusUnreadable(self._timeline.clock(), node, error or ""))

    def note_change(self) -> None:
        """Note a change such as a fault or an election, so that statuses are polled more often for a while."""
        self._changed_s = self._timeline.clock()

    def polling(self, backend: Backend) -> contextlib.AbstractContextManager[None]:
        """Poll the nodes in the background until the block ends."""
        shortest_s = MIN_PAUSE_S if backend.supports("terms") else MAX_PAUSE_S
        return backend.repeating(shortest_s, partial(self._poll_if_due, backend))

    def _poll_if_due(self, backend: Backend) -> None:
        began_s = backend.now_s
        quiet_s = began_s - self._changed_s
        pause_s = min(max(PAUSE_SHARE * quiet_s, PAUSE_FACTOR * self._took_s), MAX_PAUSE_S)
        if not backend.state.lifecycle.has_been_ready or began_s < self._polled_s + pause_s:
            return
        # A query could hide a client that bypasses a faulty link: `bench.systems.direct_traffic`.
        states = backend.links.faults.states
        nodes = [node for node in backend.nodes if states[Link(CLIENT, node)] == states[Link(node, CLIENT)] == UP]
        with contextlib.suppress(UserError):  # The recovery phase's own poll reports a bug in the system config.
            self.poll(backend, nodes)
        self._polled_s = backend.now_s
        self._took_s = self._polled_s - began_s

    def poll(self, backend: Backend, nodes: Sequence[str], *, at_once: bool = False) -> None:
        """Record the nodes' statuses and, if due or `at_once`, their state hashes at an index that all have applied."""
        since_s = backend.now_s
        statuses = [backend.status(node) for node in nodes]
        if len(nodes) == len(backend.nodes):
            backend.state.record_views(statuses, since_s, always=at_once)
        applied = {status.name: status.applied_index for status in statuses if status and status.applied_index}
        index = min(applied.values(), default=0)
        began_s = backend.now_s
        is_new = self._digested != (index, list(applied))
        is_due = at_once or (is_new and began_s >= self._digests_due_s)
        if is_due and backend.supports("one_leader"):
            self._digested = (index, list(applied))
            for node in applied:
                self._record_digest(node, index)
            self._digests_due_s = backend.now_s + PAUSE_FACTOR * (backend.now_s - began_s)

    def _record_digest(self, node: str, index: int) -> None:
        try:
            digest = self._digest(node, index)
        except NoDigestError as error:
            if node not in self._without_digest:
                self._without_digest.add(node)
                self._timeline.record(DigestFailed(self._timeline.clock(), node, str(error)))
        else:
            if digest is not None:
                self._timeline.record(StateDigest(self._timeline.clock(), node, index, digest))
