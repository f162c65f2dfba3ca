"""Joins and evictions of third-party nodes."""

from bench.backends.live.joins import JoinManager
from bench.backends.simulated.backend import SimulatedBackend
from bench.core.operations import Join, Leave, Outcome, Request, Response
from bench.core.status import NodeStatus
from bench.core.timeline import Evicted, select
from tests.plans import plan


def test_a_spare_may_start_only_after_a_leave_and_a_join_that_succeeds() -> None:
    def refuse_join(request: Request) -> Response:
        sent.append(request)
        return Response(Outcome.FAILED if isinstance(request, Join) else Outcome.OK)

    sent: list[Request] = []
    backend = SimulatedBackend(plan(1, spare=1))
    joins = JoinManager(backend.state, joins_before_start=True)
    assert joins.call(backend, Join("n2"), refuse_join).outcome is Outcome.FAILED
    assert sent == [Leave("n2"), Join("n2")]
    assert joins.waiting == {"n2"}


def test_a_request_to_remove_an_evicted_member_is_not_its_return() -> None:
    backend = SimulatedBackend(plan(2))
    backend.state.plan = plan(2, system="etcd")
    joins = JoinManager(backend.state, joins_before_start=False)
    without_n2 = NodeStatus("n1", "Leader", addresses={"n1": "n1:1"})
    joins.record_evictions(without_n2)
    backend.history.invoked(0, "n1", Leave("n2"), backend.now_s)
    joins.record_evictions(without_n2)
    assert backend.membership().was_asked_to_leave("n2", backend.now_s)
    assert [(eviction.node, eviction.is_back) for eviction in select(backend.timeline, Evicted)] == [("n2", False)]


def test_two_leaders_that_omit_each_other_are_recorded_once() -> None:
    backend = SimulatedBackend(plan(2))
    backend.state.plan = plan(2, system="etcd")
    joins = JoinManager(backend.state, joins_before_start=False)
    n1, n2 = (NodeStatus(node, "Leader", addresses={node: node}) for node in ("n1", "n2"))
    for status in [n1, n2] * 5:
        joins.record_evictions(status)
    assert len(list(select(backend.timeline, Evicted))) == 3

    joins.record_evictions(NodeStatus("n2", "Follower"))
    joins.record_evictions(n1)
    is_listed = {eviction.node: eviction.is_back for eviction in select(backend.timeline, Evicted)}
    assert is_listed == {"n1": True, "n2": False}
