"""Shrinking of a failing case, by trying the variants from `tools.fuzz_node.reductions`.

A variant is accepted only if its violation has the same symptom, so one bug never turns into another. A
removal also shifts later random choices, which can hide the bug, so it is retried with a few other seeds.

The result is a local minimum: no single reduction preserves the violation. The caller supplies the function that runs
cases.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from functools import partial

import msgspec

from bench.core.case import Case
from tools.fuzz_node.reductions import PASSES, Reduce, remove_one, size, truncate_at
from tools.fuzz_node.simulation import SimulateAll, Simulation

SEEDS = (0, 1, 2)
"""Seeds to try in addition to the case's own. That is slow, so only the pass `remove_one` does it."""


@dataclass(frozen=True)
class Shrinking:
    """The state of shrinking after some attempts."""

    smallest: Simulation
    """The result of the smallest failing case so far."""
    attempts: int = 0
    minimal: bool = False
    """Whether shrinking has finished: no further reduction preserves the violation."""

    @property
    def case(self) -> Case:
        return self.smallest.case


def shrink(original: Simulation, simulate_all: SimulateAll) -> Iterator[Shrinking]:
    """Shrink a case, yielding the progress after each attempt.

    The caller can stop at any time and keep the last result.
    """
    progress = Shrinking(original)
    rejected = {original.case}
    while not progress.minimal:
        before = progress.smallest
        for reduce in (_truncate_at(before), *PASSES):
            other_seeds = SEEDS if reduce is remove_one else ()
            for step in _apply_reduction(progress, reduce, simulate_all, other_seeds, rejected):
                progress = step
                yield progress
        progress = replace(progress, minimal=progress.smallest is before)
    yield progress


def _truncate_at(failed: Simulation) -> Reduce:
    """Return the reduction that ends a schedule one millisecond after the violation."""
    violation_s = failed.result.at_s
    if violation_s is None:
        return lambda case: iter(())
    return partial(truncate_at, end_s=round(violation_s + 0.001, 3))


def _apply_reduction(
    progress: Shrinking, reduce: Reduce, simulate_all: SimulateAll, seeds: Iterable[int], rejected: set[Case]
) -> Iterator[Shrinking]:
    """Apply one reduction until it makes no more progress."""
    offset: int | None = 0
    while offset is not None:
        smaller = _smaller_variants(progress.case, reduce, seeds)
        # Resume at the position of the last success: the variants before it are likely to be rejected again.
        candidates = [case for case in (*smaller[offset:], *smaller[:offset]) if case not in rejected]
        offset = None
        for case, result in zip(candidates, simulate_all(candidates), strict=False):
            progress = replace(progress, attempts=progress.attempts + 1)
            if result.symptom == progress.smallest.symptom:
                progress = replace(progress, smallest=result)
                offset = smaller.index(case)
                yield progress
                break
            rejected.add(case)
            yield progress


def _smaller_variants(case: Case, reduce: Reduce, seeds: Iterable[int]) -> list[Case]:
    """Return the distinct smaller variants, starting with those that keep the seed."""
    current_size = size(case)
    smaller = [candidate for candidate in reduce(case) if size(candidate) < current_size]
    reseeded = (msgspec.structs.replace(candidate, seed=seed) for seed in seeds for candidate in smaller)
    return list(dict.fromkeys((*smaller, *reseeded)))
