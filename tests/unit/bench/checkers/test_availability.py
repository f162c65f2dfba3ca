"""Write outages are reported with their faults and never fail a run."""

from __future__ import annotations

import math

import pytest

from bench.checkers import availability
from bench.checkers.availability import too_few_successes
from bench.core.evidence import Evidence, TraceRecord
from bench.core.faults import (
    Cut,
)
from bench.core.operations import Access, Invoke, Operation, Outcome, Response, Try
from bench.core.timeline import (
    Killed,
    Record,
    ScenarioEnded,
)
from bench.core.verdict import Finding, Verdict
from bench.workloads.key_value.requests import Get, Put
from tests.unit.bench.records import active, links

OK = Response(Outcome.OK)
REFUSED = Response(Outcome.FAILED, "not leader")
LOST = Response(Outcome.UNKNOWN, "no response")


def write(since_s: float, until_s: float, response: Response = OK, *tries: Try) -> Operation:
    return Operation(0, "n1", Put("k", "v"), response, since_s, until_s, tries)


def check(*history: Operation, timeline: tuple[Record, ...] = (), **traces: tuple[TraceRecord, ...]) -> Finding:
    finding = availability(Evidence(history, traces, timeline))
    assert finding.verdict is Verdict.VALID
    return finding


KILLED = (Killed(3.1, "n1"), ScenarioEnded(9.0))


def test_longest_outage_is_reported_with_its_fault() -> None:
    finding = check(write(3.0, 3.102), write(3.05, 4.95), timeline=KILLED)
    assert finding.reason == "longest 1.85 s without an acknowledgement, from 3.102, since 3.1000 n1 is down"


def test_only_faults_that_overlap_the_outage_are_listed() -> None:
    cut = active(Cut(links=links("n1->n2")), 2.0, 2.5)
    finding = check(write(2.9, 3.0), write(2.95, 4.0), timeline=(*cut, *KILLED))
    assert finding.reason.endswith("from 3.000, since 3.1000 n1 is down")


def test_outage_without_a_fault_is_reported() -> None:
    assert (
        check(write(1.0, 2.5)).reason == "longest 1.50 s without an acknowledgement, from 1.000, with no active fault"
    )


def test_retries_after_a_rejection_extend_the_outage() -> None:
    finding = check(write(1.0, 1.1, REFUSED), write(1.6, 1.7, LOST), write(2.2, 2.3))
    assert finding.reason.startswith("longest 1.30 s without an acknowledgement, from 1.000")


def test_idle_time_is_not_an_outage() -> None:
    served = check(write(1.0, 1.2), write(50.0, 50.1))
    assert served.reason.startswith("longest 0.20 s")
    refused = check(write(1.0, 1.2, REFUSED), write(50.0, 50.1))
    assert refused.reason.startswith("longest 0.20 s")


def test_pause_after_a_success_is_not_an_outage() -> None:
    assert check(write(1.0, 1.2), write(1.9, 1.95)).reason.startswith("longest 0.20 s")


def test_writes_after_the_scenario_ends_are_ignored() -> None:
    assert check(write(9.5, 9.9), timeline=KILLED).reason == "no write was attempted"


def test_outage_spans_all_attempts_of_a_write() -> None:
    finding = check(write(1.0, 9.0, OK, Try("n1", 1.0), Try("n2", 5.0)))
    assert finding.reason.startswith("longest 8.00 s without an acknowledgement, from 1.000")


def test_pending_write_counts_until_the_scenario_ends() -> None:
    finding = check(write(4.0, math.inf, LOST), timeline=KILLED)
    assert "; longest 5.00 s without an acknowledgement, from 4.000" in finding.reason


@pytest.mark.parametrize("reason", Put.REFUSALS)
def test_state_machine_refusal_ends_an_outage(reason: str) -> None:
    finding = check(write(1.0, 2.0, Response(Outcome.FAILED, reason)), write(1.5, 3.0))
    assert finding.reason.startswith("longest 1.00 s")


def test_details_list_other_outages_except_short_ones() -> None:
    finding = check(write(1.0, 2.0), write(10.0, 13.0), write(20.0, 20.5), write(30.0, 30.01))
    assert finding.reason.startswith("longest 3.00 s")
    assert [line[:11] for line in finding.details] == ["then 1.00 s", "then 0.50 s"]


def test_long_fault_list_is_truncated() -> None:
    down = tuple(Killed(at_s, node) for at_s, node in ((1.1, "n1"), (1.2, "n2"), (1.3, "n3"), (1.4, "n4")))
    finding = check(write(1.0, 9.0), timeline=down)
    assert finding.reason.endswith("since 1.1000 n1 is down, since 1.2000 n2 is down, and 2 more faults")


def test_run_without_writes_is_valid() -> None:
    read = Operation(0, "n1", Get("k"), LOST, 1.0, 9.0)
    assert check(read).reason == check().reason == "no write was attempted"


def test_total_outage_is_reported_first() -> None:
    finding = check(write(1.0, 2.0, LOST), write(2.1, 3.0, LOST))
    assert finding.reason.startswith("no write was ever acknowledged; longest 2.00 s without an acknowledgement")


@pytest.mark.parametrize(
    ("served", "failed", "reads", "findings"),
    [(1, 99, 0, 1), (1, 99, 100, 1), (0, 5, 0, 0), (5, 20, 0, 0), (20, 5000, 0, 0)],
)
def test_a_run_needs_enough_successes(served: int, failed: int, reads: int, findings: int) -> None:
    put, ok, lost = Invoke("put"), Response(Outcome.OK), Response(Outcome.UNKNOWN, "status 500")
    calls = [(put, ok)] * served + [(put, lost)] * failed + [(Invoke("get", access=Access.FRESH_READ), ok)] * reads
    history = tuple(Operation(0, "n1", request, response, 0.0, 1.0) for request, response in calls)
    found = too_few_successes(Evidence(history, {}, ()))
    assert [(it.verdict, "1 of 100 writes" in it.reason) for it in found] == [(Verdict.UNKNOWN, True)] * findings
