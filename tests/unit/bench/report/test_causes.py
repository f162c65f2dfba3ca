"""The events that explain a violation."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

import pytest

from bench.core.evidence import Evidence, TraceRecord
from bench.core.operations import Leave, Operation, Outcome, Response
from bench.core.text.events import Event, EventKind, of_divergence, of_faults, of_traces
from bench.core.timeline import (
    Exited,
    Killed,
    Record,
    ScenarioEnded,
    ScenarioFailed,
    StateDigest,
)
from bench.core.verdict import CheckResult, Verdict
from bench.report.causes import Explanation, black_box_causes, select_causes
from faults.kinds import (
    Cut,
    Delay,
    Reset,
    Strand,
)
from tests.unit.bench.records import active, in_order, links

NODES = ("n1", "n2", "n3")


def traced(at_s: float, event: str, **fields: object) -> TraceRecord:
    return {"at_s": at_s, "event": event, **fields}


def voted(at_s: float, candidate: str, term: int = 2) -> TraceRecord:
    return traced(at_s, "vote", candidate=candidate, term=term)


def led(at_s: float, term: int = 2) -> TraceRecord:
    return traced(at_s, "role", role="Leader", term=term)


def cut(since_s: float, until_s: float = math.inf, names: Iterable[str] = ("n1->n2", "n2->n1")) -> list[Record]:
    return active(Cut(links=links(*names)), since_s, until_s)


def violation(**fields: Any) -> CheckResult:
    return CheckResult("a_property", Verdict.INVALID, "a reason", 9.0, **fields)


def explain(events: Iterable[Event], result: CheckResult, *timeline: Record) -> Explanation:
    return select_causes(result, Evidence((), {}, timeline), events, 9.0)


def lines_of(
    result: CheckResult, *timeline: Record, also: Iterable[Event] = (), **traces: tuple[TraceRecord, ...]
) -> list[str]:
    """Return the lines of the explanation, without times and without the violation."""
    events = [*of_traces(traces), *also]
    *lines, last = explain(events, result, *timeline).lines(200)
    assert last.endswith("VIOLATION: a reason")
    return [line.split(maxsplit=1)[1] for line in lines]


def test_election_lists_its_votes() -> None:
    members = traced(0.1, "membership", index=1, voters=NODES, others=(), term=1)
    lines = lines_of(
        violation(terms=(2,)), n1=(members, voted(1.0, "n1"), led(1.2)), n2=(voted(1.1, "n1"),), n3=(voted(1.3, "n1"),)
    )
    assert lines == ["n1 became Leader in term 2 after n1 and n2 had voted for it (voters: n1, n2 and n3)"]


def test_votes_for_other_candidates_are_not_counted() -> None:
    lines = lines_of(
        violation(terms=(2,)), n1=(voted(1.0, "n1"), led(1.2)), n2=(voted(1.1, "n1"),), n3=(voted(1.0, "n3"),)
    )
    assert "n1 became Leader in term 2 after n1 and n2 had voted for it" in lines


def test_commits_list_new_entries_and_step_down_has_old_term() -> None:
    commits = traced(2.0, "commit", commit_index=3), traced(3.0, "commit", commit_index=5)
    over = traced(4.0, "role", role="Follower", term=3)
    _, first, second, ceased = of_traces({"n1": (led(1.0), *commits, over)})
    assert list(first.entries) == [1, 2, 3]
    assert list(second.entries) == [4, 5]
    assert ceased.text == "became Follower in term 3"
    assert ceased.terms == (2,)


def test_only_relevant_terms_are_shown() -> None:
    trace = (voted(1.0, "n1", 2), led(1.2, 2), voted(3.0, "n1", 4), led(3.2, 4))
    assert lines_of(violation(nodes=("n2",), terms=(2,)), n1=trace) == [
        "n1 became Leader in term 2 after n1 had voted for it"
    ]


def test_double_vote_mentions_the_first_vote() -> None:
    lines = lines_of(violation(terms=(2,)), n3=(voted(1.0, "n1"), voted(2.0, "n2")), n2=(voted(1.5, "n2"), led(2.5)))
    assert "n3 voted for n2 in term 2, although it had voted for n1" in lines


def test_simultaneous_kill_precedes_restart() -> None:
    restart = traced(3.0 - 1e-12, "start", term=2, voted_for="n1", last_index=1)
    trace = traced(0.5, "term", term=2), voted(1.0, "n1"), led(1.2), restart
    lines = lines_of(violation(nodes=("n1",), terms=(2,)), Killed(3.0, "n1"), n1=trace)
    assert lines[1:] == ["n1 was killed", "n1 started in term 2 with entries up to 1 and a vote for n1"]


def test_restart_reports_lost_vote() -> None:
    trace = traced(0.5, "term", term=2), voted(1.0, "n1"), traced(3.0, "start", term=2, voted_for=None, last_index=1)
    lines = lines_of(violation(nodes=("n3",), terms=(2,)), Killed(2.0, "n3"), n3=trace)
    assert lines == [
        "n3 voted for n1 in term 2",
        "n3 was killed",
        "n3 started in term 2 with entries up to 1 and a vote for nobody, although it had voted for n1",
    ]


def test_equal_events_and_link_cuts_are_merged() -> None:
    isolated = cut(1.0, names=["n1->n3", "n3->n1", "n2->n3", "n3->n2", "client->n3"])
    events = of_faults([*isolated, *cut(2.0, names=["n1->n2"]), ScenarioEnded(3.0)])
    assert list(map(str, events)) == [
        "n3 lost the links with n1 and n2",
        "client could no longer send to n3",
        "n1 could no longer send to n2",
    ]
    saves = [Event(2.0, (node,), "was there", EventKind.COMMIT, (), (7,)) for node in NODES]
    assert lines_of(violation(indexes=(7,)), also=saves) == ["n1, n2 and n3 were there"]


@pytest.mark.parametrize("kind", [EventKind.DOWN, EventKind.COMMIT], ids=["essential", "inessential"])
@pytest.mark.parametrize(
    ("times_s", "expected"),
    [
        ((1.0, 1.05, 1.1), ["1.0000  n1, n2 and n3 were there"]),
        ((0.5, 8.5, 8.55), ["0.5000  n1 was there", "8.5000  n2 and n3 were there"]),
        ((1.0, 1.2, 1.4), ["1.0000  n1 and n2 were there", "1.4000  n3 was there"]),
    ],
)
def test_only_simultaneous_events_are_merged(kind: EventKind, times_s: tuple[float, ...], expected: list[str]) -> None:
    events = [Event(at_s, (node,), "was there", kind, (), (7,)) for at_s, node in zip(times_s, NODES, strict=True)]
    *lines, _ = explain(events, violation(indexes=(7,))).lines()
    assert [line.strip() for line in lines] == expected


def test_only_one_earlier_leadership_is_shown() -> None:
    leaderships = [record for term in (2, 3, 4) for record in (voted(term, "n1", term), led(term, term))]
    lines = lines_of(violation(terms=(4,)), n1=tuple(leaderships))
    assert lines == [f"n1 became Leader in term {term} after n1 had voted for it" for term in (3, 4)]


def test_non_voter_vote_is_not_counted() -> None:
    members = traced(0.1, "membership", index=1, voters=("n1", "n2"), others=("n3",), term=1)
    lines = lines_of(
        violation(terms=(2,)), n1=(voted(1.1, "n3"),), n2=(voted(1.1, "n3"),), n3=(members, voted(1.0, "n3"), led(1.2))
    )
    assert lines == ["n3 became Leader in term 2 after n1 and n2 had voted for it (voters: n1 and n2)"]


def test_restart_reports_lost_committed_entries() -> None:
    trace = traced(0.5, "term", term=2), voted(0.6, "n3"), traced(1.0, "commit", commit_index=4, term=2)
    start = traced(3.0, "start", term=2, voted_for="n3", last_index=2)
    lines = lines_of(violation(nodes=("n3",), terms=(2,)), Killed(2.0, "n3"), n3=(*trace, start))
    assert "n3 started in term 2 with entries up to 2 and a vote for n3, although it had committed up to 4" in lines


def test_first_differing_digest_locates_divergence() -> None:
    def applied(*digests: str) -> list[TraceRecord]:
        return [traced(float(index), "applied", index=index, digest=digest) for index, digest in enumerate(digests, 1)]

    (divergence,) = of_divergence({"n1": applied("a", "b", "c"), "n2": applied("a", "x", "y"), "n3": applied("a")})
    assert str(divergence) == "n2 had applied a different log up to entry 2 than n1"
    assert divergence.entries == (2,)
    assert list(of_divergence({"n1": applied("a", "b"), "n2": applied("a")})) == []


def test_divergence_is_found_without_traces() -> None:
    digests = [StateDigest(1.0, node, 7, digest) for node, digest in zip(NODES, "aab", strict=True)]
    (divergence,) = of_divergence({}, digests)
    assert divergence.who == ("n3",)
    assert divergence.text == "had applied a different log up to entry 7 than n1 and n2"


def test_divergence_is_attributed_to_the_later_node() -> None:
    late, early = ([traced(at_s, "applied", index=1, digest=digest)] for at_s, digest in ((2.0, "x"), (1.0, "a")))
    assert list(map(str, of_divergence({"n1": late, "n2": early}))) == [
        "n1 had applied a different log up to entry 1 than n2"
    ]


def test_restart_reports_lost_term() -> None:
    starts = [traced(at_s, "start", term=2, voted_for=None, last_index=0) for at_s in (1.0, 3.0)]
    (restart,) = of_traces({"n1": (starts[0], traced(2.0, "term", term=5), starts[1])})
    assert (
        str(restart)
        == "n1 started in term 2 with entries up to 0 and a vote for nobody, although it had been in term 5"
    )


def test_faults_are_shown_after_a_caught_exception_but_not_after_the_failure() -> None:
    timeline = Exited(1.0, "n1", 1), ScenarioFailed(2.0), Killed(3.0, "n2"), ScenarioFailed(9.0), Killed(9.0, "n3")
    assert lines_of(violation(nodes=NODES), *timeline) == ["n1 exited with status 1", "n2 was killed"]


def test_doubly_cut_link_recovers_when_both_cuts_heal() -> None:
    timeline = in_order(*cut(1, 4), *cut(2, 3))
    events = [(event.at_s, str(event)) for event in of_faults(timeline)]
    assert events == [(1, "n1 lost the links with n2"), (4, "n1 regained the links with n2")]


def test_replaced_cut_ends_while_delay_remains() -> None:
    delay = active(Delay(links=links("n1->n2"), latency_ms=9), 1)
    timeline = in_order(*delay, *cut(2, 3, ["n1->n2"]), *cut(3, 4, ["n1->n2"]))
    assert str(list(of_faults(timeline))[-1]) == "n1 could again send to n2"


def test_instant_cut_loses_messages_in_flight() -> None:
    assert list(map(str, of_faults(cut(1, 1)))) == ["n1 lost the messages in flight with n2"]


def test_healed_delay_is_not_reported_as_a_cut() -> None:
    events = list(map(str, of_faults(active(Delay(links=links("n1->n2"), latency_ms=9), 1, 2))))
    assert events == ["n1 had slow links to n2: delayed by 9 ms", "n1 regained healthy links to n2"]


def test_no_link_recovers_at_the_end_of_a_reset_or_of_a_strand_for_ever() -> None:
    strand = active(Strand(links=links("n1->n2"), forever=True), 1, 2)
    reset = active(Reset(links=links("n1->n2")), 3, 3.001)
    events = list(map(str, of_faults(in_order(*strand, *reset))))
    assert events == ["n1 had silent connections to n2: silent until reconnected", "n1 lost the connections to n2"]


def test_rewording_a_result_leaves_the_events_of_its_explanation_unchanged() -> None:
    trace = tuple(record for term in range(2, 8) for record in (voted(term, "n1", term), led(term, term)))
    events = [*of_traces({"n1": trace}), Event(8.0, ("n2",), "appended entry 7", EventKind.COMMIT, (7,), (7,))]
    result = violation(terms=(3,))
    reworded = replace(result, reason="n2 read entry 7 in term 6 at 5.0", details=("n1 in term 5",))
    before, after = (explain(events, variant).events[:-1] for variant in (result, reworded))
    assert before == after
    assert [event.terms for event in after] == [(2,), (3,)]


def test_decisive_period_is_the_final_burst() -> None:
    saves = [
        Event(at_s, ("n1",), f"did {at_s}", EventKind.COMMIT, (), (7,)) for at_s in (1.0, 1.5, 4.0, 6.0, 6.001, 6.002)
    ]
    waited = Event(9.0, ("n1",), "had waited", EventKind.SUMMARY)
    assert explain([*saves, waited], violation(indexes=(7,))).final_burst_s == (6.0, 6.002)
    assert explain(saves[:2], violation(indexes=(7,))).final_burst_s == (1.0, 1.5)
    assert explain([], violation(indexes=(7,))).final_burst_s[0] >= 9.0


def test_the_requests_of_operators_are_among_the_events() -> None:
    outcomes = {1: Outcome.OK, 27: Outcome.FAILED, 28: Outcome.FAILED, 29: Outcome.OK, 31: Outcome.OK}
    history = [Operation(0, "n1", Leave("n3"), Response(outcome), at_s, at_s) for at_s, outcome in outcomes.items()]
    evidence = Evidence(tuple(history), {}, ())
    crash = CheckResult("check", Verdict.CRASH, "n1 exited", 30, nodes=("n1",))
    for explanation in (black_box_causes(crash, evidence, 30), select_causes(crash, evidence, (), 30)):
        assert [event.at_s for event in explanation.events if event.kind is EventKind.OPERATOR] == [1, 27, 29]
