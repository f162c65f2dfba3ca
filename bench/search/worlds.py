"""The two worlds of a search. Each runs a case, starts workers and shrinks; all else is the same for both."""

from __future__ import annotations

import gc
import math
import os
import signal
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Generator, Iterable, Iterator
from contextlib import AbstractContextManager, closing, nullcontext
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import ClassVar

from bench.core.case import Case
from bench.core.timeline import PointsSearched
from bench.core.verdict import Verdict, Visibility, first_violation
from bench.runs import store
from bench.runs.runner import Run, run_case
from bench.search.load import ClusterCount, most_clusters
from bench.search.pool import THIS_PROCESS, Workers, processes
from bench.search.reductions import live_passes, with_points
from bench.search.shrink import ShrinkProgress, shrink
from bench.search.trial import Trial, fails_with_most_seeds, run_trial
from bench.systems import find_system
from bench.systems.forkserver import preload
from faults.processes.lifeline import die_with_parent
from faults.processes.managed import launch
from faults.processes.signals import interrupting

GC_THRESHOLD = 100_000
"""Allocations between garbage collections; Python's default is 700."""
REPRODUCTION_TRIES = 10
ATTEMPTS_PER_CASE = 2
ATTEMPT_LENGTH_S = 15.0
"""An attempt repeats a short schedule for up to this long, to hit a rare failure without starting more clusters."""


