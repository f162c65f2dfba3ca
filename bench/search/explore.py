"""Random search: simulates the case of each seed, in chunks, on any `concurrent.futures` executor."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, wait

import msgspec

from bench.core.case import Case
from bench.core.seeds import Ranges, count, difference, ranges_of, union
from bench.core.verdict import Finding
from bench.runs.manifest import code_digest
from bench.search.cases import SearchSpace
from bench.search.pool import Workers, tune_gc
from bench.search.reductions import size
from bench.search.trial import run_trial
from faults.errors import UserError

CHUNK_CPU_S = 2.0
POLL_S = 1.0
UPDATE_HINT = "install the same version of the bench there, and restart it"


class Failure(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The seeds that share one kind of violation, and the smallest case with it."""

    seeds: Ranges
    case: Case
    finding: Finding
    is_shrunk: bool = False

    def __or__(self, other: Failure) -> Failure:
        smaller = min(self, other, key=lambda failure: (size(failure.case), not failure.is_shrunk, failure.case.seed))
        return msgspec.structs.replace(smaller, seeds=union(self.seeds, other.seeds))


class Exploration(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The result of running some seeds. `|` merges two results, in either order."""

    seeds: Ranges = ()
    failures: tuple[Failure, ...] = ()
    """One per fingerprint."""
    virtual_s: float = 0.0
    cpu_s: float = 0.0

    def __or__(self, other: Exploration) -> Exploration:
        by_fingerprint = {failure.finding.fingerprint: failure for failure in self.failures}
        for failure in other.failures:
            key = failure.finding.fingerprint
            by_fingerprint[key] = by_fingerprint.get(key, failure) | failure
        return Exploration(
            union(self.seeds, other.seeds),
            tuple(failure for _, failure in sorted(by_fingerprint.items())),
            self.virtual_s + other.virtual_s,
            self.cpu_s + other.cpu_s,
        )


def explore_serially(seeds: Iterable[int], search: SearchSpace, *, keep_going: bool = False) -> Exploration:
    """Run the seeds in order, up to the first violation unless `keep_going`. Raises LookupError for an unknown flaw."""
    tune_gc()
    total = Exploration()
    for seed in seeds:
        try:
            trial = run_trial(search.case_of(seed), search.visibility)
        except Exception as error:
            error.add_note(f"the bench failed at seed {seed}; leave it out of --seeds to continue")
            raise
        ran = ranges_of([seed])
        failures = (Failure(ran, trial.violation.case, trial.violation.finding),) if trial.violation else ()
        total |= Exploration(ran, failures, trial.virtual_s, trial.cpu_s)
        if failures and not keep_going:
            break
    return total


def explore(seeds: Ranges, search: SearchSpace, workers: Workers, *, keep_going: bool = False) -> Iterator[Exploration]:
    """Run the seeds on the workers, and yield the total after each chunk and at least every `POLL_S`.

    With `keep_going`, chunks count as they complete. Otherwise they count in order, up to the first violation, which is
    thus that of the lowest failing seed. A chunk that the executor cancels is submitted again.
    """
    total, running = Exploration(), dict[Future[Exploration], range]()
    while (seeds or running) and (keep_going or not total.failures):
        capacity = workers.capacity()
        while seeds and len(running) < capacity:
            chunk = _next_chunk(seeds, total, capacity)
            seeds = difference(seeds, ranges_of(chunk))
            running[workers.executor.submit(run_chunk, code_digest(), chunk, search, keep_going)] = chunk
        if not running:  # There are no workers.
            time.sleep(POLL_S)
        for future in wait(list(running) if keep_going else list(running)[:1], POLL_S, FIRST_COMPLETED).done:
            chunk = running.pop(future)
            if future.cancelled():
                seeds = union(seeds, ranges_of(chunk))
            else:
                total |= future.result()
        yield total


def _next_chunk(seeds: Ranges, total: Exploration, capacity: int) -> range:
    """Return seeds for `CHUNK_CPU_S`. Chunks are smaller while the speed is unknown, and at the end to spread the
    rest."""
    (first, last), done = seeds[0], count(total.seeds)
    fitting = round(CHUNK_CPU_S * done / total.cpu_s) if total.cpu_s else 1
    return range(first, last + 1)[: max(1, min(fitting, 2 * done, count(seeds) // capacity))]


def run_chunk(code: str, seeds: range, search: SearchSpace, keep_going: bool) -> Exploration:
    """Run seeds on a worker. Raises UserError unless its sources have the digest `code`."""
    if reason := why_incompatible(code):
        raise UserError(f"a worker refuses to run seeds: {reason}")
    return explore_serially(seeds, search, keep_going=keep_going)


def why_incompatible(code: str) -> str | None:
    """Compare this process's sources with a digest. Other sources would give other results for the same seed."""
    return None if code_digest() == code else f"its sources have the digest {code_digest()}, not {code}; {UPDATE_HINT}"
