"""The events that fit on a screen."""

from __future__ import annotations

from dataclasses import replace

import pytest

from bench.core.case import PlannedRound
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome, Response
from bench.core.timeline import Converged, Killed, Record, Remark, RoundEnded, Started
from bench.core.verdict import Anomaly, CheckResult, Verdict
from bench.report.brief import events, may_be_logged
from bench.report.causes import MAX_ESSENTIAL_EVENTS, Explanation, explain
from bench.workloads.key_value.requests import Get, Put
from faults.kinds import Pause, PowerLoss, Reset, Strand
from tests.unit.bench.records import NODES, active, in_order, links

WRITE = Operation(0, "n1", Put("x", "2"), Response(Outcome.OK), 20, 20.1)
READ = Operation(1, "n1", Get("x"), Response(Outcome.OK), 900, 900.1)
LOST = CheckResult("check", Verdict.INVALID, "lost x", 900.1).citing(WRITE, READ)
ROUNDS = (RoundEnded(10, 0, PlannedRound("passed")), RoundEnded(901, 10, PlannedRound("failed")))


def explained(*records: Record, has_traces: bool = False) -> Explanation:
    evidence = Evidence((WRITE, READ), {"n1": ()} if has_traces else {}, in_order(*ROUNDS, *records))
    return explain(LOST, evidence, 901)


def times_s(explanation: Explanation, rows: int = 1) -> list[float]:
    _, *lines = events(explanation, rows)
    return [float(line.split()[0]) for line in lines]


@pytest.mark.parametrize("has_traces", [False, True])
def test_the_shortest_explanation_has_the_operations_and_each_fault_since_the_last_checks(has_traces: bool) -> None:
    pauses = *active(Pause("n2"), 1, 2), *active(Pause("n3"), 11, 12)
    power_loss = *active(PowerLoss(("n1",)), 30, 31), Killed(30.1, "n1")
    resets = *active(Reset(links=links("n2->n3")), 40, 40), *active(Reset(links=links("n2->n3")), 50, 50)
    assert times_s(explained(*pauses, *power_loss, *resets, has_traces=has_traces)) == [11, 12, 20, 30, 40, 50, 900]


@pytest.mark.parametrize(("records", "shown"), [((), [19, 21, 31]), ((Converged(25, 24, NODES),), [31])])
def test_an_outage_shows_the_fault_that_left_a_node_behind(records: tuple[Record, ...], shown: list[float]) -> None:
    rounds = RoundEnded(30, 10, PlannedRound("passed")), RoundEnded(60, 30, PlannedRound("failed"))
    pauses = *active(Pause("n1"), 11, 12), *active(Pause("n2"), 19, 21), *active(Pause("n3"), 31)
    outage = CheckResult("check", Verdict.OUTAGE, "", 42, since_s=32)
    assert times_s(explain(outage, Evidence((WRITE,), {}, in_order(*rounds, *pauses, *records)), 60)) == shown


def test_a_strand_for_ever_of_an_earlier_round_is_shown_until_its_link_is_reset() -> None:
    strand = active(Strand(links=links("n1->n2"), forever=True), 1, 2)
    assert times_s(explained(*strand)) == [1, 20, 900]
    assert times_s(explained(*strand, *active(Reset(links=links("n1->n2")), 3, 3))) == [20, 900]


def test_the_latest_other_events_fill_the_remaining_rows() -> None:
    explanation = explained(*(Remark(at_s, f"step {at_s}") for at_s in range(30, 40)))
    assert times_s(explanation, rows=7) == [20, 36, 37, 38, 39, 900]
    assert "(6 of 12; the report has all)" in events(explanation, rows=7)[0]


def test_only_the_whole_explanation_has_hundreds_of_faults() -> None:
    explanation = explained(*(Killed(at_s, "n1") for at_s in range(100, 300)))
    assert "\n".join(events(explanation)).count("was killed") == 200
    assert len(times_s(explanation)) == MAX_ESSENTIAL_EVENTS
    assert WRITE.invoked_s in times_s(explanation)


@pytest.mark.parametrize(("node", "at_s", "expected"), [("n1", 30, True), ("n1", 10, False), ("n2", 30, False)])
def test_a_stale_read_shows_logs_if_its_node_restarted_after_the_write(node: str, at_s: float, expected: bool) -> None:
    evidence = Evidence((WRITE, READ), {}, in_order(Started(at_s, node)))
    assert may_be_logged(replace(LOST, anomaly=Anomaly.STALE_READ), evidence) is expected
