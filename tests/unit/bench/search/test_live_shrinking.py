"""Shrinking on real processes, where a failure recurs only sometimes."""

from __future__ import annotations

import itertools
from contextlib import nullcontext
from pathlib import Path

from bench.core.case import Case
from bench.core.faults import Crash, Pause
from bench.core.schedule import Schedule
from bench.core.verdict import Finding, Verdict
from bench.runs.runner import Run
from bench.search.pool import THIS_PROCESS, Workers
from bench.search.trial import Trial
from bench.search.worlds import Live

NODES = ("n1", "n2", "n3")
FAULTS = (Pause(at_s=1, for_s=1, node="n1"), Crash(at_s=2, for_s=1, node="n2"), Pause(at_s=3, for_s=1, node="n3"))
CASE = Case(schedule=Schedule(nodes=NODES, members=NODES, length_s=5, faults=FAULTS))
LOST_WRITE, OTHER_BUG = Finding("lost_write", Verdict.INVALID, ""), Finding("other", Verdict.INVALID, "")


def test_intermittent_failure_keeps_the_fault_it_needs() -> None:
    numbers = itertools.count()

    class Intermittent(Live):
        def workers(self, tasks_per_worker: int = 1) -> nullcontext[Workers]:
            return nullcontext(THIS_PROCESS)

        def record(self, case: Case) -> Run:
            fails = any(isinstance(fault, Crash) for fault in case.schedule.faults) and next(numbers) % 2
            return Run("try", Path(), (OTHER_BUG, LOST_WRITE) if fails else (OTHER_BUG,), 0, None)

    *_, smallest = Intermittent().shrink(Trial(CASE, LOST_WRITE))
    assert [type(fault) for fault in smallest.case.schedule.faults] == [Crash]
    assert smallest.minimal
