"""Runs the cases of a search, of shrinking and of a replay on real processes."""

import gc
import signal
import threading
import time
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import Future
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from bench import GC_THRESHOLD
from bench.core.build import Build
from bench.core.case import MAX_ENTRIES, Case, Rounds
from bench.core.verdict import Verdict, Visibility
from bench.core.violation import StoredViolation
from bench.replays.build import build_of_cases
from bench.replays.case_attempts import REPRODUCTION_ATTEMPTS
from bench.replays.project import Project
from bench.replays.violations import find_in
from bench.report.failure_causes import with_causes
from bench.runs import store
from bench.runs.private_files import write_atomically
from bench.runs.result import Run
from bench.runs.round_files import known_rounds
from bench.runs.runner import OnFailure, run_case
from bench.runs.specs import Announce
from bench.search.capacity import ClusterCount, most_clusters
from bench.search.case_result import CaseResult
from bench.search.context import SearchContext
from bench.search.pool import WorkerPool, processes, shared_events
from bench.search.shrink import ROUNDS_PER_ATTEMPT
from bench.systems.config.threads import discard_library_logs
from bench.systems.forkserver import preload
from bench.systems.spec import SystemSpec
from faults.processes.lifeline import die_with_parent
from faults.processes.managed import launch
from faults.processes.signals import interrupting

UNCHANGED_ATTEMPTS = 2
"""The attempts to reproduce a failure that run its case unchanged. Later attempts repeat the case's rounds."""
MAX_REPEAT = 100
OnResult = Callable[[CaseResult], None]


class CancelledAttempt(KeyboardInterrupt):
    """An attempt was stopped after it had proved a violation. The argument is its `CaseResult`."""


