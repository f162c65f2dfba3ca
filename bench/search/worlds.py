"""The two worlds of a search. Each runs a case, starts workers and shrinks; all else is the same for both."""

from __future__ import annotations

import gc
import os
import signal
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Generator, Iterator
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import ClassVar

from bench.core.case import Case
from bench.core.verdict import Verdict, Visibility, first_violation
from bench.runs import store
from bench.runs.runner import Run, run_case
from bench.search.pool import THIS_PROCESS, Workers, processes
from bench.search.reductions import LIVE_PASSES
from bench.search.shrink import ShrinkProgress, shrink
from bench.search.trial import Trial, fails_with_most_seeds, run_trial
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
        jobs = self.worker_count
        return nullcontext(THIS_PROCESS) if jobs == 1 else processes(jobs, die_with_parent, tasks_per_worker)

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
        if run.verdict is Verdict.VALID:
            store.remove(run.folder)
        return Trial.of(case, run)

    def workers(self, tasks_per_worker: int = 1) -> AbstractContextManager[Workers]:
        # Each cluster needs a process of its own, because a time limit can only interrupt a main thread.
        return processes(self.worker_count, _start_live_worker, tasks_per_worker)

    def reproduce(self, case: Case) -> Iterator[Trial]:
        with self.workers() as workers:
            for trial in self._attempts(workers, case, REPRODUCTION_TRIES):
                yield trial
                if trial.violation:
                    return

    def shrink(self, failed: Trial) -> Generator[ShrinkProgress, None, None]:
        def attempt(case: Case) -> Trial | None:
            for trial in self._attempts(workers, case, ATTEMPTS_PER_CASE):
                if trial.run and (finding := first_violation(trial.run.findings, failed.fingerprint)):
                    return replace(trial, finding=finding)
            return None

        with self.workers() as workers:
            yield from shrink(failed, partial(map, attempt), seeds=(), passes=LIVE_PASSES)

    def _attempts(self, workers: Workers, case: Case, count: int) -> Iterator[Trial]:
        return (replace(trial, case=case) for trial in workers.map(self.run, [case.repeated(rounds_of(case))] * count))


WORLDS: dict[str, type[World]] = {Simulated.NAME: Simulated, Live.NAME: Live}


def rounds_of(case: Case) -> int:
    """Return how many times a live attempt repeats the schedule."""
    return max(1, int(ATTEMPT_LENGTH_S / max(1.0, case.schedule.length_s)))


_terminated = threading.Event()


def _start_live_worker() -> None:
    die_with_parent()
    # An idle worker must not die of SIGTERM: it would keep the queue's lock, and the others would wait for ever.
    signal.signal(signal.SIGTERM, lambda *_: _terminated.set())
    preload()
    # Wait for the forkserver's imports. On a busy machine they would use up Toxiproxy's startup timeout.
    launch(time.sleep, (0,), name="first").join()
