"""Parallel runs of cases on real processes, where a failure recurs only with some probability."""

from __future__ import annotations

import itertools
import os
import signal
import threading
import time
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import closing, contextmanager
from pathlib import Path

import msgspec

from bench.core.case import Case
from bench.core.verdict import Verdict, Visibility, first_violation
from bench.runs import store
from bench.runs.runner import Run, run_case
from bench.search.pool import processes
from bench.search.reductions import LIVE_PASSES
from bench.search.shrink import ShrinkProgress, shrink
from bench.search.trial import Violation
from bench.systems.forkserver import preload
from faults.lifeline import die_with_parent
from faults.processes import launch
from faults.signals import interrupting

ATTEMPTS_PER_CASE = 2
ATTEMPT_LENGTH_S = 15.0
"""An attempt repeats a short schedule for up to this long, to hit a rare failure without starting more clusters."""

RunCases = Callable[[Iterable[Case]], Generator[Run, None, None]]
"""Runs cases and yields each run as it ends. The folders of VALID runs are removed."""


@contextmanager
def live_pool(runs: Path, name: str, visibility: Visibility, jobs: int | None) -> Iterator[RunCases]:
    """Start workers for `jobs` clusters at once, by default one per two cores. Leaving the block interrupts them.

    Each cluster needs a process of its own, because a time limit can only interrupt a main thread.
    """
    jobs = jobs or max(1, (os.cpu_count() or 1) // 2)

    def run_cases(cases: Iterable[Case]) -> Generator[Run, None, None]:
        submitted = (pool.submit(_run, case, runs, name, visibility) for case in cases)
        running: set[Future[Run]] = set()
        while running := running | set(itertools.islice(submitted, jobs - len(running))):
            ended, running = wait(running, return_when=FIRST_COMPLETED)
            yield from (future.result() for future in ended)

    with processes(jobs, _start_worker) as pool:
        yield run_cases


def rounds_of(case: Case) -> int:
    """Return how many times an attempt repeats the schedule while shrinking."""
    return max(1, int(ATTEMPT_LENGTH_S / max(1.0, case.schedule.length_s)))


def repeated(case: Case, rounds: int) -> Case:
    return case if rounds == 1 else msgspec.structs.replace(case, schedule=case.schedule.repeated(rounds))


def shrink_live(violation: Violation, run_cases: RunCases) -> Iterator[ShrinkProgress]:
    """Shrink on real processes. A smaller case is accepted if one of its attempts has the same violation."""

    def fails(case: Case) -> Violation | None:
        with closing(run_cases([repeated(case, rounds_of(case))] * ATTEMPTS_PER_CASE)) as attempts:
            for run in attempts:
                if finding := first_violation(run.findings, violation.fingerprint):
                    return Violation(case, finding, run_folder=run.folder)
        return None

    return shrink(violation, lambda cases: map(fails, cases), seeds=(), passes=LIVE_PASSES)


_terminated = threading.Event()


def _start_worker() -> None:
    die_with_parent()
    # An idle worker must not die of SIGTERM: it would keep the queue's lock, and the others would wait for ever.
    signal.signal(signal.SIGTERM, lambda *_: _terminated.set())
    preload()
    # Wait for the forkserver's imports. On a busy machine they would use up Toxiproxy's startup timeout.
    launch(time.sleep, (0,), name="first").join()


def _run(case: Case, runs: Path, name: str, visibility: Visibility) -> Run:
    with interrupting():
        if _terminated.is_set():
            raise KeyboardInterrupt
        run = run_case(case, runs=runs, world="live", name=name, visibility=visibility)
    if run.verdict is Verdict.VALID:
        store.remove(run.folder)
    return run
