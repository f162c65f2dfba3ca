"""How nodes spent the time in which nothing came of what they owed."""

from __future__ import annotations

from bench.core.events import Event, Kind, of_traces
from bench.core.evidence import Evidence, Record
from bench.core.operations import Freshness, Get, Outcome, Response
from bench.core.verdict import Finding, Verdict
from bench.report.causes import select_causes
from tests.unit.bench.checkers.operations import asked_for


def did(at_s: float, event: str, **fields: object) -> Record:
    return {"at_s": at_s, "event": event, **fields}


def became(at_s: float, role: str, term: int) -> Record:
    return did(at_s, "role", role=role, term=term)


CUT = did(1.0, "cut", links="n1->n2,n2->n1", detail="blackhole")
"""The last thing that is done to the cluster: 20 s follow."""


def explained(evidence: Evidence, since_s: float = 0.0) -> tuple[Event, ...]:
    finding = Finding("liveness", Verdict.INVALID, "no progress", since_s=since_s)
    return select_causes(finding, evidence, of_traces(evidence.traces), 21.0).events


def told(evidence: Evidence) -> list[str]:
    return [str(event) for event in explained(evidence) if event.kind is Kind.MEANWHILE]


def test_who_did_one_thing_all_the_time_is_told_of_with_that_and_since_when() -> None:
    traces = {
        "n1": (became(0.5, "Leader", 2),),
        "n2": (did(0.4, "term", term=2),),
        "n3": (did(0.4, "term", term=3), became(6.0, "PreCandidate", 3)),
    }
    assert told(Evidence((), traces, (CUT,))) == [
        "n1 had been Leader in term 2 for 20.0 s and committed nothing",
        "n2 had been Follower of n1 in term 2 for 20.0 s",
        "n3 had been PreCandidate in term 3 for 15.0 s",
    ]


def test_a_leader_is_told_to_commit_nothing_only_if_it_did_not_in_that_time() -> None:
    def leads(*committed_s: float) -> list[str]:
        commits = (did(at_s, "commit", term=2, commit_index=turn) for turn, at_s in enumerate(committed_s, 1))
        return told(Evidence((), {"n1": (became(0.5, "Leader", 2), *commits)}, (CUT,)))

    assert leads(0.6) == ["n1 had been Leader in term 2 for 20.0 s and committed nothing"]
    assert leads(0.6, 5.0) == ["n1 had been Leader in term 2 for 20.0 s"]


def test_who_was_down_or_paused_is_told_of_with_that_and_not_with_what_it_was_before() -> None:
    life = did(0.1, "start", term=1, voted_for=None, last_index=0)
    traces = {
        "n1": (life, became(0.5, "Leader", 2)),
        "n2": (life, did(0.4, "term", term=2)),
        "n3": (life, did(1.0, "start", term=2, voted_for=None, last_index=0)),
    }
    timeline = (*(did(1.0, "kill", node=node) for node in ("n1", "n3")), did(1.0, "pause", node="n2"))
    assert told(Evidence((), traces, timeline)) == [
        "n1 had been down for 20.0 s",
        "n2 had been paused for 20.0 s",
        "n3 had been Follower of n1 in term 2 for 20.0 s",
    ]


def test_who_is_killed_when_the_quiet_time_ends_was_up_in_it() -> None:
    evidence = Evidence((), {"n1": (became(0.5, "Leader", 2),)}, (CUT, did(20.0, "kill", node="n1")))
    assert told(evidence) == ["n1 had been Leader in term 2 for 19.0 s and committed nothing"]


def test_where_the_finding_names_an_instant_the_time_since_then_is_told() -> None:
    evidence = Evidence((), {"n1": (became(0.5, "Leader", 2),)}, (CUT,))
    events = explained(evidence, 18.5)
    assert [str(event) for event in events if event.kind is Kind.MEANWHILE] == [
        "n1 had been Leader in term 2 for 2.5 s and committed nothing"
    ]


def test_of_what_was_tried_again_and_again_the_first_is_told_and_how_often() -> None:
    terms = [did(2.0 * term, "term", term=term) for term in range(1, 11)]
    reigns = [became(2.0 * term, role, term) for term in range(1, 11) for role in ("Leader", "Follower")]
    evidence = Evidence((), {"n1": tuple(sorted([*terms, *reigns], key=lambda record: record["at_s"]))}, (CUT,))
    assert told(evidence) == ["n1 had seen 10 terms in 20.0 s, stood in 0 and led 10"]
    events = list(explained(evidence))
    assert [event.terms for event in events if event.kind is Kind.LEADS] == [(1,)]


def test_a_client_that_was_never_served_is_told_of_and_one_that_was_in_the_end_is_not() -> None:
    get = Get("k", Freshness.LINEARIZABLE)
    late = [asked_for(at_s, get, Response(Outcome.UNKNOWN, "timeout")) for at_s in (2.0, 7.0)]
    served = asked_for(9.0, get, Response(Outcome.OK))
    assert told(Evidence(tuple(late), {}, (CUT,))) == [
        "n1 failed to serve client 0's linearizable get k 2 times: timeout"
    ]
    assert told(Evidence((*late, served), {}, (CUT,))) == []
