"""The steps of the sweeps that a search has listed and tried, and the choice of the next ones.

Sweeps run in slices between the other rounds, and share one part of the search's time. Each sweep gets time by its
weight, and tries its most promising untried step. Steps that an earlier search has attempted come after all others.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec

from bench.cluster.round_engine.sweep import MAX_ATTEMPTS, has_done_activity, has_tried_step
from bench.core.case import PlannedRound, Rounds
from bench.core.timeline import RoundEnded
from bench.scenarios.rounds import SWEEPS
from bench.search.budget import Budget
from bench.search.memory import Memory
from bench.search.selection import RoundSpec
from faults.unpatched import time

SHARE = 0.6
LATER_SHARE = 0.15
"""The sweeps' share of a search's time while they have untried steps, and afterwards. A step can hit a race."""
SLICE_S = 10.0
"""No step of a slice begins after this time, unless the last one has left its repetition to it."""
CHAIN_STEPS = 4
"""The most steps of one activity in a row."""
MAX_CHAINS = 2
"""The most chains in one slice."""
ROUNDS_BEFORE_SWEEPS = 12
"""The number of different rounds that begin first. A short search needs them for its verdict."""
MAX_LISTINGS = 5
"""The number of runs from which the steps of an activity are taken."""
STEP_COST_S = 2.0
"""The assumed duration of a step that has only begun."""
JITTER = 0.3
"""The random increase of a sweep's cost, as a fraction, so that different seeds give different orders."""

Executions = Mapping[str, tuple[int, float]]
"""(Run count, total seconds) by activity. For a round with a modifier or at a step, the seconds are always 0."""


