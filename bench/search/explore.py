"""Random search, the same in both worlds: runs the case of each seed on any `concurrent.futures` executor."""

import math
import tempfile
import time
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import AbstractContextManager
from dataclasses import replace
from pathlib import Path

from bench.core.verdict import Verdict
from bench.round_engine.runner import Budget
from bench.runs import case_file
from bench.runs.manifest import code_digest
from bench.runs.runner import Run
from bench.search.case_result import CaseResult, RunCase
from bench.search.cases import SearchSpace
from bench.search.dask_cluster import dask_workers, why_incompatible
from bench.search.order import Order
from bench.search.pool import POLL_S, WorkerPool
from bench.search.reductions import size
from bench.search.remote import RemoteRunner, receive
from bench.search.search_result import SearchResult, read
from bench.search.seeds import Ranges, count, difference, ranges_of, union
from bench.search.worlds import World
from bench.systems.bundle import Bundle
from bench.systems.files import digest_of, with_mentioned
from faults.errors import UserError

CHUNK_CPU_S = 2.0
"""The CPU time of a task of simulated seeds: long against the cost of sending it, and little to lose with a worker."""
SAVE_EVERY_S = 5.0
"""The progress that a search loses at most if it is killed, apart from the cases in flight."""
LONG_PLAY_S = 20.0
"""Progress shows the time of a round that takes longer than this, because its cluster may have stalled."""
MAX_UNKNOWN_AT_START = 10
"""After this many cases without any verdict, the cause is the setup and not bad luck."""


