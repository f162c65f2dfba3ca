"""The membership: only a request or an action of the bench releases a member."""

import pytest

from bench.core.analysis.membership import Membership, MemberState
from bench.core.operations import Join, Leave, Operation, Outcome, Request, Response
from bench.core.timeline import (
    Started,
    StartSuppressed,
    Status,
)

STARTS = (Started(0, "n1"), Started(0, "n2"))
LEFT = (Leave("n2"), Outcome.OK)
MAY_HAVE_LEFT = (Leave("n2"), Outcome.UNKNOWN)
JOINED = (Join("n2"), Outcome.OK)


@pytest.mark.parametrize(
    ("requests", "voters", "member_state"),
    [
        pytest.param([], ("n1",), MemberState.MEMBER, id="evicted by the system"),
        pytest.param([(Leave("n2"), Outcome.FAILED)], ("n1",), MemberState.MEMBER, id="evicted after a refused leave"),
        pytest.param([MAY_HAVE_LEFT], ("n1", "n2"), MemberState.MEMBER, id="a leave that never committed"),
        pytest.param([MAY_HAVE_LEFT], ("n1",), MemberState.REMOVED, id="a leave that lost its response"),
        pytest.param([MAY_HAVE_LEFT], (), MemberState.REMOVED, id="the leader reports no members"),
        pytest.param([LEFT], ("n1", "n2"), MemberState.REMOVED, id="an outdated status"),
        pytest.param([LEFT, JOINED], ("n1",), MemberState.MEMBER, id="added again and evicted"),
        pytest.param([MAY_HAVE_LEFT, JOINED], ("n1",), MemberState.REMOVED, id="a leave that came late"),
    ],
)
def test_the_leaders_members_settle_only_requests_of_unknown_outcome(
    requests: list[tuple[Request, Outcome]], voters: tuple[str, ...], member_state: MemberState
) -> None:
    history = [
        Operation(0, "n1", request, Response(outcome), at_s, at_s + 0.5)
        for at_s, (request, outcome) in enumerate(requests)
    ]
    status = Status(9, "n1", 9, "Leader", 1, voters=voters)

    assert Membership([*STARTS, status], history, spares=())["n2"] is member_state


def test_a_spare_is_a_member_once_it_has_joined() -> None:
    join = Operation(0, "n1", Join("n2"), Response(Outcome.OK), 1, 2)

    assert Membership(STARTS, [], spares=["n2"]).members == ["n1"]
    assert Membership(STARTS, [join], spares=["n2"]).members == ["n1", "n2"]


def test_a_node_that_the_bench_holds_back_is_no_member_until_it_starts() -> None:
    timeline = [*STARTS, StartSuppressed(1, "n2", "it has no disk")]

    assert Membership(timeline, [], spares=()).members == ["n1"]
    assert Membership([*timeline, Started(2, "n2")], [], spares=()).members == ["n1", "n2"]
