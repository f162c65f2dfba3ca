"""Random search: runs the case of each seed on any `concurrent.futures` executor."""

import itertools
import math
import os
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Generator, Iterator
from concurrent.futures import FIRST_COMPLETED, BrokenExecutor, Future, wait
from contextlib import AbstractContextManager, suppress
from dataclasses import replace

from msgspec import structs

from bench.core.analysis.periods import likely_round
from bench.core.case import Case
from bench.core.coverage import RoundResult
from bench.core.secrets import of_variables
from bench.core.verdict import Verdict
from bench.replays import case_file
from bench.replays.known import KnownFinding
from bench.runs.manifest import code_digest
from bench.search import memory
from bench.search.budget import typical_s
from bench.search.case_result import CaseResult
from bench.search.case_runner import CaseRunner, OnResult
from bench.search.cases import SearchSpace
from bench.search.context import CaseEvent, SearchContext
from bench.search.dask_cluster import RemoteRunner, dask_workers, receive, why_incompatible
from bench.search.order import Order
from bench.search.pool import POLL_S, WorkerPool
from bench.search.progress import CaseAttempt, RoundProgress, Totals
from bench.search.search_result import SearchResult, known_key, last_seeds, read
from bench.search.seeds import Ranges, count, difference, random_seeds, ranges_of, union
from bench.search.shrink import size
from bench.search.sweeps import SweptSteps
from bench.systems.bundle import Bundle
from bench.systems.files import digest_of, with_referenced_files
from faults.errors import UserError
from faults.processes.signals import postponed

SAVE_EVERY_S = 5.0
PENALTY_S = 5.0
"""The scheduling penalty for the rounds of a family that found a bug, multiplied by each round's weight.

On two cores, it delays the family by about four minutes. The family still runs again, as one bug can hide another.
"""
MAX_UNKNOWN_AT_START = 10
"""A search gives up if it begins with this many ERROR or UNKNOWN cases, because its setup must be wrong."""