@dataclass(frozen=True)
class World(ABC):
    """A way to run cases, `jobs` at once. Runs are stored in `runs` under `name`. Workers receive it as a pickle."""

    NAME: ClassVar[str]
    IS_DETERMINISTIC: ClassVar[bool]
    TASKS_PER_WORKER: ClassVar[int]
    """The tasks that a search keeps in flight for each worker."""
    CORES_PER_WORKER: ClassVar[int]
    SHRINK_S: ClassVar[float]
    """The default time limit for shrinking."""

    runs: Path = Path("runs")
    name: str = "explore"
    visibility: Visibility = Visibility.WHITE_BOX
    jobs: int | None = None
    keep_all: bool = False
    """Whether to keep the runs of live cases that pass."""

    @property
    def worker_count(self) -> int:
        return self.jobs or max(1, (os.cpu_count() or 1) // self.CORES_PER_WORKER)

    @abstractmethod
    def run(self, case: Case) -> Trial:
        """Run the case on one of the `workers`, and store its run only if that is needed as evidence."""

    @abstractmethod
    def workers(self, tasks_per_worker: int = 1) -> AbstractContextManager[Workers]:
        """Start workers on this machine. Leaving the block interrupts them. Raises UserError if one dies."""

    @abstractmethod
    def reproduce(self, case: Case) -> Iterator[Trial]:
        """Yield stored runs of the case, until one fails or more tries are pointless."""

    @abstractmethod
    def shrink(self, failed: Trial) -> Generator[ShrinkProgress, None, None]:
        """Shrink the case of a failed trial, yielding the progress after each try."""

    def record(self, case: Case) -> Run:
        """Run the case in this process, and store its run whatever the verdict."""
        return run_case(case, runs=self.runs, world=self.NAME, name=self.name, visibility=self.visibility)


class Simulated(World):
    """Virtual time. Cases run in memory, because a replay gives the same run."""

    NAME, IS_DETERMINISTIC = "simulated", True
    TASKS_PER_WORKER, CORES_PER_WORKER, SHRINK_S = 3, 1, 60.0

    def run(self, case: Case) -> Trial:
        # Freezing the existing objects saves 5% of the time, and collecting less often another 8%. Freezing them again
        # would leak the garbage of earlier runs, 100 MB in a few hundred seeds.
        if gc.get_threshold()[0] != GC_THRESHOLD:
            gc.freeze()
            gc.set_threshold(GC_THRESHOLD)
        return run_trial(case, self.visibility)

    def workers(self, tasks_per_worker: int = 1) -> AbstractContextManager[Workers]:
        if (jobs := self.worker_count) == 1:
            return nullcontext(THIS_PROCESS)
        return processes(jobs, die_with_parent, lambda: jobs * tasks_per_worker)

    def reproduce(self, case: Case) -> Iterator[Trial]:
        yield Trial.of(case, self.record(case))

    def shrink(self, failed: Trial) -> Generator[ShrinkProgress, None, None]:
        # A case found with --live-faults is meant for live replay, so it should keep failing with most seeds.
        is_reliable = self.visibility is Visibility.TRACES and fails_with_most_seeds(failed, self.run)
        with self.workers() as workers:
            yield from shrink(
                failed, partial(workers.map, self._if_reliable if is_reliable else self.run, in_order=True)
            )

    def _if_reliable(self, case: Case) -> Trial | None:
        trial = self.run(case)
        return trial if trial.violation and fails_with_most_seeds(trial, self.run) else None


class Live(World):
    """Real processes. A failure recurs only with some probability, so every run that is not VALID is kept."""

    NAME, IS_DETERMINISTIC = "live", False
    TASKS_PER_WORKER, CORES_PER_WORKER, SHRINK_S = 1, 2, 300.0

    def run(self, case: Case) -> Trial:
        with interrupting():
            if _terminated.is_set():
                raise KeyboardInterrupt
            run = self.record(case)
        if run.verdict in (Verdict.VALID, Verdict.SKIPPED) and not self.keep_all:
            store.remove(run.folder)
        return Trial.of(case, run)

    def workers(self, tasks_per_worker: int = 1) -> AbstractContextManager[Workers]:
        # Each cluster needs a process of its own, because a time limit can only interrupt a main thread.
        jobs = self.jobs or most_clusters()
        return processes(jobs, _start_live_worker, (lambda: jobs) if self.jobs else ClusterCount(jobs))

    def reproduce(self, case: Case) -> Iterator[Trial]:
        with closing(self.replays(case)) as trials:
            for trial in trials:
                yield trial
                if trial.violation:
                    return

    def shrink(self, failed: Trial) -> Generator[ShrinkProgress, None, None]:
        def attempt_each(cases: Iterable[Case]) -> Iterator[Trial | None]:
            cases = list(cases)
            repeated = (case.repeated(rounds_of(case)) for case in cases for _ in range(ATTEMPTS_PER_CASE))
            for number, trial in enumerate(workers.map(self.run, repeated, in_order=True)):
                if trial.run and (finding := first_violation(trial.run.findings, failed.fingerprint)):
                    yield replace(trial, case=cases[number // ATTEMPTS_PER_CASE], finding=finding)
                    return
                if (number + 1) % ATTEMPTS_PER_CASE == 0:
                    yield None

        passes = live_passes(failed.case, find_system(failed.case.system).nodes)
        with self.workers() as workers:
            yield from shrink(_with_suspects(failed), attempt_each, seeds=(), passes=passes)

    def replays(self, case: Case) -> Generator[Trial, None, None]:
        """Yield `REPRODUCTION_TRIES` runs of the case, each as it ends."""
        with self.workers() as workers:
            for trial in workers.map(self.run, [case.repeated(rounds_of(case))] * REPRODUCTION_TRIES):
                yield replace(trial, case=case)


def rounds_of(case: Case) -> int:
    """Return how many times a live attempt repeats the schedule."""
    if case.scenario or case.has_crash_points:
        return 1
    return max(1, int(ATTEMPT_LENGTH_S / max(1.0, case.schedule.length_s)))


def _with_suspects(failed: Trial) -> Trial:
    """Name in the trial's case the crash points that it had tried before its violation."""
    searches = failed.run.stored.evidence().records(PointsSearched) if failed.run else ()
    until_s = math.inf if failed.finding.at_s is None else failed.finding.at_s
    points = [point for search in searches for point, at_s in search.tried.items() if at_s <= until_s]
    return replace(failed, case=with_points(failed.case, points))


_terminated = threading.Event()


def _start_live_worker() -> None:
    die_with_parent()
    # An idle worker must not die of SIGTERM: it would keep the queue's lock, and the others would wait for ever.
    signal.signal(signal.SIGTERM, lambda *_: _terminated.set())
    preload()
    # Wait for the forkserver's imports. On a busy machine they would use up Toxiproxy's startup timeout.
    launch(time.sleep, (0,), name="first").join()
