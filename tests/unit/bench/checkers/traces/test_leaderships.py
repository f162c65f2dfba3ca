from __future__ import annotations

import math
from typing import Any

import pytest

from bench.checkers.fault_coverage import faults_hit, some_fault_hit
from bench.checkers.traces.clocks import MAX_RATIO, drift_bounded_until_s, drift_is_bounded
from bench.checkers.traces.leaderships import one_leader_at_a_time
from bench.core.case import NodeSettings, Settings
from bench.core.evidence import Evidence, TraceRecord
from bench.core.operations import Operation, Outcome, Request, Response, WriteAttempt
from bench.core.timeline import (
    Killed,
    Record,
)
from bench.core.verdict import CheckResult, Verdict, combined, worst
from bench.workloads.key_value.durability import acknowledged_writes_survive
from bench.workloads.key_value.requests import Get, Put
from faults.kinds import (
    AnyFault,
    Bandwidth,
    ClockDrift,
    Cut,
    Delay,
    Kill,
    MessageFaults,
    Pause,
    SlowDisk,
)
from faults.kinds.mechanisms import Hits
from node.raft.settings import CLOCK_RATIO
from tests.integration.node_checks import leadership_transfer_is_prompt, no_disruptive_elections
from tests.unit.bench.records import active, in_order, links


def role(at_s: float, name: str, term: int) -> TraceRecord:
    return {"event": "role", "at_s": at_s, "role": name, "term": term}


def lease(at_s: float, until_s: float | None, term: int = 2) -> TraceRecord:
    return {"event": "lease", "at_s": at_s, "until_s": until_s, "term": term}


def leads(at_s: float, term: int, until_s: float | None = 100.0) -> list[TraceRecord]:
    """Return the records of a won election. A lease until None never expires."""
    return [role(at_s, "Leader", term), lease(at_s, until_s, term)]


def cut(since_s: float, until_s: float, messages: int, *names: str) -> list[Record]:
    return active(Cut(links=links(*names)), since_s, until_s, Hits(messages, "message"))


def evidence(*timeline: Record, history: tuple[Operation, ...] = (), **traces: list[TraceRecord]) -> Evidence:
    return Evidence(history, {node: tuple(trace) for node, trace in traces.items()}, timeline)


DONE = Response(Outcome.OK)
NOT_KNOWN = Response(Outcome.UNKNOWN, "ReadTimeout")
ALL = {"a": "1", "b": "2"}
ALL_BUT_ONE = {"a": "1"}


def operation(at_s: float, request: Request, response: Response = DONE, **changes: Any) -> Operation:
    fields = {"client": 0, "node": "n1", "invoked_s": at_s, "completed_s": at_s + 0.1}
    return Operation(request=request, response=response, **{**fields, **changes})


def read(at_s: float, key: str, value: str | None, **changes: Any) -> Operation:
    return operation(at_s, Get(key), Response(Outcome.OK, result=value), **changes)


def test_overlapping_leaders_of_different_terms_are_detected() -> None:
    run = evidence(n1=[*leads(1, 2), role(3.001, "Follower", 2)], n2=leads(3, 3))
    assert one_leader_at_a_time(run).verdict is Verdict.INVALID


@pytest.mark.parametrize(
    ("first", "second", "lasted"),
    [
        ([*leads(1, 2), role(3.212, "Follower", 2)], leads(3, 3), "for 212 ms: n1 in term 2"),
        (leads(1, 2), [*leads(3, 3), role(3.05, "Follower", 3)], "for 50 ms: n1 in term 2"),
        ([*leads(1, 2), role(3.00002, "Follower", 2)], leads(3, 3), "for less than 1 ms: n1 in term 2"),
        (
            leads(1, 2, None),
            leads(3, 3, None),
            "until the end: n1 in term 2 from 1.0000 on; n2 in term 3 from 3.0000 on",
        ),
    ],
)
def test_result_reports_the_length_of_the_overlap(
    first: list[TraceRecord], second: list[TraceRecord], lasted: str
) -> None:
    result = one_leader_at_a_time(evidence(n1=first, n2=second))
    assert result.verdict == Verdict.INVALID
    assert result.at_s == 3
    assert result.reason.startswith(f"two leaders at once {lasted}")
    assert result.notes[0].startswith("any overlap matters")


