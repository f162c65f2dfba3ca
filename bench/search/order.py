"""The order in which a search runs its rounds: the simplest first, then every round once, then each for its share.

A bug that one fault reveals should be reported with one fault, so the `OPENING_ROUNDS` come first. Each other round
then runs once without a modifier. Later runs usually get a modifier that is new to the round. The sweeps run in slices
between these rounds (`bench.search.sweeps`).

A case begins with a list of the rounds that it can run, and chooses the next one when the last has ended. The choice
depends on what all cases have run so far, so the run stores the rounds that it has run, and those replay.
"""

import random
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import get_args

from bench.cluster.round_engine.modifiers import MODIFIERS, Place
from bench.core.case import PlannedRound, Rounds
from bench.scenarios.rounds.random_faults import overlapping_faults
from bench.search.selection import FAULT_NAMES, OPENING_ROUNDS, RoundSpec, modifiers_of
from bench.search.sweeps import Executions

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

    def __call__(
        self,
        body: Rounds,
        seed: int,
        has_time: Callable[[], bool],
        executions: Callable[[], Executions],
        next_slice: Callable[[], Iterable[PlannedRound]],
    ) -> Iterator[PlannedRound]:
        rng = random.Random(f"{seed}/order")
        seeds = {planned.name: planned.seed for planned in body.rounds}
        own = [spec for spec in self.rounds if spec.name in seeds]
        executed = 0

        def run_best(place: str) -> Iterator[PlannedRound]:
            nonlocal executed
            candidates = [spec for spec in own if spec.place == place and not spec.is_sweep]
            so_far = executions()
            if spec := self._choose(candidates, so_far, rng):
                modifier = self._choose_modifier(spec, body, so_far, rng)
                yield PlannedRound(spec.name, seeds[spec.name] + executed, modifier=modifier)
                executed += 1

        yield from run_best("start")
        yield from run_best("first")
        has_any = any(spec.place == "any" for spec in own)
        while has_any and (not executed or has_time()):
            yield from run_best("any")
            for step in next_slice():
                yield step
                executed += 1
        yield from run_best("last")

    def _choose(self, candidates: Sequence[RoundSpec], so_far: Executions, rng: random.Random) -> RoundSpec | None:
        """Return the next opening round, or else the candidate with the least run time for its weight, or None."""
        executions = Counter({name: number for name, (number, _) in so_far.items()})
        untried = {spec.name: spec for spec in candidates if not executions[spec.name]}
        for name in OPENING_ROUNDS:
            if name in untried:
                return untried[name]
        executed = [spec for spec in self.rounds if executions[spec.name] and not spec.is_sweep]
        if len(executed) < ROUNDS_BEFORE_OVERLAP and untried.keys() - {overlapping_faults.__name__}:
            candidates = [spec for spec in candidates if spec.name != overlapping_faults.__name__]
        families = {spec.family for spec in executed}
        faults = {need for spec in executed for need in spec.needs}
        candidates = [spec for spec in candidates if spec.name in untried] or candidates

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

    def _choose_modifier(self, spec: RoundSpec, body: Rounds, so_far: Executions, rng: random.Random) -> str:
        """Return one of the modifiers used least with this round, or "" for none.

        A round gets no modifier until it and every round family have run once, nor in `PLAIN_SHARE` of later runs.
        """
        families = {other.family for other in self.rounds if other.name in so_far}
        in_case = {planned.name for planned in body.rounds} - {other.name for other in self.rounds if other.is_sweep}
        is_early = any(
            other.family not in families for other in self.rounds if other.place == "any" and other.name in in_case
        )
        fitting = modifiers_of(spec, self.modifiers) if body.nodes >= MIN_NODES else []
        if not fitting or is_early or spec.name not in so_far or rng.random() < PLAIN_SHARE:
            return ""
        executions = {name: so_far.get(PlannedRound(spec.name, modifier=name).pair, (0,))[0] for name in fitting}
        rarest = [name for name in fitting if executions[name] == min(executions.values())]
        (chosen,) = rng.choices(rarest, [MODIFIERS[name].weight for name in rarest])
        return chosen
