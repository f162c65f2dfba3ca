"""The lifecycle of a live cluster's members.

In most systems a node runs whether it is a member or not, and a join or leave is one request. In others, such as etcd,
a node cannot run before it is a member. There a spare node, a removed node and a member that lost its data are added in
the same way: the cluster removes the node, its data is deleted, the cluster adds it, and then it starts.
"""

from collections.abc import Callable

from bench.backends.live.waiting import wait_until
from bench.cluster.backend.protocol import Backend
from bench.cluster.backend.state import ClusterState
from bench.core.errors import WaitTimeoutError
from bench.core.operations import Join, Leave, Outcome, Request, Response
from bench.core.status import NodeStatus
from bench.core.timeline import Evicted, Remark, StartSuppressed
from faults.nodes import DOWN


class JoinManager:
    """Adds nodes to the cluster, and records members that the leader removes without a request.

    `bench.core.analysis.membership` decides who is a member.
    """

    def __init__(self, state: ClusterState, *, joins_before_start: bool) -> None:
        self._state = state
        self._joins_before_start = joins_before_start
        self.waiting = set(state.plan.nodes) - set(state.plan.members) if joins_before_start else set()
        """The nodes that must not start until they are added."""
        self._unconfirmed = set(self.waiting)
        """The nodes whose join has not been confirmed."""
        self._wiped: set[str] = set()
        """The nodes that have lost their data, and are added again before their next start."""
        self._evicted: set[str] = set()
        """The members that the leader's last status omits, although no request has removed them."""
        self._listed_by: dict[str, set[str]] = {}
        """The last members of each node that claims to lead."""

    def _may_have_to_join(self, node: str) -> bool:
        return node in self._unconfirmed or self._state.membership().was_asked_to_leave(node, self._state.now_s)

    def record_evictions(self, status: NodeStatus) -> None:
        """If `status` is a leader's, record the members that it has dropped without a leave request, or re-added."""
        state = self._state
        if status.role != "Leader" and status.name in self._listed_by:
            self._listed_by.clear()  # The list of the remaining leader counts again.
        if status.role == "Leader" and state.lifecycle.has_been_ready and not state.is_forming:
            listed = {status.name, *status.members}
            if listed == self._listed_by.get(status.name):  # Two leaders would undo each other's records at every poll.
                return
            self._listed_by[status.name] = listed
            missing = (node for node in state.with_clients(state.plan.members) if node not in listed)
            previous = self._evicted
            self._evicted = {node for node in missing if node in previous or not self._may_have_to_join(node)}
            for node in sorted(previous ^ self._evicted):
                state.timeline.record(Evicted(state.now_s, node, is_back=node in previous))

    def call(self, backend: Backend, request: Request, send: Callable[[Request], Response]) -> Response:
        """Send the request with `send`. In systems such as etcd, a `Join` also wipes and starts the joining node."""
        if isinstance(request, Join) and self._joins_before_start and self._may_have_to_join(request.node):
            return self._add(backend, request.node, send)
        return send(request)

    def _add(self, backend: Backend, node: str, send: Callable[[Request], Response]) -> Response:
        # The node may still be a member that the quorum needs, so it runs until it has certainly left.
        response = send(Leave(node))
        if response.outcome is not Outcome.OK:
            return response._replace(outcome=Outcome.FAILED)
        with backend.processes.faults.lock:
            self._hold_back(node)
            was_wiped = node in self._wiped
            with backend.processes.faults.applied([node], DOWN):
                backend.disks.wipe(node)
                self._wiped.discard(node)  # This wipe must not begin a second join.
            if was_wiped:
                self._wiped.add(node)
        response = send(Join(node))
        if response.outcome is not Outcome.OK:
            return response
        backend.processes.founders.discard(node)
        self.waiting.discard(node)
        backend.processes.start(node)
        timeout_s = backend.plan.settings.client_timeout_s * backend.plan.settings.wait_factor
        try:
            what = f"{node} reports a leader and is a member"
            wait_until(lambda: self._is_active_member(backend, node), what, timeout_s)
        except WaitTimeoutError as error:
            return Response(Outcome.UNKNOWN, f"{node} was added, but {error}")
        self._unconfirmed.discard(node)
        return response

    def _is_active_member(self, backend: Backend, node: str) -> bool:
        status = backend.status(node)
        return status is not None and bool(status.leader) and node in status.members

    def _hold_back(self, node: str) -> None:
        self._state.timeline.record(StartSuppressed(self._state.now_s, node, "it must first be added again"))
        self.waiting.add(node)
        self._unconfirmed.add(node)

    def on_wipe(self, node: str) -> None:
        if self._joins_before_start:
            self._hold_back(node)
            self._wiped.add(node)

    def add_if_wiped(self, backend: Backend, node: str) -> None:
        """If the node's data was wiped, add the node again through the leader. Without a majority it stays down."""
        if node not in self._wiped or not backend.processes.faults.states[node].may_start:
            return
        self._wiped.discard(node)
        if backend.membership().lacks_majority():
            return
        client = next(backend.client_numbers)

        def has_joined() -> bool:
            leader = backend.leader()
            return leader is not None and backend.call(client, leader.name, Join(node)).ok

        try:
            backend.wait_until(has_joined, f"{node} has joined again after it lost its data")
        except WaitTimeoutError as error:
            backend.timeline.record(Remark(backend.now_s, error.problem))
