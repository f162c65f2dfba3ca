"""Shrinking on real processes, where a failure recurs only sometimes."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from bench.core.case import Case, PlannedRound, Rounds
from bench.core.coverage import Coverage
from bench.core.schedule import Schedule
from bench.core.timeline import RoundEnded
from bench.core.verdict import Anomaly, Finding, Verdict
from bench.runs.runner import Run
from bench.search.case_result import CaseResult
from bench.search.pool import WorkerPool, this_process
from bench.search.shrink import ShrinkProgress
from bench.search.worlds import Live
from faults.kinds import Crash, Pause
from tests.unit.bench.cases import rounds_of

NODES = ("n1", "n2", "n3")
FAULTS = (Pause(at_s=1, for_s=1, node="n1"), Crash(at_s=2, for_s=1, node="n2"), Pause(at_s=3, for_s=1, node="n3"))
CASE = Case(body=Schedule(nodes=NODES, members=NODES, length_s=5, faults=FAULTS))
PLANNED = tuple(map(PlannedRound, "abcdef"))
LOST_WRITE, OTHER_BUG = Finding("lost_write", Verdict.INVALID, ""), Finding("other", Verdict.CRASH, "")


def shrink(case: Case, fails: Callable[[Case], bool]) -> ShrinkProgress:
    """Shrink a lost write that shows only in the ending, in a system that also crashes in every run."""

    class Scripted(Live):
        @contextmanager
        def workers(self, tasks_per_worker: int = 1) -> Iterator[WorkerPool]:
            yield this_process()

        def record(self, case: Case, on_failure: object = None) -> Run:
            played = tuple(
                RoundEnded(number + 1, number, planned)
                for number, planned in enumerate(case.body.entries)
                if isinstance(planned, PlannedRound)
            )
            findings = (OTHER_BUG, LOST_WRITE) if fails(case) else (OTHER_BUG,)
            return Run("try", Path(), findings, 0, None, coverage=Coverage(rounds=played))

    *_, smallest = Scripted().shrink(CaseResult(case, LOST_WRITE, run=Scripted().record(case)))
    return smallest


def test_a_schedule_keeps_the_fault_it_needs() -> None:
    smallest = shrink(CASE, lambda case: any(isinstance(fault, Crash) for fault in case.schedule.faults))
    assert ([type(fault) for fault in smallest.case.schedule.faults], smallest.minimal) == ([Crash], True)


def test_an_intermittent_failure_keeps_the_round_it_needs() -> None:
    smallest = shrink(
        Case(body=Rounds(rounds=PLANNED)),
        lambda case: (rounds_of(case).rounds * rounds_of(case).repeat).count(PLANNED[1]) > 2,
    )
    assert (smallest.case.body.entries, smallest.minimal) == ((PLANNED[1],), True)


def test_a_failure_that_needs_two_rounds_keeps_both() -> None:
    smallest = shrink(Case(body=Rounds(rounds=PLANNED)), lambda case: {*case.body.entries} >= {*PLANNED[-2:]})
    assert {*PLANNED[-2:]} <= {*smallest.case.body.entries} < {*PLANNED}


@pytest.mark.parametrize(
    ("found", "shrunk", "repeats"),
    [
        (Anomaly.LOST_WRITE, Anomaly.LOST_WRITE, True),
        (Anomaly.LOST_WRITE, Anomaly.STALE_READ, False),
        (Anomaly.LOST_WRITE, Anomaly.LOST_OR_STALE, False),
        (Anomaly.LOST_OR_STALE, Anomaly.LOST_WRITE, True),
        (None, None, False),
    ],
)
def test_another_check_must_prove_the_same_anomaly(
    found: Anomaly | None, shrunk: Anomaly | None, repeats: bool
) -> None:
    original = CaseResult(CASE, Finding("one", Verdict.INVALID, "", anomaly=found))
    smaller = CaseResult(CASE, Finding("another", Verdict.INVALID, "", anomaly=shrunk))
    assert smaller.repeats(original) == repeats
