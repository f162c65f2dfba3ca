"""The events that explain a violation."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from bench.core.events import Event, Kind, of_faults, of_states, of_traces
from bench.core.evidence import ERROR, STATE_DIGEST, Evidence, Record
from bench.core.verdict import Finding, Verdict
from bench.report.causes import Explanation, select_causes
from faults.links import ONE_OVER

NODES = ("n1", "n2", "n3")


def did(at_s: float, event: str, **fields: object) -> Record:
    return {"at_s": at_s, "event": event, **fields}


def voted(at_s: float, candidate: str, term: int = 2) -> Record:
    return did(at_s, "vote", candidate=candidate, term=term)


def led(at_s: float, term: int = 2) -> Record:
    return did(at_s, "role", role="Leader", term=term)


def broken(**about: Any) -> Finding:
    return Finding("a_property", Verdict.INVALID, "a reason", 9.0, **about)


def explain(events: Iterable[Event], finding: Finding, *timeline: Record) -> Explanation:
    return select_causes(finding, Evidence((), {}, timeline), events, 9.0)


def told(finding: Finding, *timeline: Record, also: Iterable[Event] = (), **traces: tuple[Record, ...]) -> list[str]:
    """Return the lines of the explanation, without times and without the violation."""
    events = [*of_traces(traces), *also]
    *lines, breach = explain(events, finding, *timeline).lines(200)
    assert breach.endswith("BROKEN: a reason")
    return [line.split(maxsplit=1)[1] for line in lines]


def test_a_leader_is_told_of_with_the_votes_that_made_it_one() -> None:
    members = did(0.1, "membership", index=1, voters=NODES, others=(), term=1)
    found = told(
        broken(terms=(2,)), n1=(members, voted(1.0, "n1"), led(1.2)), n2=(voted(1.1, "n1"),), n3=(voted(1.3, "n1"),)
    )
    assert found == ["n1 became Leader in term 2 with the votes of n1 and n2 (voters: n1, n2 and n3)"]


def test_a_vote_for_another_made_nobody_leader() -> None:
    found = told(broken(terms=(2,)), n1=(voted(1.0, "n1"), led(1.2)), n2=(voted(1.1, "n1"),), n3=(voted(1.0, "n3"),))
    assert "n1 became Leader in term 2 with the votes of n1 and n2" in found


def test_a_leader_commits_what_it_had_not_committed_and_ceases_to_lead_its_own_term() -> None:
    commits = did(2.0, "commit", commit_index=3), did(3.0, "commit", commit_index=5)
    over = did(4.0, "role", role="Follower", term=3)
    _, first, second, ceased = of_traces({"n1": (led(1.0), *commits, over)})
    assert (list(first.entries), list(second.entries)) == ([1, 2, 3], [4, 5])
    assert (ceased.did, ceased.terms) == ("became Follower in term 3", (2,))


def test_only_the_terms_in_question_are_told_of() -> None:
    trace = (voted(1.0, "n1", 2), led(1.2, 2), voted(3.0, "n1", 4), led(3.2, 4))
    assert told(broken(nodes=("n2",), terms=(2,)), n1=trace) == ["n1 became Leader in term 2 with the votes of n1"]


def test_a_second_vote_in_a_term_is_told_with_the_first() -> None:
    found = told(broken(terms=(2,)), n3=(voted(1.0, "n1"), voted(2.0, "n2")), n2=(voted(1.5, "n2"), led(2.5)))
    assert "n3 voted for n2 in term 2, although it had voted for n1" in found


def test_who_is_killed_and_started_again_in_one_instant_goes_down_before_it_starts() -> None:
    again = did(3.0 - 1e-12, "start", term=2, voted_for="n1", last_index=1)
    life = did(0.5, "term", term=2), voted(1.0, "n1"), led(1.2), again
    found = told(broken(nodes=("n1",), terms=(2,)), did(3.0, "kill", node="n1"), n1=life)
    assert found[1:] == ["n1 was killed", "n1 started in term 2 with entries up to 1 and a vote for n1"]


def test_a_node_that_came_back_without_its_vote_is_caught_in_it() -> None:
    life = did(0.5, "term", term=2), voted(1.0, "n1"), did(3.0, "start", term=2, voted_for=None, last_index=1)
    found = told(broken(nodes=("n3",), terms=(2,)), did(2.0, "kill", node="n3"), n3=life)
    assert found == [
        "n3 voted for n1 in term 2",
        "n3 was killed",
        "n3 started in term 2 with entries up to 1 and a vote for nobody, although it had voted for n1",
    ]


def test_of_an_entry_in_question_every_leader_is_told_that_had_another_there() -> None:
    saves = [
        Event(2.0, ("n1",), "appended entry 7", Kind.SAVE, (2,), (7,)),
        Event(4.0, ("n2",), "appended entry 7 too", Kind.SAVE, (3,), (7,)),
        Event(5.0, ("n2",), "appended entry 8", Kind.SAVE, (3,), (8,)),
    ]
    found = told(
        broken(indexes=(7,)), n1=(voted(1.0, "n1"), led(1.0)), n2=(voted(3.0, "n2", 3), led(3.0, 3)), also=saves
    )
    assert found == [
        "n1 became Leader in term 2 with the votes of n1",
        "n1 appended entry 7",
        "n2 became Leader in term 3 with the votes of n2",
        "n2 appended entry 7 too",
    ]


def test_what_nodes_did_alike_is_told_as_one_and_links_by_the_nodes_that_lost_them() -> None:
    links = "n1->n3,n3->n1,n2->n3,n3->n2,client->n3"
    events = list(of_faults([did(1.0, "cut", links=links), did(2.0, "cut", links="n1->n2"), did(3.0, "scenario_end")]))
    assert list(map(str, events)) == ["n3 lost the links with n1 and n2", "n1 lost the links to n2"]
    saves = [Event(2.0 + turn, (node,), "was there", Kind.SAVE, (), (7,)) for turn, node in enumerate(NODES)]
    assert told(broken(indexes=(7,)), also=saves) == ["n1, n2 and n3 were there"]


def test_a_fault_is_told_if_it_lasted_when_its_node_came_into_the_story() -> None:
    over = did(0.1, "kill", node="n1"), did(0.2, "resume", node="n1")
    lasting = did(0.3, "cut", links="n1->n2,n2->n1")
    assert told(broken(terms=(2,)), *over, lasting, n1=(voted(1.0, "n1"),)) == [
        "n1 lost the links with n2",
        "n1 stood for election in term 2",
    ]


def test_the_reign_before_the_terms_in_question_is_told_and_none_before_that() -> None:
    reigns = [record for term in (2, 3, 4) for record in (voted(term, "n1", term), led(term, term))]
    found = told(broken(terms=(4,)), n1=tuple(reigns))
    assert found == [f"n1 became Leader in term {term} with the votes of n1" for term in (3, 4)]


def test_a_change_of_members_is_told_whatever_the_promise_is_about() -> None:
    change = Event(2.0, ("n1",), "let n3 go", Kind.MEMBERS, (2,), (5,))
    assert "n1 let n3 go" in told(broken(terms=(7,)), also=[change])


def test_a_vote_of_who_is_no_voter_does_not_count() -> None:
    members = did(0.1, "membership", index=1, voters=("n1", "n2"), others=("n3",), term=1)
    found = told(
        broken(terms=(2,)), n1=(voted(1.1, "n3"),), n2=(voted(1.1, "n3"),), n3=(members, voted(1.0, "n3"), led(1.2))
    )
    assert found == ["n3 became Leader in term 2 with the votes of n1 and n2 (voters: n1 and n2)"]


def test_a_node_that_lost_what_it_had_committed_is_caught_when_it_starts() -> None:
    life = did(0.5, "term", term=2), voted(0.6, "n3"), did(1.0, "commit", commit_index=4, term=2)
    start = did(3.0, "start", term=2, voted_for="n3", last_index=2)
    found = told(broken(nodes=("n3",), terms=(2,)), did(2.0, "kill", node="n3"), n3=(*life, start))
    assert "n3 started in term 2 with entries up to 2 and a vote for n3, although it had committed up to 4" in found


def test_of_a_run_that_is_over_the_first_digest_that_differs_tells_where_logs_parted() -> None:
    def applied(*digests: str) -> list[Record]:
        return [did(float(index), "applied", index=index, digest=digest) for index, digest in enumerate(digests, 1)]

    (apart,) = of_states({"n1": applied("a", "b", "c"), "n2": applied("a", "x", "y"), "n3": applied("a")})
    assert (str(apart), apart.entries) == ("n2 had applied a different log up to entry 2 than n1", (2,))
    assert list(of_states({"n1": applied("a", "b"), "n2": applied("a")})) == []


def test_where_states_parted_is_told_of_nodes_without_a_trace_too() -> None:
    held = [
        did(1.0, STATE_DIGEST, node=node, index=7, digest=digest) for node, digest in zip(NODES, "aab", strict=True)
    ]
    (apart,) = of_states({}, held)
    assert (apart.who, apart.did) == (("n3",), "had applied a different log up to entry 7 than n1 and n2")


def test_the_first_log_that_differs_is_that_of_the_node_that_applied_it_later_whoever_is_asked_first() -> None:
    late, early = ([did(at_s, "applied", index=1, digest=digest)] for at_s, digest in ((2.0, "x"), (1.0, "a")))
    assert list(map(str, of_states({"n1": late, "n2": early}))) == [
        "n1 had applied a different log up to entry 1 than n2"
    ]


def test_who_starts_in_a_term_that_was_over_for_it_has_forgotten_the_later_one() -> None:
    starts = [did(at_s, "start", term=2, voted_for=None, last_index=0) for at_s in (1.0, 3.0)]
    (again,) = of_traces({"n1": (starts[0], did(2.0, "term", term=5), starts[1])})
    assert (
        str(again) == "n1 started in term 2 with entries up to 0 and a vote for nobody, although it had been in term 5"
    )


def test_who_died_by_itself_went_down_and_an_error_of_the_story_ends_what_is_told() -> None:
    timeline = did(1.0, "died", node="n1", exit_code=1), did(2.0, ERROR), did(3.0, "kill", node="n2")
    assert list(map(str, of_faults(timeline))) == ["n1 exited with status 1"]


def test_a_link_that_two_faults_cut_is_linked_when_both_are_over() -> None:
    cut, one_over = {"links": "n1->n2,n2->n1"}, {"links": "n1->n2,n2->n1", "detail": "cut"}
    timeline = [did(1, "cut", **cut), did(2, "cut", **cut), did(3, ONE_OVER, **one_over), did(4, "heal", **cut)]
    events = [(event.at_s, str(event)) for event in of_faults(timeline)]
    assert events == [(1, "n1 lost the links with n2"), (4, "n1 regained the links with n2")]


def test_a_cut_that_took_the_place_of_another_is_over_with_it_though_the_link_remains_slow() -> None:
    link = {"links": "n1->n2"}
    timeline = [
        did(1, "delay", **link),
        did(2, "cut", **link),
        did(3, "cut", **link),
        did(4, "end", **link, detail="cut"),
    ]
    assert str(list(of_faults(timeline))[-1]) == "n1 regained the links to n2"


def test_a_cut_that_is_over_at_once_takes_what_was_on_its_way() -> None:
    links = {"links": "n1->n2,n2->n1"}
    assert list(map(str, of_faults([did(1, "cut", **links), did(1, "heal", **links)]))) == [
        "n1 lost the messages in flight with n2"
    ]


def test_a_link_that_is_slow_and_then_is_not_was_never_cut() -> None:
    links = {"links": "n1->n2"}
    events = list(map(str, of_faults([did(1, "delay", **links), did(2, "heal", **links)])))
    assert events == ["n1 had slow links to n2", "n1 had healthy links to n2 again"]


def test_rewording_a_finding_leaves_the_events_of_its_explanation_unchanged() -> None:
    trace = tuple(record for term in range(2, 8) for record in (voted(term, "n1", term), led(term, term)))
    events = [*of_traces({"n1": trace}), Event(8.0, ("n2",), "appended entry 7", Kind.SAVE, (7,), (7,))]
    finding = broken(terms=(3,))
    reworded = replace(finding, reason="n2 read entry 7 in term 6 at 5.0", details=("n1 in term 5",))
    before, after = (explain(events, one).events[:-1] for one in (finding, reworded))
    assert before == after
    assert [event.terms for event in after] == [(2,), (3,)]


def test_it_was_decided_in_the_last_moments_after_a_long_time_without_any() -> None:
    saves = [Event(at_s, ("n1",), f"did {at_s}", Kind.SAVE, (), (7,)) for at_s in (1.0, 1.5, 4.0, 6.0, 6.001, 6.002)]
    waited = Event(9.0, ("n1",), "had waited", Kind.MEANWHILE)
    assert explain([*saves, waited], broken(indexes=(7,))).decisive_s == (6.0, 6.002)
    assert explain(saves[:2], broken(indexes=(7,))).decisive_s == (1.0, 1.5)
    assert explain([], broken(indexes=(7,))).decisive_s[0] >= 9.0