class Search:
    """One command's search of `seeds`, or of their part `shard`. Raises UserError and OSError.

    It records each kind of crash and outage, and ends at the first INVALID unless `keep_going`. It replaces the stored
    result of the same search, or with `resume` adds to it. `result` is about the whole search, and all other attributes
    are only about this command.
    """

    def __init__(
        self,
        space: SearchSpace,
        world: World,
        seeds: Ranges,
        *,
        shard: Ranges = (),
        keep_going: bool = False,
        resume: bool = False,
    ) -> None:
        self.space = space
        self.world = world
        self.keep_going = keep_going
        self._bundle = Bundle.of(space.system)
        self.result = SearchResult(
            code=code_digest(),
            system=space.system.digest(),
            own_rounds=digest_of(with_mentioned(world.round_file)) if world.round_file else "",
            space=space,
            all_seeds=seeds,
            seeds=shard or seeds,
            is_sharded=bool(shard),
        )
        file = self.result.file(world.runs)
        if resume and file.exists():
            self.result.merge(read(file))
        self.result.save(world.runs)

        self.done_earlier = self.result.done
        self._played_earlier = tuple((name, *played) for name, played in self.result.rounds_played.items())
        self.to_run = () if self.has_stopped else difference(self.result.seeds, self.done_earlier)
        self._submitted: Ranges = ()
        self._returned: Ranges = ()
        self.played: list[CaseResult] = []
        """The live cases. Simulated ones are too many to keep."""
        self.failed: list[CaseResult] = []
        """The stored runs with a violation, once for each kind."""
        self.found_s: dict[str, float] = {}
        """The seconds until each kind of violation was first reported."""
        self.playing: list[str] = []
        """The present round of each live case on this machine."""
        self.rounds_begun = 0
        self.replay_commands: dict[str, str] = {}
        """The command for each kind of violation whose smallest case is saved beside a run."""
        self.virtual_s = 0.0
        self.cpu_s = 0.0
        self._began_s = time.monotonic()

    @property
    def has_stopped(self) -> bool:
        """Whether an INVALID has ended the search."""
        return self.result.verdict is Verdict.INVALID and not self.keep_going

    @property
    def has_only_earlier_cases(self) -> bool:
        """Whether an earlier command has run all cases of the result, and this one has begun none."""
        return bool(self.done_earlier) and not self._submitted

    @property
    def done(self) -> Ranges:
        return difference(self.result.done, self.done_earlier)

    @property
    def unknown(self) -> Ranges:
        return difference(self._returned, self.result.done)

    @property
    def interrupted(self) -> Ranges:
        """The seeds that were in flight when the search stopped, as at an INVALID or Ctrl-C."""
        return difference(self._submitted, self._returned)

    def runs(self, *, decided: bool) -> list[Run]:
        """Return the runs of the live cases that have a verdict, or of those that have none."""
        return [played.run for played in self.played if played.run and played.is_decided == decided]

    def workers(self, dask: str | None, report: Callable[[str], None]) -> AbstractContextManager[WorkerPool]:
        """Start workers on this machine, or use the Dask cluster at this address (`dask_workers`)."""
        if dask is None or not self.to_run:
            return self.world.workers(self.world.TASKS_PER_WORKER)
        return dask_workers(dask, self.world, report)

    def run(self, workers: WorkerPool, limit_s: float = math.inf) -> Generator[list[CaseResult], None, None]:
        """Run the seeds, and yield the results of the new cases at least every `POLL_S`.

        After `limit_s` no case begins, and those in flight finish their round and their ending.
        The result is saved every `SAVE_EVERY_S`, at each new kind of violation, and when the generator is closed.
        """
        saved_s = time.monotonic()
        progress = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        budget = Budget(time.time() + limit_s, progress=None if workers.scratch else Path(progress.name))
        try:
            for results in self._dispatch(workers, budget, time.monotonic() + limit_s):
                known_kinds = len(self.result.failures)
                for result in results:
                    self._add(result)
                if len(self.result.failures) > known_kinds or time.monotonic() > saved_s + SAVE_EVERY_S:
                    self.result.save(self.world.runs)
                    saved_s = time.monotonic()
                yield results
                if self.has_stopped:
                    return
                if not self.result.done and count(self.unknown) >= MAX_UNKNOWN_AT_START:
                    problem = f"the first {count(self.unknown)} cases were all UNKNOWN"
                    raise UserError(f"giving up: {problem}; remove the cause shown above")
        finally:
            progress.cleanup()
            if self.result.done:
                self.result.reported = self.result.seeds
            self.result.save(self.world.runs)

    def _add(self, result: CaseResult) -> None:
        self.result.add(result)
        self._returned = union(self._returned, ranges_of([result.case.seed]))
        if result.is_decided:
            self.virtual_s += result.virtual_s
            self.cpu_s += result.cpu_s
        if result.run:
            self.played.append(result)
            for failure in result.by_kind():
                self.failed.append(failure)
                self.found_s.setdefault(str(failure.fingerprint), time.monotonic() - self._began_s)

    def _dispatch(self, workers: WorkerPool, budget: Budget, deadline_s: float) -> Iterator[list[CaseResult]]:
        """Keep the workers busy with chunks of seeds. A chunk that the executor cancels is submitted again."""
        waiting = self.to_run
        running: dict[Future[list[CaseResult]], range] = {}
        # In order, the first violation is that of the lowest failing seed, however many workers there are.
        in_order = self.world.IS_DETERMINISTIC and not self.keep_going
        while waiting or running:
            capacity = workers.capacity(len(running))
            while waiting and len(running) < capacity:
                chunk = self._next_chunk(waiting, capacity)
                waiting = difference(waiting, ranges_of(chunk))
                running[self._submit(chunk, workers, budget)] = chunk
            if not running:  # There are no workers.
                time.sleep(POLL_S)
            awaited = list(running)[:1] if in_order else list(running)
            results: list[CaseResult] = []
            for future in wait(awaited, POLL_S, FIRST_COMPLETED).done:
                chunk = running.pop(future)
                if future.cancelled():
                    waiting = union(waiting, ranges_of(chunk))
                else:
                    results += map(receive, future.result())
            if budget.progress:
                self._read_progress(budget.progress, [chunk[0] for chunk in running.values()])
            if self.space.rounds:
                plays_earlier = sum(plays for _, plays, _ in self._played_earlier)
                self.rounds_begun = self._order(budget).count_plays() - plays_earlier
            yield results
            left_s = deadline_s - time.monotonic()
            if left_s < self._overhead_s():  # A new case would play hardly a round, and keep the search waiting.
                waiting = ()
            if left_s < 0 and not capacity:  # No worker is left to finish the cases in flight.
                return

    def _read_progress(self, folder: Path, seeds: Iterable[int]) -> None:
        """Read what these running cases have noted in `Budget.progress`."""
        self.playing = []
        for seed in seeds:
            file = folder / str(seed)
            if not file.exists():
                continue
            playing, _, verdict = file.read_text().partition("\t")
            if verdict:
                playing += f" after {verdict}"
                self.result.violated = union(self.result.violated, ranges_of([seed]))
            spent_s = time.time() - file.stat().st_mtime
            self.playing.append(f"{playing} (for {spent_s:.0f} s)" if spent_s > LONG_PLAY_S else playing)

    def _next_chunk(self, waiting: Ranges, capacity: int) -> range:
        """Return seeds for `CHUNK_CPU_S`, or a single one if their CPU time is unknown, as that of live cases is.

        Chunks are smaller at the start, and at the end to spread the rest.
        """
        first, last = waiting[0]
        done = count(self.done)
        fitting = round(CHUNK_CPU_S * done / self.cpu_s) if self.cpu_s else 1
        length = max(1, min(fitting, 2 * done, count(waiting) // capacity))
        return range(first, last + 1)[:length]

    def _submit(self, chunk: range, workers: WorkerPool, budget: Budget) -> Future[list[CaseResult]]:
        run_case = self._runner(workers, budget)
        future = workers.executor.submit(run_chunk, code_digest(), chunk, self.space, run_case, self.keep_going)
        self._submitted = union(self._submitted, ranges_of(chunk))
        return future

    def _runner(self, workers: WorkerPool, budget: Budget) -> RunCase:
        if self.world.IS_DETERMINISTIC:  # A simulated case needs no files, and leaves none.
            return self.world.run
        rounds = [ended.round for run in self.runs(decided=True) for ended in run.coverage.rounds]
        points = tuple((planned.name, planned.point) for planned in rounds if planned.point)
        world = replace(self.world, budget=replace(budget, points=points, order=self._order(budget)))
        if not workers.scratch:
            return world.run
        own_rounds = world.round_file.read_bytes() if world.round_file else b""
        return RemoteRunner(world, self._bundle, self.space.without, workers.scratch, own_rounds)

    def _order(self, budget: Budget) -> Order:
        if budget.progress:
            return Order(self.space.rounds, log=budget.progress / "played", earlier=self._played_earlier)
        rounds = [ended for played in self.played if played.run for ended in played.run.coverage.rounds]
        plays = [(ended.round.name, 1, ended.at_s - ended.since_s) for ended in rounds]
        return Order(self.space.rounds, earlier=(*self._played_earlier, *plays))

    def _overhead_s(self) -> float:
        """Return the mean time of a live case's start and ending so far, or 0."""
        times_ms = [played.run.coverage.milliseconds for played in self.played if played.run]
        return sum(parts["starts"] + parts["endings"] for parts in times_ms) / 1000 / max(1, len(times_ms))

    def stored_failure(self, kind: str) -> CaseResult | None:
        """Return the smallest of `failed` with this kind of violation, if any."""
        matching = [failure for failure in self.failed if str(failure.fingerprint) == kind]
        return min(matching, key=lambda failure: size(failure.case), default=None)

    def replay(self, kind: str) -> Iterator[CaseResult]:
        """Replay the smallest case of this kind of violation, and yield each result. Those that fail join `failed`."""
        # A stored result may come from anybody, so its case is loaded like any other file, for the user's system.
        case = case_file.load(self.result.case_file(self.world.runs, kind), self.space.system)
        for result in self.world.reproduce(case):
            self.failed += result.by_kind()
            yield result

    def keep_smallest(self, kind: str, smallest: CaseResult, replay_command: str) -> None:
        """Store the smallest case of this kind of violation. After shrinking, another check may be its proof."""
        self.result.failures[kind] = smallest
        self.replay_commands[kind] = replay_command
        self.result.save(self.world.runs)


def run_chunk(
    code: str, seeds: Iterable[int], space: SearchSpace, run_case: RunCase, keep_going: bool
) -> list[CaseResult]:
    """Run seeds on a worker, up to the first INVALID unless `keep_going`.

    Raises UserError unless the worker's sources have the digest `code`.
    """
    if reason := why_incompatible(code):
        raise UserError(f"a worker refuses to run seeds: {reason}")
    results = []
    for seed in seeds:
        try:
            result = run_case(space.case_of(seed))
        except Exception as error:
            error.add_note(f"the bench failed at seed {seed}; leave it out of --seeds to continue")
            raise
        results.append(result)
        if result.finding.verdict is Verdict.INVALID and not keep_going:
            break
    return results
