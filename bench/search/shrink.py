"""Makes a case that breaks a promise small, by trying smaller ones (`bench.search.reductions`).

A step is taken only if the same promise is broken again, in the same way (`bench.core.verdict.Fingerprint`): so one bug
never turns into another. A change may also move what is left to chance. So what cannot be left out with the case's own
seed is tried with a few others, and the case keeps the seed with which it could.

At the end nothing is left that can be taken away: no single fault, node or client, no setting, no second. Who tries
cases is an argument (`bench.search.pool.Tries`).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

import msgspec

from bench.core.case import Case
from bench.search.pool import Tries
from bench.search.reductions import PASSES, Reduce, ending, size
from bench.search.trial import Violation

SEEDS = (0, 1, 2)
"""What is tried besides a case's own seed."""


@dataclass(frozen=True)
class Shrunk:
    """How far a search has come."""

    violation: Violation
    """Of the smallest case so far."""
    tries: int = 0
    minimal: bool = False
    """Whether everything was tried that could still be taken away, every single fault, node and client among it."""

    @property
    def case(self) -> Case:
        return self.violation.case


def shrink(
    found: Violation, tries: Tries, seeds: Iterable[int] = SEEDS, passes: Mapping[Reduce, bool] = PASSES
) -> Iterator[Shrunk]:
    """How far it has come after each try. Whoever has no more time stops, and keeps the last."""
    so_far, in_vain, seeds = Shrunk(found), {found.case}, tuple(seeds)
    while not so_far.minimal:
        before = so_far.violation
        for reduce, is_chancy in {_until_broken(before): False, **passes}.items():
            for step in _steps(so_far, reduce, tries, seeds if is_chancy else (), in_vain):
                so_far = step
                yield so_far
        so_far = replace(so_far, minimal=so_far.violation is before)
    yield so_far


def _until_broken(violation: Violation) -> Reduce:
    """What comes after the promise is broken is not needed, if the breach is seen at once."""
    broken_s = violation.finding.at_s
    return lambda case: iter(()) if broken_s is None else ending(case, round(broken_s + 0.001, 3))


def _steps(so_far: Shrunk, reduce: Reduce, tries: Tries, seeds: Iterable[int], in_vain: set[Case]) -> Iterator[Shrunk]:
    """Reduce in this one respect as far as it goes."""
    turn: int | None = 0
    while turn is not None:
        smaller = _smaller(so_far.case, reduce, seeds)
        # What could not be left out a moment ago is tried last.
        in_turn = [case for case in (*smaller[turn:], *smaller[:turn]) if case not in in_vain]
        turn = None
        for case, violation in zip(in_turn, tries(in_turn), strict=False):
            so_far = replace(so_far, tries=so_far.tries + 1)
            if violation is not None and violation.fingerprint == so_far.violation.fingerprint:
                so_far, turn = replace(so_far, violation=violation), smaller.index(case)
                yield so_far
                break
            in_vain.add(case)
            yield so_far


def _smaller(case: Case, reduce: Reduce, seeds: Iterable[int]) -> list[Case]:
    """Each once, and first those of the same seed."""
    now = size(case)
    smaller = [less for less in reduce(case) if size(less) < now]
    anew = (msgspec.structs.replace(less, seed=seed) for seed in seeds for less in smaller)
    return list(dict.fromkeys((*smaller, *anew)))
