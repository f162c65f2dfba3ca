"""Shrinking of a failing case, by trying the variants from `bench.search.reductions`.

A variant is accepted only if its violation has the same `Fingerprint`, so one bug never turns into another. A removal
also shifts later random choices, which can hide the bug, so it is retried with a few other seeds.

The result is a local minimum: no single reduction preserves the violation. The caller supplies the function that runs
cases.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial

import msgspec

from bench.core.case import Case
from bench.search.case_result import CaseResult
from bench.search.reductions import PASSES, Reduce, remove_one, size, truncate_at

CaseRunner = Callable[[Iterable[Case]], Iterator[CaseResult | None]]
"""Runs cases and yields each one's result in order, or None for a live one that does not repeat the violation.

It may run ahead of the consumer.
"""

SEEDS = (0, 1, 2)
"""Seeds to try in addition to the case's own. That is slow, so only the pass `remove_one` does it."""


@dataclass(frozen=True)
class ShrinkProgress:
    """The state of shrinking after some tries."""

    smallest: CaseResult
    """The result of the smallest failing case so far."""
    tries: int = 0
    minimal: bool = False
    """Whether shrinking has finished: no further reduction preserves the violation."""
    larger: tuple[CaseResult, ...] = ()
    """The earlier smallest ones of a live case. The last may have failed only by luck."""

    @property
    def case(self) -> Case:
        return self.smallest.case


def shrink(
    original: CaseResult, run_cases: CaseRunner, seeds: Iterable[int] = SEEDS, passes: Sequence[Reduce] = PASSES
) -> Iterator[ShrinkProgress]:
    """Shrink a case, yielding the progress after each try. The caller can stop at any time and keep the last result."""
    progress = ShrinkProgress(original)
    rejected = {original.case}
    seeds = tuple(seeds)
    while not progress.minimal:
        before = progress.smallest
        for reduce in (_truncate_at(before), *passes):
            other_seeds = seeds if reduce is remove_one else ()
            for step in _apply_reduction(progress, reduce, run_cases, other_seeds, rejected):
                progress = step
                yield progress
        progress = replace(progress, minimal=progress.smallest is before)
    yield progress


def _truncate_at(failed: CaseResult) -> Reduce:
    """Return the reduction that ends a schedule one millisecond after the violation."""
    violation_s = failed.finding.at_s
    if violation_s is None:
        return lambda case: iter(())
    return partial(truncate_at, end_s=round(violation_s + 0.001, 3))


def _apply_reduction(
    progress: ShrinkProgress, reduce: Reduce, run_cases: CaseRunner, seeds: Iterable[int], rejected: set[Case]
) -> Iterator[ShrinkProgress]:
    """Apply one reduction until it makes no more progress."""
    offset: int | None = 0
    while offset is not None:
        smaller = _smaller_variants(progress.case, reduce, seeds)
        # Resume at the position of the last success: the variants before it are likely to be rejected again.
        candidates = [case for case in (*smaller[offset:], *smaller[:offset]) if case not in rejected]
        offset = None
        for case, result in zip(candidates, run_cases(candidates), strict=False):
            progress = replace(progress, tries=progress.tries + 1)
            if result is not None and (result.is_live or result.fingerprint == progress.smallest.fingerprint):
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
