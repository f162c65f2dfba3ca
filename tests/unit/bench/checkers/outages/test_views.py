"""The comparison of the nodes' views, and the outage of views that stay split between faults."""

import pytest

from bench.checkers.outages.views import views_converge
from bench.core.analysis.membership import Membership
from bench.core.analysis.views import disagreement_starts, disagreements, summary
from bench.core.evidence import Evidence
from bench.core.operations import Join, Leave, Operation, Outcome, Response
from bench.core.status import NodeStatus, view_of
from bench.core.timeline import (
    FileDamaged,
    Killed,
    Ready,
    Record,
    RecoveryBegan,
    RecoveryFinished,
    ScenarioEnded,
    Started,
    Status,
    View,
    ViewsPolled,
)
from bench.core.verdict import CheckResult, Verdict
from bench.verdicts.checklist import recovery_checks_pass
from faults.kinds import Cut, Kill, Pause
from tests.unit.bench.records import NODES, active, in_order, links

WHOLE = tuple(View(node, NODES, None) for node in NODES)
SPLIT = (View("n1", ("n1", "n2"), None), View("n2", ("n1", "n2"), None), View("n3", ("n3",), None))


def leaders(*names: str | None) -> ViewsPolled:
    views = (View(node, None, name) for node, name in zip(NODES, names, strict=False))
    return ViewsPolled(0, 0, tuple(views), has_leader=True)


@pytest.mark.parametrize(
    ("polled", "sentence"),
    [
        (ViewsPolled(0, 0, WHOLE), ""),
        (ViewsPolled(0, 0, SPLIT), "n1 and n2 do not list n3; n3 does not list n1 or n2"),
        (ViewsPolled(0, 0, (View("n1", ("n2", "n3", "n4"), None),)), ""),
        (leaders("n2", "n2", "n2"), ""),
        (leaders(None, "n2", None), ""),
        (leaders("n1", "n2", "n2"), "n2 and n3 name n2 as the leader, but n1 names n1"),
        (leaders("n1", "n1", ""), "n1 and n2 name n1 as the leader, but n3 names no leader"),
        (leaders(None, None, None), "no node names a leader"),
        (leaders("n3", "n3"), "n1 and n2 name n3 as the leader, which does not respond"),
    ],
)
def test_a_disagreement_says_who_differs(polled: ViewsPolled, sentence: str) -> None:
    assert summary(disagreements(polled, NODES)) == sentence


@pytest.mark.parametrize(("role", "members"), [("Leader", ("n1",)), ("Follower", None)])
def test_a_config_can_let_only_the_leaders_list_count(role: str, members: tuple[str, ...] | None) -> None:
    status = NodeStatus("n1", role, addresses={"n1": ""})
    assert view_of(status, has_leader=True, member_lists="leader").members == members


def test_a_disagreement_begins_anew_after_an_agreement() -> None:
    polls = [ViewsPolled(at_s, at_s, views) for at_s, views in enumerate([SPLIT, WHOLE, SPLIT, SPLIT])]
    membership = Membership([Started(0, node) for node in NODES], (), ())
    assert set(disagreement_starts(polls, membership).values()) == {2}


@pytest.mark.parametrize(
    ("keeping", "removed", "sentence"),
    [
        pytest.param({"n2"}, ["n4"], "n2 still lists the removed n4, unlike n1 and n3", id="one keeps it"),
        pytest.param(set(NODES), ["n4"], "", id="all keep it"),
        pytest.param(set(), ["n4"], "", id="all have dropped it"),
        pytest.param({"n2"}, [], "", id="it is only down"),
    ],
)
def test_the_lists_must_agree_on_a_removed_node(keeping: set[str], removed: list[str], sentence: str) -> None:
    views = tuple(View(node, (*NODES, "n4") if node in keeping else tuple(NODES), None) for node in NODES)
    assert summary(disagreements(ViewsPolled(0, 0, views), NODES, removed)) == sentence


def verdicts(*records: Record, has_workload: bool = False, history: tuple[Operation, ...] = ()) -> list[Verdict]:
    start = [*(Started(0, node) for node in NODES), Ready(0, 0, has_workload)]
    evidence = Evidence(history, {}, in_order(*start, ViewsPolled(5, 5, SPLIT), *records, ScenarioEnded(60)))
    return [result.verdict for result in views_converge(evidence)]