def test_successive_leaders_are_valid() -> None:
    run = evidence(n1=[*leads(1, 2), role(3, "Follower", 2)], n2=leads(3, 3))
    assert one_leader_at_a_time(run).verdict is Verdict.VALID


def test_leadership_with_an_already_expired_lease_is_ignored() -> None:
    run = evidence(
        n1=[*leads(1, 2), role(3, "Follower", 2)],
        n2=[*leads(2, 3, until_s=0.5), role(0.5, "Follower", 3)],
    )
    assert one_leader_at_a_time(run).verdict is Verdict.VALID


def test_nested_leadership_is_an_overlap() -> None:
    run = evidence(
        n1=[*leads(1, 2), role(9, "Follower", 2)],
        n2=[*leads(3, 3), role(4, "Follower", 3)],
    )
    assert one_leader_at_a_time(run).verdict is Verdict.INVALID


def test_kill_ends_a_leadership() -> None:
    killed = Killed(2, "n1")
    start = {"event": "start", "at_s": 8.0, "term": 2}
    for trace in (leads(1, 2), [*leads(1, 2), start]):
        run = evidence(killed, n1=trace, n2=leads(3, 3))
        assert one_leader_at_a_time(run).verdict is Verdict.VALID


@pytest.mark.parametrize("until_s", [3.5, None])
def test_leadership_lasts_while_the_lease_does(until_s: float | None) -> None:
    run = evidence(n1=leads(1, 2, until_s), n2=leads(3, 3))
    assert one_leader_at_a_time(run).verdict is Verdict.INVALID


@pytest.mark.parametrize("events", [(), (*active(Pause("n1"), 1.4), Killed(5, "n1")), (Killed(5, "n1"),)])
def test_silent_leader_leads_until_its_last_lease_expires(events: tuple[Record, ...]) -> None:
    """A leader that hangs in fsync, starves or is paused cannot record that it stepped down."""
    run = evidence(*events, n1=[*leads(1, 2, until_s=1.5), lease(1.2, 1.7)], n2=leads(1.7, 3))
    assert one_leader_at_a_time(run).verdict is Verdict.VALID
    overlapping = evidence(*events, n1=[*leads(1, 2, until_s=1.5), lease(1.2, 1.8)], n2=leads(1.7, 3))
    assert one_leader_at_a_time(overlapping).verdict is Verdict.INVALID


def test_last_lease_record_wins_even_if_shorter() -> None:
    run = evidence(n1=[*leads(1, 2, until_s=9), lease(2, 2.5)], n2=leads(3, 3))
    assert one_leader_at_a_time(run).verdict is Verdict.VALID


def check_transfer(*successor: TraceRecord, n3: tuple[TraceRecord, ...] = ()) -> CheckResult:
    """Check a transfer from n1 to n2 at 2 s, in term 2."""
    transfer = {"event": "transfer", "at_s": 2.0, "term": 2, "to": "n2"}
    old = [role(1, "Leader", 2), role(2, "Follower", 2), transfer]
    return leadership_transfer_is_prompt(evidence(n1=old, n2=list(successor), n3=list(n3)))


def ended(at_s: float, cause: str, term: int = 2, **by: str) -> TraceRecord:
    return {**role(at_s, "Follower", term), "cause": cause, **by}


def test_higher_term_during_a_lease_is_disruptive() -> None:
    result = no_disruptive_elections(evidence(n1=[role(1, "Leader", 2), ended(2, "higher term", 5, by="n4")]))
    assert result.verdict is Verdict.INVALID
    assert "n4 deposed n1 with term 5 at 2.0000" in result.reason


@pytest.mark.parametrize("cause", ["lease over", "handed over"])
def test_lease_expiry_and_transfer_are_not_disruptive(cause: str) -> None:
    run = evidence(n1=[role(1, "Leader", 2), ended(2, cause)], n2=[role(3, "Leader", 3)])
    assert no_disruptive_elections(run) == CheckResult(
        "no_disruptive_elections", Verdict.VALID, f"2 leaderships, none disrupted, 1 ended by {cause}"
    )


def test_killed_leader_is_not_a_disruption() -> None:
    start = {"event": "start", "at_s": 8.0, "term": 2}
    run = evidence(n1=[role(1, "Leader", 2), start, role(9, "PreCandidate", 2), role(10, "Follower", 3)])
    assert no_disruptive_elections(run).verdict is Verdict.VALID


