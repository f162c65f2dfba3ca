"""Random search, the same in both worlds: runs the case of each seed on any `concurrent.futures` executor."""

import math
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import AbstractContextManager
from dataclasses import replace
from pathlib import Path

import msgspec

from bench.cluster.round_runner import Budget
from bench.core.coverage import Coverage
from bench.core.verdict import Finding, Fingerprint, Verdict
from bench.runs import case_file
from bench.runs.manifest import code_digest
from bench.runs.runner import Run
from bench.search.campaign import Campaign, Exploration, Failure
from bench.search.cases import SearchSpace
from bench.search.dask_cluster import dask_workers, why_incompatible
from bench.search.pool import POLL_S, Workers
from bench.search.reductions import size
from bench.search.remote import RemoteRunner, receive
from bench.search.seeds import Ranges, count, difference, ranges_of, union
from bench.search.trial import RunCase, Trial
from bench.search.worlds import World
from bench.systems.bundle import Bundle
from faults.errors import UserError

CHUNK_CPU_S = 2.0
SAVE_EVERY_S = 5.0
MAX_UNKNOWN_AT_START = 10


class Search:
    """One search of `seeds`, or of the part `shard`. Raises UserError and OSError.

    It records each kind of crash and outage, and ends at the first INVALID. With `keep_going` it is a campaign, which
    continues, and skips seeds that are done.
    """

    def __init__(
        self, space: SearchSpace, world: World, seeds: Ranges, *, shard: Ranges = (), keep_going: bool = False
    ) -> None:
        self.space, self.world, self._shard = space, world, shard or seeds
        self._bundle = Bundle.of(space.system)
        self.total = Exploration()
        """The result of this search, without a campaign's earlier ones."""
        self.stored: list[Trial] = []
        """The failed trials that have a stored run."""
        self._shrunk: dict[Fingerprint | None, Trial] = {}
        self.coverage, self.verdicts = Coverage(), Counter[str]()
        """The coverage and the number of this search's stored runs that have a verdict."""
        self.skipped: dict[str, list[Finding]] = {}
        """For each check, one SKIPPED finding of each of those runs that has any."""
        self.undecided: list[Run] = []
        """The stored runs without a verdict."""
        self._submitted: Ranges = ()
        self.found_s: dict[Fingerprint | None, float] = {}
        """The seconds until each kind of violation was first reported."""
        self.playing: list[str] = []
        """The present round of each live case on this machine."""
        self._began_s = time.monotonic()
        self.campaign = (
            Campaign(code_digest(), self._bundle.digest, space, seeds).save(world.runs) if keep_going else None
        )
        self.seeds = difference(self._shard, self.result.seeds)
        """The seeds to run."""

    @property
    def result(self) -> Exploration:
        return self.campaign.result if self.campaign else self.total

    @property
    def verdict(self) -> Verdict:
        """The verdict. Seeds that other shards have done cannot make this one VALID."""
        is_enough = self._has_run and not self.result.why_too_little(self.space)
        return self.result.verdict if is_enough or self.result.failures else Verdict.UNKNOWN

    @property
    def interrupted(self) -> Ranges:
        """The seeds that were in flight when the search stopped, as at an INVALID or Ctrl-C."""
        return difference(self._submitted, union(self.total.seeds, self.total.unknown))

    @property
    def _has_run(self) -> bool:
        """Whether a seed of this shard is done, now or earlier."""
        return difference(self._shard, self.result.seeds) != self._shard

    def workers(self, dask: str | None, report: Callable[[str], None]) -> AbstractContextManager[Workers]:
        """Start workers on this machine, or use the Dask cluster at this address (`dask_workers`)."""
        if dask is None or not self.seeds:
            return self.world.workers(self.world.TASKS_PER_WORKER)
        return dask_workers(dask, self.world, report)

    def run(self, workers: Workers, limit_s: float = math.inf) -> Generator[list[Trial], None, None]:
        """Run the seeds, and yield the new trials at least every `POLL_S`.

        After `limit_s` no case begins, and those in flight finish their round and their ending.
        A campaign is saved now and then, at each new kind of violation, and when the generator is closed.
        """
        saved_s, progress = time.monotonic(), tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        budget = Budget(time.time() + limit_s, progress=None if workers.scratch else Path(progress.name))
        try:
            for trials in self._results(workers, budget, time.monotonic() + limit_s):
                kinds = len(self.total.failures)
                self.total |= Exploration.of(trials)
                self._count(trials)
                if len(self.total.failures) > kinds or time.monotonic() > saved_s + SAVE_EVERY_S:
                    self._save(self.total)
                    saved_s = time.monotonic()
                yield trials
                if self.total.verdict is Verdict.INVALID and not self.campaign:
                    return
                if not self.result.seeds and (unknown := count(self.total.unknown)) >= MAX_UNKNOWN_AT_START:
                    raise UserError(
                        f"giving up: the first {unknown} cases were all UNKNOWN; remove the cause shown above"
                    )
        finally:
            progress.cleanup()
            self._save(self.total)
            if self.campaign and self._has_run:
                self.campaign = msgspec.structs.replace(self.campaign, reported=self._shard).save(self.world.runs)

    def _count(self, trials: Iterable[Trial]) -> None:
        for trial in trials:
            if trial.run is None:
                continue
            if trial.is_decided:
                self.coverage += trial.run.coverage
                self.verdicts[trial.finding.verdict] += 1
                self.found_s = {
                    it.fingerprint: time.monotonic() - self._began_s for it in trial.by_kind()
                } | self.found_s
                self.stored += trial.by_kind()
                skipped = [finding for finding in trial.run.findings if finding.verdict is Verdict.SKIPPED]
                for check, finding in {finding.check: finding for finding in skipped}.items():
                    self.skipped.setdefault(check, []).append(finding)
            else:
                self.undecided.append(trial.run)

    def _runner(self, workers: Workers, budget: Budget) -> RunCase:
        if self.world.IS_DETERMINISTIC:  # A simulated case needs no files, and leaves none.
            return self.world.run
        points = tuple((it.round.name, it.round.point) for it in self.coverage.rounds if it.round.point)
        world = replace(self.world, budget=replace(budget, points=points))
        if not workers.scratch:
            return world.run
        rounds = world.round_file.read_bytes() if world.round_file else b""
        return RemoteRunner(world, self._bundle, self.space.without, workers.scratch, rounds)

    def _results(self, workers: Workers, budget: Budget, deadline_s: float) -> Iterator[list[Trial]]:
        """Keep the workers busy with chunks of seeds. A chunk that the executor cancels is submitted again."""
        seeds, running, keep_going = self.seeds, dict[Future[list[Trial]], range](), self.campaign is not None
        # In order, the first violation is that of the lowest failing seed, however many workers there are.
        in_order = self.world.IS_DETERMINISTIC and not keep_going
        while seeds or running:
            capacity = workers.capacity()
            while seeds and len(running) < capacity:
                chunk = _next_chunk(seeds, self.total, capacity)
                seeds, run_case = difference(seeds, ranges_of(chunk)), self._runner(workers, budget)
                future = workers.executor.submit(run_chunk, code_digest(), chunk, self.space, run_case, keep_going)
                running[future] = chunk
                self._submitted = union(self._submitted, ranges_of(chunk))
            if not running:  # There are no workers.
                time.sleep(POLL_S)
            trials: list[Trial] = []
            for future in wait(list(running)[:1] if in_order else running, POLL_S, FIRST_COMPLETED).done:
                chunk = running.pop(future)
                if future.cancelled():
                    seeds = union(seeds, ranges_of(chunk))
                else:
                    trials += map(receive, future.result())
            files = [budget.progress / str(chunk[0]) for chunk in running.values() if budget.progress]
            self.playing = [file.read_text() for file in files if file.exists()]
            yield trials
            if time.monotonic() > deadline_s:
                seeds = ()
                if not capacity:  # No worker is left to finish the cases in flight.
                    return

    def stored_trial(self, failure: Failure, follow: Callable[[Iterator[Trial]], Iterable[Trial]]) -> Trial | None:
        """Return a stored trial with the failure's violation, or None if it does not recur.

        Unless this search has one, the case is replayed, and `follow` passes on the tries.
        """
        fingerprint = failure.finding.fingerprint
        if not any(trial.fingerprint == fingerprint for trial in self.stored):
            # A campaign may come from anybody, so its case is loaded like any other file, for the user's system.
            file = self.campaign and self.campaign.case_file(self.world.runs, failure)
            case = case_file.load(file, self.space.system) if file else failure.case
            self.stored += [kind for trial in follow(self.world.reproduce(case)) for kind in trial.by_kind()]
        found = (trial for trial in self.stored if trial.fingerprint == fingerprint)
        return min(found, key=lambda trial: size(trial.case), default=None)

    def smallest_trials(self) -> dict[Fingerprint | None, Trial]:
        """Return the smallest stored trial for each kind of violation. Shrinking may have led to another proof."""
        by_size = sorted(self.stored, key=lambda trial: size(trial.case), reverse=True)
        return {it.fingerprint: it for it in by_size} | self._shrunk

    def add_shrunk(self, found: Trial, smallest: Trial) -> None:
        self._shrunk[found.fingerprint] = smallest
        self._save(Exploration(failures=(Failure((), smallest.case, smallest.finding, is_shrunk=True),)))

    def _save(self, result: Exploration) -> None:
        if self.campaign:
            self.campaign = self.campaign.save(self.world.runs, result)


def _next_chunk(seeds: Ranges, total: Exploration, capacity: int) -> range:
    """Return seeds for `CHUNK_CPU_S`, or a single one if their CPU time is unknown, as that of live cases is.

    Chunks are smaller at the start, and at the end to spread the rest.
    """
    (first, last), done = seeds[0], count(total.seeds)
    fitting = round(CHUNK_CPU_S * done / total.cpu_s) if total.cpu_s else 1
    return range(first, last + 1)[: max(1, min(fitting, 2 * done, count(seeds) // capacity))]


def run_chunk(code: str, seeds: Iterable[int], space: SearchSpace, run_case: RunCase, keep_going: bool) -> list[Trial]:
    """Run seeds on a worker, up to the first INVALID unless `keep_going`.

    Raises UserError unless the worker's sources have the digest `code`.
    """
    if reason := why_incompatible(code):
        raise UserError(f"a worker refuses to run seeds: {reason}")
    trials = []
    for seed in seeds:
        try:
            trials.append(run_case(space.case_of(seed)))
        except Exception as error:
            error.add_note(f"the bench failed at seed {seed}; leave it out of --seeds to continue")
            raise
        if trials[-1].finding.verdict is Verdict.INVALID and not keep_going:
            break
    return trials