class SweptSteps(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The steps that the runs of sweeps have listed and tried."""

    listings: dict[str, tuple[tuple[str, ...], ...]] = {}
    """The steps of the latest runs that were not interrupted, by the family of the sweep."""
    tried: dict[str, frozenset[str]] = {}
    """The steps after which the node was checked, by the name of the sweep."""

    def with_rounds(self, rounds: Iterable[RoundEnded], specs: Sequence[RoundSpec]) -> SweptSteps:
        """Return a copy that includes those of the `rounds` that are runs of the sweeps among `specs`."""
        families = {spec.name: spec.family for spec in specs if spec.is_sweep}
        listings = dict(self.listings)
        tried = dict(self.tried)
        for ended in rounds:
            name = ended.round.name
            if name not in families:
                continue
            earlier = listings.get(families[name], ())
            # A system may have sent its log in place of a snapshot, or may not report snapshots at all.
            if ended.points and (has_done_activity(ended) or not earlier):
                listings[families[name]] = (*earlier, ended.points)[-MAX_LISTINGS:]
            if has_tried_step(ended):
                tried[name] = tried.get(name, frozenset()) | {ended.round.point}
        return SweptSteps(listings, tried)

    def steps(self, spec: RoundSpec) -> list[str]:
        """Return the sweep's known steps, the most promising first."""
        tried = self.tried.get(spec.name, frozenset())
        listed = list(dict.fromkeys([*self.recurring(spec.family), *sorted(tried)]))
        return SWEEPS[spec.name].steps(listed) if listed else []

    def recurring(self, family: str) -> tuple[str, ...]:
        """Return the steps that occur in half of the listings. An automatic snapshot adds its calls to only some."""
        listings = self.listings.get(family, ())
        counts = Counter(step for listing in listings for step in listing)
        return tuple(step for step, count in counts.items() if 2 * count >= len(listings))

    def count(self, sweeps: Iterable[RoundSpec]) -> dict[str, tuple[int, int]]:
        """Return the numbers of tried and of known steps, by the family of the sweep. Each fault counts apart."""
        counts: dict[str, tuple[int, int]] = {}
        for spec in sweeps:
            steps = self.steps(spec)
            tried, known = counts.get(spec.family, (0, 0))
            counts[spec.family] = (tried + len(self.tried.get(spec.name, frozenset()) & {*steps}), known + len(steps))
        return counts


class _Candidate(NamedTuple):
    lap: int
    """0 for a new step, and higher the more often it was attempted or tried."""
    attempted_at: int
    """`Entry.attempted_at` of the step, before this search."""
    can_wait: bool
    """False for a full disk in a search of sweeps alone, because only some cases can fill one."""
    cost: float
    mean_s: float
    planned: PlannedRound


class Slices:
    """The slices of sweeps in one case. The callables return the state of the whole search.

    `rounds` has all rounds of the search, and the `body` those that this case can run. The `memory` is that of earlier
    searches.
    """

    def __init__(
        self,
        rounds: Sequence[RoundSpec],
        body: Rounds,
        executions: Callable[[], Executions],
        swept: Callable[[], SweptSteps],
        budget: Callable[[], Budget],
        memory: Memory,
    ) -> None:
        seeds = {planned.name: planned.seed for planned in body.rounds}
        self._rounds = rounds
        self._sweeps = [spec for spec in rounds if spec.is_sweep and spec.name in seeds]
        self._others = [spec for spec in rounds if not spec.is_sweep and spec.place == "any" and spec.name in seeds]
        self._executions = executions
        self._swept = swept
        self._budget = budget
        self._memory = memory
        self._has_begun = False
        self.continues = False
        """Whether another step of the same activity follows the last one that was yielded (`StepChain`)."""
        self._rng = random.Random(sum(seeds.values()))

    @property
    def are_alone(self) -> bool:
        """Whether the case has no other rounds between the slices."""
        return not self._others

    def __call__(self) -> Iterator[PlannedRound]:
        """Yield the steps of the next slice, each after the previous one has ended. There are none if none is due."""
        until = min(time.time() + SLICE_S, self._budget().ends_at)
        for _ in range(MAX_CHAINS):
            best = self._best(self._sweeps)
            if best is None or not (self.are_alone or self._is_due(self._executions(), best.lap)):
                return
            yield from self._chain(best, until)
            if self.are_alone or time.time() >= until:
                return

    def _chain(self, first: _Candidate, until: float) -> Iterator[PlannedRound]:
        """Yield the `first` step, and further ones of its activity while they are as new as that."""
        family = [spec for spec in self._sweeps if spec.family == SWEEPS[first.planned.name].family]
        best: _Candidate | None = first
        position = 0
        while best:
            position += 1
            self._has_begun = True
            is_as_new = (best.lap, best.attempted_at) <= (first.lap, first.attempted_at)
            has_time = time.time() + best.mean_s < until and self._budget().fits(best.planned, times=2)
            self.continues = position < CHAIN_STEPS and is_as_new and has_time
            yield best.planned
            best = self._best(family) if self.continues else None
        self.continues = False

    def _best(self, sweeps: Sequence[RoundSpec]) -> _Candidate | None:
        candidates = self._candidates(sweeps)
        return min(candidates, default=None, key=lambda each: (each.lap, each.attempted_at, each.can_wait, each.cost))

    def _is_due(self, so_far: Executions, lap: int) -> bool:
        if sum(spec.name in so_far for spec in self._others) < min(ROUNDS_BEFORE_SWEEPS, len(self._others)):
            return False
        spent_s = {spec: so_far.get(spec.name, (0, 0.0))[1] for spec in self._rounds}
        sweeps_s = sum(seconds for spec, seconds in spent_s.items() if spec.is_sweep)
        return sweeps_s <= (SHARE if lap < MAX_ATTEMPTS else LATER_SHARE) * sum(spent_s.values())

    def _candidates(self, sweeps: Sequence[RoundSpec]) -> Iterator[_Candidate]:
        """Yield each sweep's best step. Of a family without a listing, only the first variant runs, to make one."""
        if not sweeps:
            return
        so_far = self._executions()
        swept = self._swept()
        budget = self._budget()
        is_forced = self.are_alone and not self._has_begun  # A case needs one round, however late it is.
        has_no_steps = not any(map(swept.steps, self._sweeps))
        listing: set[str] = set()
        for spec in sweeps:
            steps = swept.steps(spec)
            if (spec.family not in swept.listings or has_no_steps) and spec.family not in listing:
                listing.add(spec.family)
                steps = [SWEEPS[spec.name].first_step]
            runs, seconds = so_far.get(spec.name, (0, 0.0))
            mean_s = seconds / runs if runs else STEP_COST_S
            steps = [step for step in steps if is_forced or budget.fits(PlannedRound(spec.name, point=step))]
            if not steps:
                continue
            lap, step = self._best_step(spec, steps, swept, so_far)
            cost = (seconds + STEP_COST_S * (1 + runs)) / spec.weight * (1 + JITTER * self._rng.random())
            can_wait = not (self.are_alone and "full_disk" in spec.needs)
            planned = PlannedRound(spec.name, self._rng.randrange(10**6), step)
            yield _Candidate(lap, self._memory[str(planned)].attempted_at, can_wait, cost, mean_s, planned)

    def _best_step(
        self, spec: RoundSpec, steps: Sequence[str], swept: SweptSteps, so_far: Executions
    ) -> tuple[int, str]:
        """Return the lowest lap of the sweep's `steps`, and the step to try in it."""
        group = SWEEPS[spec.name].group
        alike = [name for name, other in SWEEPS.items() if other.group == group]
        tried = swept.tried.get(spec.name, frozenset())

        def attempts(name: str, step: str) -> int:
            return so_far.get(str(PlannedRound(name, point=step)), (0,))[0]

        def attempted_at(name: str, step: str) -> int:
            return self._memory[str(PlannedRound(name, point=step))].attempted_at

        def similar_attempts(step: str) -> int:
            return sum(attempts(name, step) + bool(attempted_at(name, step)) for name in alike)

        laps = {step: attempts(spec.name, step) + (step in tried) for step in steps}
        best = min(steps, key=lambda step: (laps[step], attempted_at(spec.name, step), similar_attempts(step)))
        return laps[best], best