def test_step_down_without_a_cause_is_unknown() -> None:
    run = evidence(n1=[role(1, "Leader", 2), role(2, "Follower", 2)])
    assert no_disruptive_elections(run).verdict is Verdict.UNKNOWN
    assert no_disruptive_elections(evidence(n1=[])).verdict is Verdict.UNKNOWN


def test_immediate_transfer_is_valid() -> None:
    candidate, leader = role(2.1, "Candidate", 3), role(2.2, "Leader", 3)
    assert check_transfer(candidate, leader).verdict is Verdict.VALID
    assert check_transfer(role(0.1, "PreCandidate", 1), candidate, leader).verdict is Verdict.VALID


@pytest.mark.parametrize(
    ("successor", "other"),
    [
        ((), ()),
        ((role(4, "PreCandidate", 2), role(4.1, "Candidate", 3), role(4.2, "Leader", 3)), ()),
        ((role(2.1, "Candidate", 3), role(4.2, "Leader", 4)), ()),
        ((role(5, "Leader", 4),), (role(4, "Leader", 3), role(4.9, "Follower", 3))),
    ],
    ids=["nobody led", "after a time-out", "in a later term", "after another"],
)
def test_slow_or_failed_transfer_is_detected(
    successor: tuple[TraceRecord, ...], other: tuple[TraceRecord, ...]
) -> None:
    assert check_transfer(*successor, n3=other).verdict is Verdict.INVALID


@pytest.mark.parametrize(
    "check",
    [
        one_leader_at_a_time,
        leadership_transfer_is_prompt,
        acknowledged_writes_survive,
    ],
)
def test_empty_evidence_is_unknown(check: Any) -> None:
    assert check(evidence(n1=[])).verdict is Verdict.UNKNOWN


def test_cut_that_dropped_messages_is_valid() -> None:
    result = faults_hit(evidence(*cut(1, 3, 7, "n1->n2", "n2->n1")))
    assert result.verdict == Verdict.VALID
    assert result.reason == "1 fault affected 7 messages"


IDLE = links("n2->n3", "n3->n2")


@pytest.mark.parametrize(
    "fault",
    [Cut(links=IDLE), Delay(links=IDLE, latency_ms=9), Bandwidth(links=IDLE, rate_kib_s=8), MessageFaults(loss=0.1)],
    ids=lambda fault: type(fault).__name__,
)
def test_fault_on_idle_links_is_unknown(fault: AnyFault) -> None:
    result = faults_hit(evidence(*cut(1, 2, 7, "n1->n2"), *active(fault, 3, 4, Hits(0, "message"))))
    assert result.verdict is Verdict.UNKNOWN
    assert "n2<->n3" in result.reason


@pytest.mark.parametrize(
    ("node", "at_s", "verdict"),
    [
        ("n1", 2.0, Verdict.VALID),
        ("n2", 2.0, Verdict.UNKNOWN),
        ("n1", 0.5, Verdict.UNKNOWN),
        ("n1", 3.0, Verdict.UNKNOWN),
    ],
)
def test_client_cut_counts_only_requests_on_its_link_while_active(node: str, at_s: float, verdict: Verdict) -> None:
    write = operation(at_s, Put("k", "1"), NOT_KNOWN, node=node)
    assert faults_hit(evidence(*cut(1, 3, 0, "client->n1"), history=(write,))).verdict is verdict


@pytest.mark.parametrize(("messages", "verdict"), [(2, Verdict.VALID), (0, Verdict.UNKNOWN)])
def test_overlapping_faults_are_counted_separately(messages: int, verdict: Verdict) -> None:
    delay = active(Delay(links=links("n1->n2"), latency_ms=9), 1, 4, Hits(7, "message"))
    assert faults_hit(evidence(*in_order(*delay, *cut(2, 3, messages, "n1->n2")))).verdict is verdict


def test_client_cut_counts_retries() -> None:
    write = operation(
        0.5,
        Put("k", "1"),
        node="n2",
        merged_attempts=(WriteAttempt("n2", 0.5), WriteAttempt("n1", 2.0), WriteAttempt("n2", 4.0)),
    )
    assert faults_hit(evidence(*cut(1, 3, 0, "client->n1"), history=(write,))).verdict is Verdict.VALID