@dataclass(frozen=True)
class CaseRunner:
    """Runs cases, `jobs` at once, and stores their runs in `runs` under `name`. Workers receive it as a pickle."""

    runs: Path = Path("runs")
    name: str = "explore"
    visibility: Visibility = Visibility.TRACES
    jobs: int | None = None
    keep_all: bool = False
    """Whether to keep the runs of cases that pass."""
    round_file: Path | None = None
    search: SearchContext | None = None
    """The search that the cases belong to. Without it, a case runs all its rounds."""
    diagnose: bool = False
    wanted: StoredViolation | None = None
    """The violation at which a run stops, if its case stores none."""
    announce: Announce | None = None
    """Called mid-run with a proven violation other than `wanted`. Unused in a search."""
    build: Build | None = None
    """The build on which the cases run, without a seeded bug."""

    def on_build(self, project: Project, system: SystemSpec) -> "CaseRunner":
        """Return a runner that records in each failed case the present build of this system.

        Raises UserError for a file of rounds that cannot be loaded, before it reads that to the end.
        """
        known_rounds(self.round_file)
        return replace(self, build=build_of_cases(project, system, self.round_file))

    def build_of(self, case: Case) -> Build | None:
        return self.build and self.build.with_seeded_bug(case.seeded_bug)

    def record(
        self, case: Case, on_failure: OnFailure | None = None, on_stored: Callable[[Run], object] | None = None
    ) -> Run:
        """Run the case in this process, and store its run whatever the verdict. For the callbacks, see `run_case`."""
        wanted = case.violation or self.wanted
        return run_case(
            case,
            runs=self.runs,
            backend="live",
            name=self.name,
            visibility=self.visibility,
            round_file=self.round_file,
            diagnose=self.diagnose,
            search=self.search,
            on_failure=on_failure,
            on_stored=on_stored,
            announce=self.announce,
            until=partial(find_in, wanted=wanted) if wanted else None,
        )

    def run(self, case: Case, on_stored: Callable[[Run], object] | None = None) -> CaseResult:
        """Run the case in this process. Delete the folder of a passed or skipped run, unless `keep_all`."""
        with interrupting():
            if _terminated.is_set():
                raise KeyboardInterrupt
            run = self.record(case, on_stored=on_stored)
        if run.verdict in (Verdict.VALID, Verdict.SKIPPED) and not self.keep_all:
            store.remove(run.folder)
        run = with_causes(run)
        result = CaseResult.of(run.executed_case(case) if self.search else case, run, self.build_of(case))
        if self.search:
            result = result.with_ignored(self.search.ignored)
        for failure in result.by_signature()[:1]:
            # A case keeps the build to which its rate belongs.
            kept = case.failed_on(None if case.build else result.build) if case.violation else failure.case
            write_atomically(run.folder / store.CASE, kept.to_json())
        return result

    def _attempt(self, case: Case) -> CaseResult:
        """Run a case that its command may cancel. A cancelled run is kept only if it has proved a violation."""
        stored: list[Run] = []
        try:
            return self.run(case, stored.append)
        except KeyboardInterrupt:
            for run in stored:
                if run.verdict.is_violation:
                    raise CancelledAttempt(CaseResult.of(case, run, self.build_of(case))) from None
                store.remove(run.folder)
            raise

    @contextmanager
    def workers(self) -> Iterator[WorkerPool]:
        """Start workers on this machine. Leaving the block interrupts them. Raises UserError if one dies."""
        # Each cluster needs a process of its own, because a time limit can only interrupt a main thread.
        jobs = self.jobs or most_clusters()
        idle = set[int]()
        loaded = set[int]()
        awaits_deadlines = self.wanted is not None and self.wanted.verdict == Verdict.OUTAGE
        count = ClusterCount(jobs, idle=range(jobs) if awaits_deadlines else idle, loaded=loaded)
        capacity = (lambda _: jobs) if self.jobs else count
        with shared_events() as events, processes(jobs, _start_worker, capacity) as pool:
            yield replace(pool, events=events, idle=idle, loaded=loaded)

    def run_all(
        self,
        cases: Iterable[Case],
        *,
        in_order: bool = False,
        is_time_up: Callable[[], bool] | None = None,
        on_result: OnResult | None = None,
    ) -> Generator[CaseResult, None, None]:
        """Run the cases in parallel on new workers, and yield their results. Closing the generator stops the cases.

        In the end, `on_result` gets each result, including those that were not yielded or whose case was stopped.
        """
        submitted: list[Future[CaseResult]] = []
        try:
            with self.workers() as workers:
                submitted = workers.submitted
                yield from workers.map(self._attempt, cases, in_order=in_order, is_time_up=is_time_up)
        finally:
            if on_result:
                for result in _results_of(submitted):
                    on_result(result)

    def reproduce(
        self, case: Case, is_time_up: Callable[[], bool] | None = None, on_result: OnResult | None = None
    ) -> Iterator[CaseResult]:
        """Rerun the case and yield each result, until it reproduces its violation or the attempts run out.

        If the case stores no violation, any violation counts. For `on_result`, see `run_all`.
        """
        cases = [case] * REPRODUCTION_ATTEMPTS
        if isinstance(case.body, Rounds):
            times = max(2 * case.body.repeat, ROUNDS_PER_ATTEMPT // len(case.body.rounds))
            repeated = case.repeated(min(times, MAX_REPEAT, MAX_ENTRIES["round"] // len(case.body.rounds)))
            cases[UNCHANGED_ATTEMPTS:] = [repeated] * (REPRODUCTION_ATTEMPTS - UNCHANGED_ATTEMPTS)
        with closing(self.run_all(cases, is_time_up=is_time_up, on_result=on_result)) as results:
            for result in results:
                yield result
                if result.find_recurrence(case.violation):
                    return


def _results_of(ended: Iterable[Future[CaseResult]]) -> Iterator[CaseResult]:
    for future in ended:
        error = future.exception()
        if error is None:
            yield future.result()
        elif isinstance(error, CancelledAttempt):
            yield error.args[0]


_terminated = threading.Event()


def _start_worker() -> None:
    die_with_parent()
    # An idle worker must not die of SIGTERM: it would keep the queue's lock, and the others would wait for ever.
    signal.signal(signal.SIGTERM, lambda *_: _terminated.set())
    discard_library_logs()
    preload()
    # Wait for the forkserver's imports. On a busy machine they would use up Toxiproxy's startup timeout.
    launch(time.sleep, (0,), name="first").join()
    gc.freeze()  # A collection of the modules would stop all clients for a moment, and take 3% of the worker's time.
    gc.set_threshold(GC_THRESHOLD)
