"""The summary of each node's activity in the explanation of a liveness violation."""

from __future__ import annotations

from bench.core.evidence import Evidence, TraceRecord
from bench.core.operations import Outcome, Response
from bench.core.text.events import Event, EventKind, of_traces
from bench.core.timeline import (
    Killed,
    Started,
)
from bench.core.verdict import CheckResult, Verdict
from bench.report.causes import select_causes
from bench.workloads.key_value.requests import Freshness, Get
from faults.kinds import (
    Cut,
    Pause,
)
from tests.unit.bench.operations import operation
from tests.unit.bench.records import active, links


def traced(at_s: float, event: str, **fields: object) -> TraceRecord:
    return {"at_s": at_s, "event": event, **fields}


def became(at_s: float, role: str, term: int) -> TraceRecord:
    return traced(at_s, "role", role=role, term=term)


(CUT,) = active(Cut(links=links("n1->n2", "n2->n1")), 1.0)
"""The last fault, 20 s before the violation."""


def explained(evidence: Evidence, since_s: float = 0.0) -> tuple[Event, ...]:
    result = CheckResult("liveness", Verdict.INVALID, "no progress", since_s=since_s)
    return select_causes(result, evidence, of_traces(evidence.traces), 21.0).events


def summaries(evidence: Evidence) -> list[str]:
    return [str(event) for event in explained(evidence) if event.kind is EventKind.SUMMARY]


def test_stable_role_is_shown_with_its_duration() -> None:
    traces = {
        "n1": (became(0.5, "Leader", 2),),
        "n2": (traced(0.4, "term", term=2),),
        "n3": (traced(0.4, "term", term=3), became(6.0, "PreCandidate", 3)),
    }
    assert summaries(Evidence((), traces, (CUT,))) == [
        "n1 had been Leader in term 2 for 20.0 s and committed nothing",
        "n2 had been Follower of n1 in term 2 for 20.0 s",
        "n3 had been PreCandidate in term 3 for 15.0 s",
    ]


def test_leader_is_stalled_only_without_commits_in_period() -> None:
    def leads(*committed_s: float) -> list[str]:
        commits = (traced(at_s, "commit", term=2, commit_index=index) for index, at_s in enumerate(committed_s, 1))
        return summaries(Evidence((), {"n1": (became(0.5, "Leader", 2), *commits)}, (CUT,)))

    assert leads(0.6) == ["n1 had been Leader in term 2 for 20.0 s and committed nothing"]
    assert leads(0.6, 5.0) == ["n1 had been Leader in term 2 for 20.0 s"]


def test_down_or_paused_state_replaces_role() -> None:
    start = traced(0.1, "start", term=1, voted_for=None, last_index=0)
    traces = {
        "n1": (start, became(0.5, "Leader", 2)),
        "n2": (start, traced(0.4, "term", term=2)),
        "n3": (start, traced(1.0, "start", term=2, voted_for=None, last_index=0)),
    }
    timeline = (*(Killed(1.0, node) for node in ("n1", "n3")), Started(1.0, "n3"), *active(Pause("n2"), 1.0))
    assert summaries(Evidence((), traces, timeline)) == [
        "n1 had been down for 20.0 s",
        "n2 had been paused for 20.0 s",
        "n3 had been Follower of n1 in term 2 for 20.0 s",
    ]


def test_node_killed_at_end_of_period_counts_as_up() -> None:
    evidence = Evidence((), {"n1": (became(0.5, "Leader", 2),)}, (CUT, Killed(20.0, "n1")))
    assert summaries(evidence) == ["n1 had been Leader in term 2 for 19.0 s and committed nothing"]


def test_period_starts_at_the_results_since_s() -> None:
    evidence = Evidence((), {"n1": (became(0.5, "Leader", 2),)}, (CUT,))
    events = explained(evidence, 18.5)
    assert [str(event) for event in events if event.kind is EventKind.SUMMARY] == [
        "n1 had been Leader in term 2 for 2.5 s and committed nothing"
    ]


def test_repeated_elections_are_counted_and_first_is_shown() -> None:
    terms = [traced(2.0 * term, "term", term=term) for term in range(1, 11)]
    roles = [became(2.0 * term, role, term) for term in range(1, 11) for role in ("Leader", "Follower")]
    evidence = Evidence((), {"n1": tuple(sorted([*terms, *roles], key=lambda record: record["at_s"]))}, (CUT,))
    assert summaries(evidence) == ["n1 had seen 10 terms in 20.0 s, campaigned in 0 and led 10"]
    events = list(explained(evidence))
    assert [event.terms for event in events if event.kind is EventKind.ELECTED] == [(1,)]


def test_only_never_served_client_is_shown() -> None:
    get = Get("k", Freshness.LINEARIZABLE)
    late = [operation(at_s, get, Response(Outcome.UNKNOWN, "timeout")) for at_s in (2.0, 7.0)]
    served = operation(9.0, get, Response(Outcome.OK))
    assert summaries(Evidence(tuple(late), {}, (CUT,))) == [
        "n1 failed to serve client 0's linearizable get k 2 times: timeout"
    ]
    assert summaries(Evidence((*late, served), {}, (CUT,))) == []