@pytest.mark.parametrize(("agreed_s", "expected"), [(24, []), (26, [Verdict.OUTAGE])])
def test_views_must_agree_within_twice_the_deadline(agreed_s: float, expected: list[Verdict]) -> None:
    assert verdicts(ViewsPolled(agreed_s, agreed_s, WHOLE)) == expected


def test_the_deadline_begins_after_the_fault_and_the_silence_of_tcp() -> None:
    assert verdicts(*active(Pause("n3"), 1, 22)) == [Verdict.OUTAGE]
    assert verdicts(*active(Cut(sources=("n3",)), 1, 22)) == [Verdict.SKIPPED]


def test_views_may_differ_during_a_fault() -> None:
    assert verdicts(*active(Cut(sources=("n3",)), 1)) == []


REMOVAL = Operation(0, "n1", Leave("n4"), Response(Outcome.OK), 2, 3)
LOST_REMOVAL = Operation(0, "n1", Leave("n4"), Response(Outcome.UNKNOWN), 2, 3)
REFUSED_JOIN = Operation(0, "n1", Join("n4"), Response(Outcome.FAILED), 4, 5)
LOST_JOIN = Operation(0, "n1", Join("n4"), Response(Outcome.UNKNOWN), 4, 5)


@pytest.mark.parametrize(
    ("history", "voters", "expected"),
    [
        pytest.param((REMOVAL,), NODES, [Verdict.OUTAGE], id="removed"),
        pytest.param((LOST_REMOVAL,), NODES, [Verdict.OUTAGE], id="removed without a response"),
        pytest.param((), NODES, [], id="only omitted"),
        pytest.param((REMOVAL,), (*NODES, "n4"), [], id="still a voter"),
        pytest.param((REMOVAL, REFUSED_JOIN), NODES, [Verdict.OUTAGE], id="refused to return"),
        pytest.param((REMOVAL, LOST_JOIN), NODES, [], id="perhaps back"),
    ],
)
def test_a_node_that_stays_down_is_a_fault_unless_it_is_removed(
    history: tuple[Operation, ...], voters: tuple[str, ...], expected: list[Verdict]
) -> None:
    kill = Started(0, "n4"), *active(Kill("n4"), 1), Killed(1, "n4")
    assert verdicts(*kill, Status(3, "n1", 3, "Leader", 1, voters=voters), history=history) == expected


@pytest.mark.parametrize(
    ("report", "expected"),
    [
        pytest.param(Status(6, "n1", 6, "Leader", 1, voters=(*NODES, "n4")), [], id="a voter again"),
        pytest.param(Status(6, "n1", 6, "Leader", 1, voters=NODES, learners=("n4",)), [], id="a learner"),
        pytest.param(Status(6, "n2", 6, "Follower", 1, voters=(*NODES, "n4")), [Verdict.OUTAGE], id="a follower lags"),
    ],
)
def test_a_failed_join_ends_a_removal_if_the_node_is_listed_again(report: Status, expected: list[Verdict]) -> None:
    kill = Started(0, "n4"), *active(Kill("n4"), 1), Killed(1, "n4")
    dropped = Status(3, "n1", 3, "Leader", 1, voters=NODES)
    assert verdicts(*kill, dropped, report, history=(REMOVAL, REFUSED_JOIN)) == expected


def test_an_idle_store_need_not_agree() -> None:
    assert verdicts(has_workload=True) == [Verdict.SKIPPED]


DAMAGE = FileDamaged(1, "n3", "log", 0, 1)


def recovers(*records: Record) -> bool:
    """Return whether a cluster that reports only its leader passes a recovery phase from 3 s on."""
    began = RecoveryBegan(3, "keys", 0, lacks=("workload", "members"))
    start = [*(Started(0, node) for node in NODES), *active(Pause("n1"), 0.5, 1)]
    timeline = in_order(*start, began, *records, RecoveryFinished(20, 3))
    return recovery_checks_pass(Evidence((), {}, timeline))[0].verdict is Verdict.VALID


