"""The roster: only a request or an action of the bench releases a member."""

import pytest

from bench.analysis.roster import Roster, Standing
from bench.core.operations import Join, Leave, Operation, Outcome, Request, Response
from bench.core.timeline import Evicted, HeldBack, RequestEffect, Started, Status, UnrecordedRequest, UnrecordedResponse

STARTS = (Started(0, "n1"), Started(0, "n2"))
LEFT = (Leave("n2"), Outcome.OK)
MAY_HAVE_LEFT = (Leave("n2"), Outcome.UNKNOWN)
JOINED = (Join("n2"), Outcome.OK)


@pytest.mark.parametrize(
    ("requests", "voters", "standing"),
    [
        pytest.param([], ("n1",), Standing.MEMBER, id="evicted by the system"),
        pytest.param([(Leave("n2"), Outcome.FAILED)], ("n1",), Standing.MEMBER, id="evicted after a refused leave"),
        pytest.param([MAY_HAVE_LEFT], ("n1", "n2"), Standing.MEMBER, id="a leave that never committed"),
        pytest.param([MAY_HAVE_LEFT], ("n1",), Standing.REMOVED, id="a leave that lost its response"),
        pytest.param([MAY_HAVE_LEFT], (), Standing.REMOVED, id="the leader reports no members"),
        pytest.param([LEFT], ("n1", "n2"), Standing.REMOVED, id="an outdated status"),
        pytest.param([LEFT, JOINED], ("n1",), Standing.MEMBER, id="added again and evicted"),
        pytest.param([MAY_HAVE_LEFT, JOINED], ("n1",), Standing.REMOVED, id="a leave that came late"),
    ],
)
def test_the_leaders_members_settle_only_requests_of_unknown_outcome(
    requests: list[tuple[Request, Outcome]], voters: tuple[str, ...], standing: Standing
) -> None:
    history = [
        Operation(0, "n1", request, Response(outcome), at_s, at_s + 0.5)
        for at_s, (request, outcome) in enumerate(requests)
    ]
    status = Status(9, "n1", 9, "Leader", 1, voters=voters)

    assert Roster([*STARTS, status], history, spares=())["n2"] is standing


def test_a_spare_is_a_member_once_it_has_joined() -> None:
    join = Operation(0, "n1", Join("n2"), Response(Outcome.OK), 1, 2)

    assert Roster(STARTS, [], spares=["n2"]).members == ["n1"]
    assert Roster(STARTS, [join], spares=["n2"]).members == ["n1", "n2"]


def test_a_node_that_the_bench_holds_back_is_no_member_until_it_starts() -> None:
    timeline = [*STARTS, HeldBack(1, "n2", "it has no disk")]

    assert Roster(timeline, [], spares=()).members == ["n1"]
    assert Roster([*timeline, Started(2, "n2")], [], spares=()).members == ["n1", "n2"]


@pytest.mark.parametrize(
    ("effect", "standing"), [(RequestEffect.REMOVE_MEMBER, Standing.REMOVED), (RequestEffect.UNKNOWN, Standing.MEMBER)]
)
def test_another_client_removes_a_node_only_by_a_decoded_request(effect: RequestEffect, standing: Standing) -> None:
    request = (UnrecordedRequest(58, "n1", 0, effect=effect), UnrecordedResponse(59, 0))
    status = Status(60, "n1", 60, "Leader", 1, voters=("n1",))

    roster = Roster([*STARTS, *request, status, Evicted(60, "n2")], [], spares=())

    assert roster["n2"] is standing
    assert roster.was_asked_to_leave("n2", 60) == (standing is Standing.REMOVED)
