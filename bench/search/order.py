"""The order in which a search runs its rounds: the simplest first, then every round once, then each for its share.

A bug that one fault reveals should be reported with one fault, so the `OPENING_ROUNDS` come first. Each other round
then runs once, beginning with those that have waited longest since an earlier search (`bench.search.memory`). A round's
very first run has no modifier, and later runs usually get one that is new to the round. The sweeps run in slices
between these rounds (`bench.search.sweeps`). A round that does not fit into the time is passed over
(`bench.search.budget`).

A case begins with a list of the rounds that it can run, and chooses the next one when the last has ended. The choice
depends on what all cases have run so far, so the run stores the rounds that it has run, and those replay.
"""

import math
import random
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import get_args

from bench.cluster.round_engine.modifiers import MODIFIERS, Place
from bench.core.case import PlannedRound, Rounds
from bench.scenarios.rounds.random_faults import overlapping_faults
from bench.search.budget import Budget, typical_s
from bench.search.memory import Memory
from bench.search.selection import BASIC_ROUNDS, FAULT_NAMES, OPENING_ROUNDS, RoundSpec, modifiers_of
from bench.search.sweeps import ROUNDS_BEFORE_SWEEPS, Executions

RUN_COST_S = 3.0
"""A fixed cost added to each run, about a round's mean duration. Without it, short rounds would dominate."""
NEW_FAULT_WEIGHT = 6
NEW_FAMILY_WEIGHT = 4
"""The minimum weights of a round with an untried kind of fault or request, and of an untried family."""
ROUNDS_BEFORE_OVERLAP = 10
"""The number of different rounds that begin before `overlapping_faults`, whose findings are the hardest to read."""
JITTER = 0.5
"""The random increase of a round's cost, as a fraction, so that different seeds give different orders."""
MIN_NODES = 3
"""The smallest cluster whose rounds get modifiers. A smaller one has no node to spare for an extra fault."""
PLAIN_SHARE = 0.25
"""The fraction of runs without a modifier. A modifier can prevent the race that a round targets."""
SLOW_FACTOR = 2
"""A round that takes this many times as long as a typical one waits until the search has enough for a verdict."""


def plan_rounds(seed: int, rounds: Sequence[RoundSpec]) -> tuple[PlannedRound, ...]:
    """Return the rounds shuffled, each with its own seed. Rounds that must run first or last keep that position."""
    rng = random.Random(f"{seed}/rounds")
    shuffled = rng.sample(rounds, len(rounds))
    in_order = sorted(shuffled, key=lambda spec: get_args(Place).index(spec.place))
    return tuple(PlannedRound(spec.name, rng.randrange(10**6)) for spec in in_order)


