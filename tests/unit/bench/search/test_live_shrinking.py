"""Shrinking on real processes, where a failure recurs only sometimes."""

from __future__ import annotations

from collections.abc import Generator, Iterable
from pathlib import Path

from bench.core.case import Case
from bench.core.schedule import Crash, Pause, Schedule
from bench.core.verdict import Finding, Verdict
from bench.runs.runner import Run
from bench.search.live import shrink_live
from bench.search.trial import Violation

NODES = ("n1", "n2", "n3")
FAULTS = (Pause(at_s=1, for_s=1, node="n1"), Crash(at_s=2, for_s=1, node="n2"), Pause(at_s=3, for_s=1, node="n3"))
CASE = Case(schedule=Schedule(nodes=NODES, members=NODES, length_s=5, faults=FAULTS))
LOST_WRITE, OTHER_BUG = Finding("lost_write", Verdict.INVALID, ""), Finding("other", Verdict.INVALID, "")


def test_intermittent_failure_keeps_the_fault_it_needs() -> None:
    def run_cases(cases: Iterable[Case]) -> Generator[Run, None, None]:
        for number, case in enumerate(cases):
            crashes = any(isinstance(fault, Crash) for fault in case.schedule.faults)
            yield Run("try", Path(), (OTHER_BUG, LOST_WRITE) if crashes and number % 2 else (OTHER_BUG,), 0, None)

    *_, smallest = shrink_live(Violation(CASE, LOST_WRITE), run_cases)
    assert [type(fault) for fault in smallest.case.schedule.faults] == [Crash]
    assert smallest.minimal
