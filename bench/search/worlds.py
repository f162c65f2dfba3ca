"""The two worlds of a search. Each runs a case, starts workers and shrinks; all else is the same for both."""

import gc
import signal
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Generator, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import ClassVar

from bench.core.case import Case, Rounds
from bench.core.schedule import Schedule
from bench.core.verdict import Verdict, Visibility
from bench.ending.ending import EndingMode
from bench.round_engine.search_context import SearchContext
from bench.runs import store
from bench.runs.runner import OnFailure, Run, run_case
from bench.search.case_result import CaseResult, simulate
from bench.search.live_shrink import ROUNDS_PER_TRY, shrink_live
from bench.search.load import ClusterCount, most_clusters
from bench.search.pool import WorkerPool, processes, shared_events, this_process
from bench.search.reductions import LIVE_PASSES
from bench.search.shrink import ShrinkProgress, shrink
from bench.systems.forkserver import preload
from faults.errors import UserError
from faults.host import host
from faults.processes.lifeline import die_with_parent
from faults.processes.managed import launch
from faults.processes.signals import interrupting

GC_THRESHOLD = 100_000
"""Allocations between garbage collections; Python's default is 700."""
REPRODUCTION_TRIES = 10
"""The most replays of a live case, whose failure recurs only with some probability."""
TRIES_AS_FOUND = 2
"""The further ones of those replays repeat the case's rounds."""
MAX_REPEAT = 100
RATE_TRIES = 6
"""The replays that measure how often a live case fails."""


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
    round_file: Path | None = None
    """The user's own rounds."""
    search: SearchContext | None = None
    """The search that the cases belong to. Without it, a case plays all its rounds."""
    ending: EndingMode = EndingMode.FULL

    @property
    def worker_count(self) -> int:
        return self.jobs or max(1, int(host.cores()) // self.CORES_PER_WORKER)

    @abstractmethod
    def run(self, case: Case) -> CaseResult:
        """Run the case on one of the `workers`, and store its run only if that is needed as evidence."""

    @abstractmethod
    def workers(self, tasks_per_worker: int = 1) -> AbstractContextManager[WorkerPool]:
        """Start workers on this machine. Leaving the block interrupts them. Raises UserError if one dies."""

    @abstractmethod
    def reproduce(self, case: Case) -> Iterator[CaseResult]:
        """Yield stored runs of the case, until one shows its violation, or any if it has none, or they are futile."""

    @abstractmethod
    def shrink(self, failed: CaseResult) -> Generator[ShrinkProgress, None, None]:
        """Shrink a case that has failed, yielding the progress after each try."""

    def record(self, case: Case, on_failure: OnFailure | None = None) -> Run:
        """Run the case in this process, and store its run whatever the verdict. `on_failure` is that of `open_run`."""
        return run_case(
            case,
            runs=self.runs,
            world=self.NAME,
            name=self.name,
            visibility=self.visibility,
            round_file=self.round_file,
            ending=self.ending,
            search=self.search,
            on_failure=on_failure,
        )


class Simulated(World):
    """Virtual time. Cases run in memory, because a replay gives the same run."""

    NAME = "simulated"
    IS_DETERMINISTIC = True
    TASKS_PER_WORKER = 3  # Results are taken in order, so a worker needs tasks in reserve while another is slow.
    CORES_PER_WORKER = 1
    SHRINK_S = 60.0

    def run(self, case: Case) -> CaseResult:
        # Freezing the existing objects saves 5% of the time, and collecting less often another 8%. Freezing them again
        # would leak the garbage of earlier runs, 100 MB in a few hundred seeds.
        if gc.get_threshold()[0] != GC_THRESHOLD:
            gc.freeze()
            gc.set_threshold(GC_THRESHOLD)
        return simulate(case, self.visibility)

    def workers(self, tasks_per_worker: int = 1) -> AbstractContextManager[WorkerPool]:
        jobs = self.worker_count
        if jobs == 1:
            return nullcontext(this_process())
        return processes(jobs, die_with_parent, lambda _: jobs * tasks_per_worker)

    def reproduce(self, case: Case) -> Iterator[CaseResult]:
        yield CaseResult.of(case, self.record(case))

    def shrink(self, failed: CaseResult) -> Generator[ShrinkProgress, None, None]:
        if isinstance(failed.case.body, Rounds):
            raise UserError("the simulator shrinks only schedules; add --world live")
        with self.workers() as workers:
            yield from shrink(failed, partial(workers.map, self.run, in_order=True))


class Live(World):
    """Real processes. A failure recurs only with some probability, so every run that is not VALID is kept."""

    NAME = "live"
    IS_DETERMINISTIC = False
    TASKS_PER_WORKER = 1  # A case that waited in a queue would begin after the time limit.
    CORES_PER_WORKER = 2
    SHRINK_S = 180.0

    def run(self, case: Case) -> CaseResult:
        with interrupting():
            if _terminated.is_set():
                raise KeyboardInterrupt
            run = self.record(case)
        if run.verdict in (Verdict.VALID, Verdict.SKIPPED) and not self.keep_all:
            store.remove(run.folder)
        result = CaseResult.of(run.as_played(case) if self.search else case, run)
        for failure in result.by_kind()[:1]:
            store.write_atomically(run.folder / store.CASE, (case if case.violation else failure.case).to_json())
        return result

    @contextmanager
    def workers(self, tasks_per_worker: int = 1) -> Iterator[WorkerPool]:
        # Each cluster needs a process of its own, because a time limit can only interrupt a main thread.
        jobs = self.jobs or most_clusters()
        capacity = (lambda _: jobs) if self.jobs else ClusterCount(jobs)
        with shared_events() as events, processes(jobs, _start_live_worker, capacity) as pool:
            yield replace(pool, events=events)

    def reproduce(self, case: Case) -> Iterator[CaseResult]:
        cases = [case] * REPRODUCTION_TRIES
        if isinstance(case.body, Rounds):
            times = max(2 * case.body.repeat, ROUNDS_PER_TRY // len(case.body.rounds))
            cases[TRIES_AS_FOUND:] = [case.repeated(min(times, MAX_REPEAT))] * (REPRODUCTION_TRIES - TRIES_AS_FOUND)
        with self.workers() as workers:
            for result in workers.map(self.run, cases):
                repeat = result.find_repeat_of(case.violation) if case.violation else next(iter(result.by_kind()), None)
                yield repeat or result
                if repeat:
                    return

    def shrink(self, failed: CaseResult) -> Generator[ShrinkProgress, None, None]:
        def attempt_each(cases: Iterable[Case]) -> Iterator[CaseResult | None]:
            for result in workers.map(self.run, cases, in_order=True):
                yield result.find_repeat_of(failed.wanted)

        with self.workers() as workers:
            if isinstance(failed.case.body, Schedule):
                yield from shrink(failed, attempt_each, seeds=(), passes=LIVE_PASSES)
            else:
                yield from shrink_live(failed, partial(workers.map, self.run))

    def replays(self, case: Case) -> Generator[CaseResult, None, None]:
        """Yield enough runs of the case for the rate of its violation, each as it ends."""
        with self.workers() as workers:
            yield from workers.map(self.run, [case] * RATE_TRIES)


_terminated = threading.Event()


def _start_live_worker() -> None:
    die_with_parent()
    # An idle worker must not die of SIGTERM: it would keep the queue's lock, and the others would wait for ever.
    signal.signal(signal.SIGTERM, lambda *_: _terminated.set())
    preload()
    # Wait for the forkserver's imports. On a busy machine they would use up Toxiproxy's startup timeout.
    launch(time.sleep, (0,), name="first").join()