@dataclass(frozen=True)
class Order:
    """The scheduler that picks a case's next round and modifier, favouring those that the search has run least.

    Implements `RoundOrder`. Workers receive it as a pickle.
    """

    rounds: tuple[RoundSpec, ...]
    modifiers: tuple[str, ...] = ()
    memory: Memory = field(default_factory=Memory)
    """The attempts of earlier searches."""

    def __call__(
        self,
        body: Rounds,
        seed: int,
        has_time: Callable[[], bool],
        executions: Callable[[], Executions],
        next_slice: Callable[[], Iterable[PlannedRound]],
        budget: Callable[[], Budget] = lambda: Budget(math.inf),
        on_too_long: Callable[[str], None] = lambda _: None,
    ) -> Iterator[PlannedRound]:
        """Yield the case's rounds, each after the previous one has ended.

        `has_time` says whether the case goes on. `on_too_long` gets each round that is due, but exceeds the `budget`.
        """
        rng = random.Random(f"{seed}/order")
        seeds = {planned.name: planned.seed for planned in body.rounds}
        own = [spec for spec in self.rounds if spec.name in seeds and not spec.is_sweep]
        executed = 0

        def run_best(place: str, *, is_forced: bool = False) -> Iterator[PlannedRound]:
            nonlocal executed
            candidates = [spec for spec in own if spec.place == place]
            so_far = executions()
            left = budget()
            spec = self._choose(candidates, so_far, rng)
            is_needed = spec and spec.name in BASIC_ROUNDS and spec.name not in so_far and not left.is_over
            if spec and not (is_forced or is_needed or left.fits(PlannedRound(spec.name))):
                shorter = [other for other in candidates if left.fits(PlannedRound(other.name))]
                if shorter or place != "any":  # Otherwise the time is simply over.
                    on_too_long(spec.name)
                spec = self._choose(shorter, so_far, rng)
            if spec:
                modifier = self._choose_modifier(spec, body, so_far, rng)
                if not left.fits(PlannedRound(spec.name, modifier=modifier)):
                    modifier = ""
                yield PlannedRound(spec.name, seeds[spec.name] + executed, modifier=modifier)
                executed += 1

        yield from run_best("start", is_forced=True)  # It starts the nodes.
        yield from run_best("first")
        while not executed or has_time():
            before = executed
            yield from run_best("any")
            for step in next_slice():
                yield step
                executed += 1
            if executed == before:
                break
        yield from run_best("last")
        for place in get_args(Place):  # A case needs one round, however late it is.
            if not executed:
                yield from run_best(place, is_forced=True)

    def _choose(self, candidates: Sequence[RoundSpec], so_far: Executions, rng: random.Random) -> RoundSpec | None:
        """Return the next opening round, or else the candidate with the least run time for its weight, or None.

        Of the rounds that this search has not run, only those that have waited longest are candidates.
        """
        executions = Counter({name: number for name, (number, _) in so_far.items()})
        untried = {spec.name: spec for spec in candidates if not executions[spec.name]}
        for name in OPENING_ROUNDS:
            if name in untried and (name in BASIC_ROUNDS or not self.memory[name].attempted_at):
                return untried[name]
        executed = [spec for spec in self.rounds if executions[spec.name] and not spec.is_sweep]
        if len(executed) < ROUNDS_BEFORE_OVERLAP and untried.keys() - {overlapping_faults.__name__}:
            candidates = [spec for spec in candidates if spec.name != overlapping_faults.__name__]
        families = {spec.family for spec in executed}
        faults = {need for spec in executed for need in spec.needs}
        if waiting := [spec for spec in candidates if spec.name in untried]:
            if len(executed) < ROUNDS_BEFORE_SWEEPS:
                waiting = self._reliable(waiting) or waiting
            oldest = min(self.memory[spec.name].attempted_at for spec in waiting)
            candidates = [spec for spec in waiting if self.memory[spec.name].attempted_at == oldest]

        def cost(spec: RoundSpec) -> float:
            weight = spec.weight
            if any(need in FAULT_NAMES and need not in faults for need in spec.needs):
                weight = max(weight, NEW_FAULT_WEIGHT)
            elif spec.family not in families:
                weight = max(weight, NEW_FAMILY_WEIGHT)
            number, seconds = so_far.get(spec.name, (0, 0.0))
            spent_s = seconds + RUN_COST_S * (1 + number)
            return spent_s / weight * (1 + JITTER * rng.random())

        return min(candidates, key=cost, default=None)

    def _reliable(self, candidates: Iterable[RoundSpec]) -> list[RoundSpec]:
        """Leave out the rounds that were slow, or have never met their precondition.

        They are often those that have waited longest. A short search that began with them could end without a verdict.
        """
        memory = self.memory
        slow_s = SLOW_FACTOR * typical_s(memory, (spec.name for spec in self.rounds if not spec.is_sweep))
        quick = (spec for spec in candidates if (memory.duration_s(spec.name) or 0) <= slow_s)
        return [spec for spec in quick if memory[spec.name].has_met_precondition or not memory[spec.name].attempted_at]

    def _choose_modifier(self, spec: RoundSpec, body: Rounds, so_far: Executions, rng: random.Random) -> str:
        """Return one of the modifiers that have waited longest among those used least with this round, or "" for none.

        A round gets no modifier until it and every round family have run once, nor in `PLAIN_SHARE` of later runs.
        Runs in earlier searches count once this one has enough rounds for a verdict, which a modifier could spoil.
        """
        has_run = {other.name for other in self.rounds if other.name in so_far}
        if len(has_run) >= ROUNDS_BEFORE_SWEEPS:
            has_run.update(other.name for other in self.rounds if self.memory[other.name].attempted_at)
        families = {other.family for other in self.rounds if other.name in has_run}
        in_case = {planned.name for planned in body.rounds} - {other.name for other in self.rounds if other.is_sweep}
        is_early = any(
            other.family not in families for other in self.rounds if other.place == "any" and other.name in in_case
        )
        fitting = modifiers_of(spec, self.modifiers) if body.nodes >= MIN_NODES else []
        if not fitting or is_early or spec.name not in has_run or rng.random() < PLAIN_SHARE:
            return ""
        pairs = {name: PlannedRound(spec.name, modifier=name).pair for name in fitting}
        usage = {name: (so_far.get(pair, (0,))[0], self.memory[pair].attempted_at) for name, pair in pairs.items()}
        rarest = [name for name in fitting if usage[name] == min(usage.values())]
        (chosen,) = rng.choices(rarest, [MODIFIERS[name].weight for name in rarest])
        return chosen
