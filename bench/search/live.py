"""Makes a case small that fails on real processes, where chance has a say in it.

Virtual time goes ahead, because a try there takes milliseconds. Real processes decide how far along its way they
follow, and then which single fault, node or client can still be left out.

How surely a case fails is counted first. A smaller one is then tried until it fails in the same way, or so often that
one as sure would hardly be missed (`enough`).

No other system than ours has a virtual time. There the run that broke the promise says what need not be played:
whatever began later (`until_broken`).
"""

from __future__ import annotations

import math
import os
import time
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from itertools import takewhile
from typing import NamedTuple

from bench.case import Case
from bench.live.possible import CANNOT
from bench.runner import Run
from bench.search.processes import in_virtual_time
from bench.search.reductions import IN_A_HURRY, LEAVING_OUT, ending, size
from bench.search.replay import Tally, rate
from bench.search.shrink import Shrunk, shrink
from bench.search.trial import Violation, is_steady, try_out
from bench.store import StoredRun
from bench.systems import OURS
from bench.verdict import Fingerprint, Sight, first_broken
from faults.errors import UserError

CONVICTIONS, TRIES = 4, 10
"""To learn how surely a case fails, it is played until it has failed so often, or was tried so often."""
AHEAD_S = 60.0
"""So long virtual time may go ahead."""
MISSED = 0.05
"""In so many cases one that fails as surely may be given up."""
AFTERWARDS_S = 1.0
"""So much longer than when it was broken a case goes on, for tries that are later."""

Playing = Callable[[Case, int], Generator[Run, None, None]]
"""Plays a case so often on real processes."""


@dataclass(frozen=True)
class LiveViolation(Violation):
    """A case that broke a promise on real processes."""

    run: Run
    """The first that did."""
    convicted: int
    tries: int
    """That told something of the nodes."""

    @property
    def sure(self) -> str:
        """How surely it fails."""
        return f"it fails in {rate(self.convicted, self.tries)}"


def enough(convicted: int, tries: int) -> int:
    """After so many tries without a failure, a case does not fail as surely as one that failed in `convicted` of
    `tries`: that would come about in one of 20 cases at most, if beforehand any rate is as likely as another."""
    missed, more = 1.0, 0
    while missed > MISSED:
        missed *= (tries - convicted + 1 + more) / (tries + 2 + more)
        more += 1
    return more


class Way(NamedTuple):
    """How virtual time, or somebody in a hurry, goes ahead."""

    broke: Fingerprint | None
    """Which promise is to be broken; None if nobody knows."""
    cases: tuple[Case, ...]
    """The case as real processes can play it, and smaller and smaller ones."""
    tries: int = 0
    """How many cases real processes have tried on this way."""


def shown_by(case: Case, run: StoredRun | None) -> Violation | None:
    """What this run has shown of the case, if real processes of its system have played it."""
    if run is None or (run.manifest.world, run.manifest.plan.system) != ("live", case.system):
        return None
    said = run.findings()
    broken = first_broken(said.all) if said is not None else None
    return Violation(case, broken, "") if broken is not None else None


def until_broken(case: Case, run: StoredRun | None) -> Case:
    """The case up to when this run of real processes broke a promise of it, if one did."""
    shown = shown_by(case, run)
    broken = shown.finding if shown is not None else None
    if run is None or broken is None or broken.at_s is None:
        return case
    begun = [one for one in run.evidence().timeline if one["event"] == "begins" and one["at_s"] <= broken.at_s]
    if not begun:
        return case
    # A story may be late, so it is not the clock that says how far it had come.
    end_s = begun[-1]["fault"]["at_s"] + broken.at_s - begun[-1]["at_s"] + AFTERWARDS_S
    return min((case, *ending(case, round(end_s, 1))), key=size)