def test_unhealed_fault_is_unknown() -> None:
    assert faults_hit(evidence(*cut(1, math.inf, 0, "n1->n2"))).verdict is Verdict.UNKNOWN


def test_run_without_link_faults_is_valid() -> None:
    result = faults_hit(evidence(*active(Kill("n1"), 1, 2), Killed(1, "n1")))
    assert result.verdict == Verdict.VALID
    assert result.reason == "1 fault"


def test_the_worst_result_decides() -> None:
    results = [CheckResult("c", verdict, "") for verdict in (Verdict.VALID, Verdict.UNKNOWN, Verdict.INVALID)]
    assert [combined(results[:count]) for count in (1, 2, 3)] == [result.verdict for result in results]


def test_skipped_does_not_worsen_a_verdict() -> None:
    assert worst([Verdict.SKIPPED, Verdict.VALID]) is Verdict.VALID
    assert worst([Verdict.SKIPPED]) is Verdict.SKIPPED


def test_no_results_combine_to_unknown() -> None:
    assert combined([]) is Verdict.UNKNOWN


# Clock drift


def clock(at_s: float, node: str, rate: float, until_s: float = math.inf) -> list[Record]:
    return active(ClockDrift(node, rate), at_s, until_s)


@pytest.mark.parametrize("check", [one_leader_at_a_time, no_disruptive_elections])
@pytest.mark.parametrize("rate", [0.0, 0.4, 2.5])
def test_excessive_drift_leaves_leases_skipped(check: Any, rate: float) -> None:
    disturbed = [*leads(1, 2), ended(3, "higher term", 3, by="n2")]
    result = check(evidence(*clock(0.2, "n1", 1.05, 0.5), *clock(0.5, "n1", rate), n1=disturbed, n2=leads(2, 3)))
    assert result.verdict is Verdict.SKIPPED
    assert "from 0.5000 clocks drifted" in result.reason


def test_violation_before_the_drift_stays_invalid() -> None:
    for at_s, verdict in ((2.0, Verdict.SKIPPED), (2.5, Verdict.INVALID)):
        run = evidence(*clock(at_s, "n1", 0.0), n1=leads(1, 2), n2=leads(2, 3))
        assert one_leader_at_a_time(run).verdict is verdict


@pytest.mark.parametrize("rate", [0.95, 1.0, 1.05])
def test_bounded_drift_excuses_nothing(rate: float) -> None:
    run = evidence(*clock(0.5, "n1", rate), n1=leads(1, 2), n2=leads(2, 3))
    assert one_leader_at_a_time(run).verdict is Verdict.INVALID


def test_drift_bound_includes_the_usual_clock_spread() -> None:
    for spread, is_excessive in ((0.0, False), (0.05, True)):
        run = Evidence((), {}, tuple(clock(0.5, "n1", 1.07)), settings=Settings(node=NodeSettings(clock_spread=spread)))
        assert math.isfinite(drift_bounded_until_s(run)) is is_excessive


def test_drift_bound_matches_the_node() -> None:
    assert MAX_RATIO == CLOCK_RATIO
    assert drift_is_bounded([1.0, 1.0, MAX_RATIO])
    assert not drift_is_bounded([1.0, 1.01 * MAX_RATIO])
    assert not drift_is_bounded([0.0, 1.0])


@pytest.mark.parametrize(
    ("missed", "in_random_schedule"),
    [
        (active(SlowDisk("n2", 5), 3, 4, Hits(0, "fsync", "it missed", by_chance=True)), Verdict.VALID),
        (active(SlowDisk("n2", 5), 3, 4, Hits(0, "fsync", "it missed")), Verdict.UNKNOWN),
        (active(Cut(sources=("n2",)), 3, 4, Hits(0, "message")), Verdict.UNKNOWN),
    ],
)
def test_random_schedule_tolerates_only_a_miss_by_chance(missed: list[Record], in_random_schedule: Verdict) -> None:
    with_a_kill = evidence(*active(Kill("n1"), 1, 2), *missed)
    assert faults_hit(with_a_kill).verdict == Verdict.UNKNOWN
    assert some_fault_hit(with_a_kill).verdict == in_random_schedule
