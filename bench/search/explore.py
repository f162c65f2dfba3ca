"""Random search: simulates the case of each seed."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from bench.search.cases import SearchSpace
from bench.search.pool import processes, tune_gc
from bench.search.trial import Violation, run_trial

SEEDS_PER_CHUNK = 8


@dataclass(frozen=True)
class Exploration:
    """The totals for a sequence of seeds, up to the first violation."""

    seeds: int = 0
    virtual_s: float = 0.0
    cpu_s: float = 0.0
    violation: Violation | None = None


def combine(first: Exploration, second: Exploration) -> Exploration:
    return Exploration(
        first.seeds + second.seeds,
        first.virtual_s + second.virtual_s,
        first.cpu_s + second.cpu_s,
        first.violation or second.violation,
    )


def explore_serially(seeds: Iterable[int], search: SearchSpace) -> Exploration:
    """Run the seeds in order, up to the first violation. Raises LookupError for an unknown flaw."""
    tune_gc()
    total = Exploration()
    for seed in seeds:
        trial = run_trial(search.case_of(seed), search.visibility)
        total = combine(total, Exploration(1, trial.virtual_s, trial.cpu_s, trial.violation))
        if total.violation is not None:
            break
    return total


def explore(seeds: Sequence[int], search: SearchSpace, jobs: int = 1) -> Iterator[Exploration]:
    """Run ascending seeds in `jobs` processes and yield a result per chunk, up to the first violation.

    Results are in seed order, so the violation is always that of the lowest failing seed.
    """
    chunks = (seeds[first : first + SEEDS_PER_CHUNK] for first in range(0, len(seeds), SEEDS_PER_CHUNK))
    run_chunk = partial(explore_serially, search=search)
    if jobs == 1:
        yield from _until_violation(map(run_chunk, chunks))
        return
    with processes(jobs) as pool:
        yield from _until_violation(pool.imap(run_chunk, chunks))


def _until_violation(results: Iterator[Exploration]) -> Iterator[Exploration]:
    for result in results:
        yield result
        if result.violation is not None:
            return