class Search:
    """A random search that runs one generated case for each of `seeds`. Creating it saves its initial result.

    It records each kind of crash and outage, and ends at the first INVALID unless `keep_going`. The `ignored` failure
    signatures and the `known` findings are only counted. It replaces the stored result of the same search, or with
    `resume` adds to it. `result` includes the cases from before --resume, and `totals` does not. Without `seeds`, it
    draws new ones, or with `resume` takes those of the last such search.
    """

    def __init__(
        self,
        space: SearchSpace,
        runner: CaseRunner,
        seeds: Ranges | None,
        *,
        keep_going: bool = False,
        resume: bool = False,
        ignored: tuple[str, ...] = (),
        known: tuple[KnownFinding, ...] = (),
    ) -> None:
        self.known = known
        self._known_verdicts = frozenset(finding.violation.verdict for finding in known)
        self.space = space
        self.runner = runner
        self.keep_going = keep_going
        self._bundle = Bundle.of(space.system)
        self._secrets = {*of_variables(os.environ), *space.system.secrets, *space.system.definition.secrets}
        self._remembered = memory.load(runner.runs, space.system)
        self.memory = self._remembered
        """The attempts of earlier searches, and of this one's finished cases."""
        self._timed = self._remembered
        """The same with the durations in running cases."""
        self._began_at = max(int(time.time()), self._remembered.attempted_at + 1)
        self.result = SearchResult(
            code=code_digest(),
            system=space.system.digest(),
            own_rounds=digest_of(with_referenced_files(runner.round_file)) if runner.round_file else "",
            space=space,
            # Sweeps need the small clusters with which the rotation begins, and a short search has only two cases.
            seeds=seeds or random_seeds(period=len(space.sizes)),
            ignored=ignored,
            known=frozenset(map(known_key, known)),
            swept=SweptSteps({family: (steps,) for family, steps in self._remembered.steps.items()}),
        )
        if resume and not seeds:
            self.result.seeds = last_seeds(self.result, runner.runs) or self.result.seeds
        file = self.result.file(runner.runs)
        if resume and file.exists():
            self.result = self.result.resumed_from(read(file), known)
        self.result.save(runner.runs)

        self.done_earlier = self.result.done
        self.to_run = () if self.has_stopped else difference(self.result.seeds, self.done_earlier)
        self.activities = RoundProgress(dict(self.result.rounds_run))
        self._swept = self.result.swept
        """The steps of all cases so far. The result has only those of the cases with a verdict."""
        self.totals = Totals()
        self.proven: dict[str, CaseEvent] = {}
        """The violations that running cases have reported, by failure signature. Their results come later."""
        self._explanations: list[CaseEvent] = []
        """The explanations of `proven` violations that the command has not taken yet."""
        self._explained_seeds: dict[str, int] = {}
        """The seed of the case whose explanation the command has taken, by failure signature."""
        self._attempts = defaultdict[tuple[int, str], CaseAttempt](CaseAttempt)
        """The attempts by their seed and ID."""
        self.replay_commands: dict[str, str] = {}
        """The replay command for each failure signature whose smallest case is saved."""

    @property
    def has_stopped(self) -> bool:
        """Whether the search has ended early at a safety violation (INVALID), as it does unless `keep_going`."""
        return self.result.verdict is Verdict.INVALID and not self.keep_going

    @property
    def found(self) -> set[str]:
        """The signatures of the distinct failures so far. One that the final checks renamed counts only once."""
        renamed = self._renamed()
        return {*self.proven, *(signature for signature in self.result.signatures if signature not in renamed)}

    def _renamed(self) -> dict[str, str]:
        """Map a failure's final signature to the other one under which it is `proven`."""
        renamed = (pair for attempt in self._attempts.values() for pair in attempt.renamed.items())
        return {signature: event.signature for signature, event in renamed if event.signature in self.proven}

    @property
    def done(self) -> Ranges:
        return difference(self.result.done, self.done_earlier)

    @property
    def unknown(self) -> Ranges:
        return difference(self.totals.returned, self.result.done)

    @property
    def lost_attempts(self) -> int:
        """The number of runs that reported a violation, were lost with their worker, and whose seed was then rerun."""
        ended = {seed for (seed, _), attempt in self._attempts.items() if attempt.result}
        return sum(seed in ended and not attempt.result for (seed, _), attempt in self._attempts.items())

    def take_explanations(self) -> Iterator[str]:
        """Yield the first explanation of each `proven` violation, for the command to print."""
        while self._explanations:
            event = self._explanations.pop(0)
            # Cases on several machines report the same violation, and so may two that find it at the same time.
            if event.signature not in self._explained_seeds:
                yield event.explanation
                self._explained_seeds[event.signature] = event.seed

    def explained_seed(self, signature: str) -> int | None:
        """Return the seed of the case whose explanation of this finding the command has printed, or None."""
        seeds = self._explained_seeds
        return seeds.get(signature, seeds.get(self._renamed().get(signature, "")))

    def workers(self, dask: str | None, report: Callable[[str], None]) -> AbstractContextManager[WorkerPool]:
        """Return a context manager for the worker pool: local processes, or the Dask cluster at the address `dask`."""
        if dask is None or not self.to_run:
            return self.runner.workers()
        return dask_workers(dask, self.runner.jobs, report)

    def run(self, workers: WorkerPool, limit_s: float = math.inf) -> Generator[list[CaseResult], None, None]:
        """Run the seeds. At least every `POLL_S`, yield the results of the cases that have just ended, if any.

        A case or a round begins only if it fits into `limit_s`, but a case that has begun always gets its recovery
        phase. An INVALID cancels the other cases, except those whose violation was announced, as it needs its report.
        The result is saved every `SAVE_EVERY_S`, at each new failure signature, and when the generator ends.
        However it ends, `result` then includes the violations of the cases that did not finish.
        """
        saved_s = time.monotonic()
        saved_signatures = 0
        try:
            for results in self._dispatch(workers, limit_s):
                signatures = len(self.result.failures) + len(self.proven)
                if signatures > saved_signatures or time.monotonic() > saved_s + SAVE_EVERY_S:
                    self.result.with_attempts(self._attempts.values(), self.runner.build_of).save(self.runner.runs)
                    saved_s = time.monotonic()
                    saved_signatures = signatures
                yield results
                if not self.result.done and count(self.unknown) >= MAX_UNKNOWN_AT_START:
                    problem = f"the first {count(self.unknown)} cases were all ERROR or UNKNOWN"
                    raise UserError(f"giving up: {problem}; remove the cause shown above")
        except (UserError, BrokenExecutor):  # A case may have reported just before its worker or the scheduler died.
            self._read_events(workers, running=())
            raise
        finally:
            with postponed():
                self.result = self.result.with_attempts(self._attempts.values(), self.runner.build_of)
                self.result.save(self.runner.runs)

    def _add_result(self, result: CaseResult, workers: WorkerPool) -> None:
        self.result.add(result, announced=self.proven, known=self.known)
        self.totals.add(result, self.known)
        self._attempts[result.case.seed, result.attempt].result = result
        workers.events.extend(self._penalties(result))
        if result.is_decided:  # The rounds of any other case were not checked, and are still due.
            swept = self.result.swept
            steps = {family: swept.recurring(family) for family in swept.listings}
            self.memory = structs.replace(self.memory.with_rounds(result.coverage.results, self._began_at), steps=steps)
            with suppress(OSError):  # No verdict needs it, and the result's own file reports a full disk.
                memory.save(self.runner.runs, self.space.system, self.memory, self._secrets)

    def _read_events(self, workers: WorkerPool, running: Collection[int]) -> None:
        rounds = {spec.name for spec in self.space.rounds}
        for event in self.activities.read(workers.events, running):
            if event.verdict and not event.is_repeat:
                self._attempts[event.seed, event.attempt].events.append(event)
            if event.ended:
                self._swept = self._swept.with_rounds([event.ended], self.space.rounds)
                self._timed = self._timed.with_rounds([RoundResult(event.ended)])
            if event.too_long:
                self.totals.too_long.add(event.too_long)
            if event.explanation:
                self._explanations.append(event)
            elif event.signature and event.verdict not in self._known_verdicts:
                self.proven.setdefault(event.signature, event)
                self.totals.note_found(event.signature)
            if event.is_idle:
                workers.idle.add(event.seed)
            else:
                workers.idle.discard(event.seed)
            if event.activity in rounds:
                workers.loaded.add(event.seed)
        workers.idle.intersection_update(running)
        workers.loaded.intersection_update(running)

    def _penalties(self, result: CaseResult) -> list[CaseEvent]:
        """Return events that charge extra time to the round families that found a bug, so that others run first.

        The charge is divided by the number of points at which the round can kill a node, as each run tries another.
        """
        likely = (likely_round(failure.result, result.coverage.rounds) for failure in result.by_signature())
        points = {ended.round.name: len(ended.points) or 1 for ended in likely if ended}
        charges_s = {spec.family: PENALTY_S / points[spec.name] for spec in self.space.rounds if spec.name in points}
        for spec in self.space.sweeps:  # A sweep goes on to another step anyway.
            charges_s.pop(spec.family, None)
        return [
            CaseEvent(result.case.seed, spec.name, seconds=charges_s[spec.family] * spec.weight)
            for spec in self.space.rounds
            if spec.family in charges_s
        ]

    def _dispatch(self, workers: WorkerPool, limit_s: float) -> Iterator[list[CaseResult]]:
        """Keep the workers busy, and add and yield each poll's results. A cancelled seed is submitted again."""
        deadline_s = time.monotonic() + limit_s
        ends_at = time.time() + limit_s
        start_s = 0.0
        waiting = self.to_run
        running: dict[Future[CaseResult], int] = {}
        while waiting or running:
            polled_s = time.monotonic()
            capacity = workers.capacity(len(running))
            while waiting and len(running) < capacity:
                seed = self._next_seed(waiting)
                waiting = difference(waiting, ranges_of([seed]))
                run_case = self._case_function(workers, ends_at)
                future = workers.executor.submit(run_seed, code_digest(), seed, self.space, run_case)
                running[future] = seed
                self.totals.submitted = union(self.totals.submitted, ranges_of([seed]))
            if not running:  # There are no workers.
                time.sleep(POLL_S)
            results: list[CaseResult] = []
            for future in wait(running, POLL_S, FIRST_COMPLETED).done:
                seed = running.pop(future)
                if future.cancelled():
                    waiting = union(waiting, ranges_of([seed]))
                else:
                    results.append(receive(future.result()).with_ignored(self.result.ignored, self.known))
                    self._add_result(results[-1], workers)
            self._read_events(workers, running.values())
            yield results
            reported = (event for attempt in self._attempts.values() for event in attempt.events if event.violation)
            is_report_due = any(event.seed in running.values() for event in reported)
            if self.has_stopped and not is_report_due:
                return
            left_s = deadline_s - time.monotonic()
            if running and not (workers.loaded or self.totals.returned):
                start_s += time.monotonic() - polled_s
            if left_s < self._shortest_case_s(start_s) or self.has_stopped:
                waiting = ()
            if left_s < 0 and not capacity:  # No worker is left to finish the cases in flight.
                return

    def _shortest_case_s(self, start_s: float) -> float:
        """Return the time for a case with one round. Until one has ended, the first cluster's `start_s` has to do."""
        overhead_s = self.totals.overhead_s() or 2 * start_s  # The recovery phase starts all nodes again.
        return overhead_s + typical_s(self._timed, (spec.name for spec in self.space.rounds))

    def _next_seed(self, waiting: Ranges) -> int:
        """Return the lowest seed, but begin a search with a cluster that starts normally, to expose setup mistakes."""
        lowest, _ = waiting[0]
        if self.totals.submitted:
            return lowest
        nearest = itertools.islice((seed for first, last in waiting for seed in range(first, last + 1)), 2)
        return min(nearest, key=self.space.starts_under_fault)

    def _case_function(self, workers: WorkerPool, ends_at: float) -> Callable[[Case], CaseResult]:
        """Return the function that runs the next case on a worker, with a snapshot of the search's progress."""
        rounds = [ended.round for run in self.totals.runs(decided=True) for ended in run.coverage.rounds]
        points = tuple((planned.name, planned.point) for planned in rounds if planned.point)
        context = SearchContext(
            Order(self.space.rounds, self.space.modifiers, self._remembered),
            ends_at,
            points,
            earlier=self.activities.executions,
            found=frozenset((*self.result.failures, *self.proven)),
            ignored=self.result.ignored,
            known_verdicts=self._known_verdicts,
            rounds=self.space.rounds,
            swept_earlier=self._swept,
            remembered=self._remembered,
            timed_earlier=self._timed,
        )
        if workers.dask_topic is None:
            context = replace(context, events=workers.events, position=self.activities.position)
            return replace(self.runner, search=context).run
        own_rounds = self.runner.round_file.read_bytes() if self.runner.round_file else b""
        runner = replace(self.runner, search=context)
        return RemoteRunner(runner, self._bundle, self.space.without, workers.dask_topic, own_rounds)

    def stored_failure(self, signature: str) -> CaseResult | None:
        """Return the smallest failure with this signature, or None. Failures from before --resume do not count."""
        matching = [failure for failure in self.totals.failed if failure.signature == signature]
        return min(matching, key=lambda failure: size(failure.case), default=None)

    def smallest_case(self, signature: str) -> Case:
        """Load the saved smallest case for this failure signature. Raises OSError, or UserError if it is invalid."""
        # A stored result may come from anybody, so its case is loaded like any other file, for the user's system.
        return case_file.load(self.result.case_file(self.runner.runs, signature), self.space.system)

    def replay(
        self, signature: str, is_time_up: Callable[[], bool] | None = None, on_result: OnResult | None = None
    ) -> Iterator[CaseResult]:
        """Rerun the smallest case for this failure signature until it reproduces, and yield each result.

        Gives up after `REPRODUCTION_ATTEMPTS`. Failed attempts are added to `totals.failed`.
        """
        case = self.smallest_case(signature)
        for tried in self.runner.reproduce(case, is_time_up, on_result):
            result = tried.find_recurrence(case.violation) or tried
            self.totals.failed += result.by_signature()
            yield result

    def add_failure(self, failure: CaseResult) -> None:
        """Count a violation that an attempt to shrink or replay another one has proved."""
        self.totals.failed.append(failure)
        self.totals.note_found(failure.signature)
        self.result.failing_seeds.setdefault(failure.signature, ranges_of([failure.case.seed]))
        self.result.failures.setdefault(failure.signature, failure)
        self.result.save(self.runner.runs)

    def keep_smallest(self, signature: str, smallest: CaseResult, replay_command: str) -> None:
        """Save `smallest` as the case for this failure signature, even if shrinking changed its signature."""
        self.result.failures[signature] = smallest
        self.replay_commands[signature] = replay_command
        self.result.save(self.runner.runs)


def run_seed(code: str, seed: int, space: SearchSpace, run_case: Callable[[Case], CaseResult]) -> CaseResult:
    """Generate and run the seed's case on a worker. Raises UserError unless its bench source code hashes to `code`."""
    if reason := why_incompatible(code):
        raise UserError(f"a worker refuses to run seeds: {reason}")
    try:
        return run_case(space.case_of(seed))
    except Exception as error:
        error.add_note(f"the bench failed at seed {seed}; leave it out of --seeds to continue")
        raise