@pytest.mark.parametrize(
    ("names", "is_agreed"),
    [
        pytest.param((None, None, "n3"), True, id="it leads, and followers never name a leader"),
        pytest.param(("n3", "n3", "n3"), True, id="it leads, and all name it"),
        pytest.param(("n1", None, "n3"), True, id="it usurps"),
        pytest.param(("", "", "n3"), False, id="it claims to lead, and the others know no leader"),
        pytest.param((None, None, None), False, id="no node leads"),
    ],
)
def test_a_damaged_node_may_lead(names: tuple[str | None, ...], is_agreed: bool) -> None:
    views = leaders(*names).views
    polls = [ViewsPolled(at_s, at_s, views, has_leader=True) for at_s in (6, 12)]
    assert verdicts(DAMAGE, *polls) == ([] if is_agreed else [Verdict.OUTAGE])
    assert recovers(DAMAGE, *polls) == is_agreed


@pytest.mark.parametrize(("last", "is_kept"), [("n3", True), ("n2", False)])
def test_damaged_nodes_must_keep_one_leader(last: str, is_kept: bool) -> None:
    polls = [
        ViewsPolled(at_s, at_s, tuple(View(node, None, node if node == leader else None) for node in NODES), True)
        for at_s, leader in [(6, "n3"), (12, last)]
    ]
    assert recovers(DAMAGE, FileDamaged(1, "n2", "log", 0, 1), *polls) == is_kept


@pytest.mark.parametrize(("members", "expected"), [(NODES, []), (("n2", "n3"), [Verdict.OUTAGE])])
def test_the_list_of_a_damaged_leader_counts(members: tuple[str, ...], expected: list[Verdict]) -> None:
    views = (*leaders(None, None).views, View("n3", members, "n3"))
    assert verdicts(DAMAGE, ViewsPolled(6, 6, views, has_leader=True)) == expected


def test_a_node_outside_the_cluster_cannot_be_its_leader() -> None:
    assert summary(disagreements(leaders(None, None, "n3"), ["n1", "n2"], ["n3"])) == "no node names a leader"


@pytest.mark.parametrize("silent", ["n2", "n3"])
def test_a_silent_node_may_be_the_leader_even_if_it_is_damaged(silent: str) -> None:
    views = tuple(View(node, None, None) for node in NODES if node != silent)
    assert Verdict.OUTAGE not in verdicts(DAMAGE, ViewsPolled(6, 6, views, has_leader=True))


def recovery_without_data(fault: Cut | Pause, polls: dict[int, tuple[View, ...]]) -> CheckResult:
    """Check a recovery phase that begins at 3 s, after the fault. `polls` has the views by time."""
    start = [*(Started(0, node) for node in NODES), *active(fault, 0.5, 3)]
    began = RecoveryBegan(3, "keys", 0, lacks=("workload", "leader"))
    polled = [ViewsPolled(at_s, at_s, views) for at_s, views in polls.items()]
    return recovery_checks_pass(Evidence((), {}, in_order(*start, began, *polled, RecoveryFinished(20, 3))))[0]


@pytest.mark.parametrize(
    ("polls", "is_valid"),
    [
        pytest.param({4: WHOLE, 9: WHOLE}, True, id="for 5 s"),
        pytest.param({4: WHOLE, 8: WHOLE}, False, id="for 4 s"),
        pytest.param({4: WHOLE, 7: SPLIT, 9: WHOLE, 13: WHOLE}, False, id="with a break"),
    ],
)
def test_without_data_the_views_must_agree_for_a_period(polls: dict[int, tuple[View, ...]], is_valid: bool) -> None:
    assert (recovery_without_data(Pause("n3"), polls).verdict is Verdict.VALID) == is_valid


def test_lists_that_never_changed_during_a_partition_are_skipped() -> None:
    result = recovery_without_data(Cut(sources=("n3",)), {2: WHOLE, 4: WHOLE, 9: WHOLE})

    assert result.verdict is Verdict.UNKNOWN
    assert "never changed" in result.reason


@pytest.mark.parametrize(("cut", "during"), [(Cut(sources=("n3",)), SPLIT), (Cut(links=links("n1->n3")), WHOLE)])
def test_lists_count_if_they_changed_or_no_node_was_cut_off(cut: Cut, during: tuple[View, ...]) -> None:
    assert recovery_without_data(cut, {2: during, 4: WHOLE, 9: WHOLE}).verdict is Verdict.VALID