def ahead(case: Case, said: Fingerprint | None, sight: Sight, run: StoredRun | None = None) -> Way:
    """The way from this case, which broke the promise `said` in this run, as far as that is known. Without a way the
    case stands alone."""
    case = case.without(frozenset(CANNOT))
    if case.system != OURS:
        return Way(said, tuple(dict.fromkeys((case, until_broken(case, run)))))
    found = try_out(case, sight).violation
    if found is None or said not in (None, found.fingerprint):
        return Way(said, (case,))
    until_s = time.monotonic() + AHEAD_S
    with in_virtual_time(sight, os.cpu_count() or 1, steady=is_steady(found, sight)) as tries:
        steps = takewhile(lambda _: time.monotonic() < until_s, shrink(found, tries))
        return Way(found.fingerprint, tuple(dict.fromkeys((case, *(step.case for step in steps)))))


def hurry_ahead(
    way: Way, play: Playing, until_s: float, shown: Violation | None = None
) -> Generator[Shrunk, None, Way]:
    """Real processes go ahead themselves, where no virtual time does: each smaller case is tried once, and taken if it
    fails; so is the first one, unless it was `shown` to. Returns the way that they went."""
    cases, step = list(way.cases), None

    def tries(cases: Iterable[Case]) -> Iterator[Violation | None]:
        return (next(_counted(case, way.broke, play, 1), None) for case in cases)

    first, *shorter = way.cases
    found = next(filter(None, tries(reversed(shorter))), shown) or next(iter(tries([first])))
    if found is None:
        return way
    for step in shrink(found, tries, seeds=(), passes=IN_A_HURRY):
        cases.append(step.case)
        if step.violation is not shown:
            yield step
        if time.monotonic() > until_s:
            break
    return Way(found.fingerprint, tuple(dict.fromkeys(cases)), 0 if step is None else step.tries)


def shrink_live(way: Way, play: Playing, until_s: float = math.inf) -> Iterator[Shrunk]:
    """How far it has come after each smaller case; each violation is a LiveViolation. From `until_s` on, on the
    monotonic clock, nothing smaller is looked for. Raises UserError."""
    start = None
    for start in _start(way, play):
        yield Shrunk(start)
    if start is None:
        raise UserError(f"in {TRIES} tries real processes did not break {way.broke or 'a promise'}")
    small, wanted, at_most = Shrunk(start), start.fingerprint, enough(start.convicted, start.tries)

    def tries(cases: Iterable[Case]) -> Iterator[Violation | None]:
        return (next(_counted(case, wanted, play, at_most), None) for case in cases)

    for small in takewhile(lambda _: time.monotonic() < until_s, shrink(start, tries, seeds=(), passes=LEAVING_OUT)):
        yield small
    last = small.violation
    if last is not start and isinstance(last, LiveViolation):
        # It was taken as soon as it failed once, which says little of how surely it does.
        counted = None
        for counted in _counted(last.case, wanted, play):
            yield replace(small, violation=counted)
        if counted is None:
            yield replace(small, violation=replace(last, convicted=0, tries=TRIES))


def _start(way: Way, play: Playing) -> Iterator[LiveViolation]:
    """The smallest case on the way that fails on real processes too, looked for by halves; after each try that counts
    how surely."""
    cases, found = way.cases, None
    while cases and found is None:
        for found in _counted(cases[-1], way.broke, play):
            yield found
        cases = cases[: len(cases) // 2]


def _counted(case: Case, wanted: Fingerprint | None, play: Playing, tries: int = TRIES) -> Iterator[LiveViolation]:
    """Play the case until it has broken this promise CONVICTIONS times, or was tried so often. From its first failure
    on each try says how surely it fails. What else a try has broken does not matter: one lost write may be missed by
    whoever reads it back, and by the order of what clients were told before."""
    tally, hits, found = Tally(), 0, None
    with closing(play(case, tries)) as runs:
        for run in runs:
            tally.add(run)
            wanted = wanted or run.fingerprint
            finding = None if wanted is None else first_broken(run.findings, wanted)
            if finding is not None:
                hits += 1
                # When it was broken is another instant in each try.
                found = found or LiveViolation(case, replace(finding, at_s=None), "", run, hits, tally.judged)
            if found is not None:
                yield replace(found, convicted=hits, tries=tally.judged)
            if hits == CONVICTIONS:
                return
