"""The order in which a live search plays its rounds: breadth first, and then each for its share of the time.

A case begins with a list of the rounds that it can play, and chooses the next one when the last has ended. The choice
depends on what all cases have played so far, so the run stores the rounds that it has played, and those replay.
"""

import contextlib
import random
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.core.case import PlannedRound, Rounds
from bench.search.selection import FAULTS, RoundSpec
from faults.unpatched import time

USUAL_S = 3.0
"""About the mean length of a round. Each play counts as this much besides its time, or short rounds would dominate."""
NEW_FAULT_WEIGHT = 6
NEW_FAMILY_WEIGHT = 4
"""The least weights of a round with a kind of fault or request that is new to the search, and of a new family."""
EARLY_PLAYS = 2
"""The most plays of a round while another family has had none."""
JITTER = 0.5
"""The share by which chance may postpone a round, so that searches from different seeds differ."""


def plan_rounds(seed: int, rounds: Sequence[RoundSpec]) -> tuple[PlannedRound, ...]:
    """Return each of the rounds once, with a seed, in an order in which all of them can be played."""
    rng = random.Random(f"{seed}/rounds")
    shuffled = rng.sample(rounds, len(rounds))
    in_order = sorted(shuffled, key=lambda spec: ("first", "any", "last").index(spec.place))
    return tuple(PlannedRound(spec.name, rng.randrange(10**6)) for spec in in_order)


@dataclass(frozen=True)
class Order:
    """A `bench.round_engine.runner.RoundOrder` for the `rounds` of one search. Workers receive it as a pickle."""

    rounds: tuple[RoundSpec, ...]
    log: Path | None = None
    """The file in which the cases on this machine note each play."""
    earlier: tuple[tuple[str, int, float], ...] = ()
    """The name, number and seconds of the plays that are in no `log`: before --resume, or on other machines."""

    def __call__(self, body: Rounds, seed: int, has_time: Callable[[], bool]) -> Iterator[PlannedRound]:
        rng = random.Random(f"{seed}/order")
        seeds = {planned.name: planned.seed for planned in body.rounds}
        own: list[tuple[str, float]] = []

        def play_best(place: str) -> Iterator[PlannedRound]:
            candidates = [spec for spec in self.rounds if spec.place == place and spec.name in seeds]
            if name := self._choose(candidates, own, rng):
                self._note(name, None)
                since_s = time.monotonic()
                yield PlannedRound(name, seeds[name] + len(own))
                own.append((name, time.monotonic() - since_s))
                self._note(*own[-1])

        yield from play_best("first")
        has_any = any(spec.place == "any" and spec.name in seeds for spec in self.rounds)
        while has_any and (not own or has_time()):
            yield from play_best("any")
        yield from play_best("last")

    def count_plays(self) -> int:
        """Return the number of rounds that the search has begun, as far as this machine can know them."""
        plays, _ = self._played(())
        return plays.total()

    def _choose(self, candidates: Sequence[RoundSpec], own: Sequence[tuple[str, float]], rng: random.Random) -> str:
        """Return the round that is furthest behind its share of the time, or "" if there is no candidate."""
        plays, seconds = self._played(own)
        played = [spec for spec in self.rounds if plays[spec.name]]
        families = {spec.family for spec in played}
        faults = {need for spec in played for need in spec.needs}
        if any(spec.family not in families for spec in candidates):
            candidates = [spec for spec in candidates if plays[spec.name] < EARLY_PLAYS]

        def cost(spec: RoundSpec) -> float:
            weight = spec.weight
            if any(need in FAULTS and need not in faults for need in spec.needs):
                weight = max(weight, NEW_FAULT_WEIGHT)
            elif spec.family not in families:
                weight = max(weight, NEW_FAMILY_WEIGHT)
            spent_s = seconds[spec.name] + USUAL_S * (1 + plays[spec.name])
            return spent_s / weight * (1 + JITTER * rng.random())

        return min(candidates, key=cost).name if candidates else ""

    def _note(self, name: str, seconds: float | None) -> None:
        """Note the beginning of a play, or with its `seconds` its end."""
        if self.log:
            with contextlib.suppress(FileNotFoundError), self.log.open("a") as log:  # The search may just have ended.
                log.write(f"{name}\t{'' if seconds is None else seconds}\n")

    def _played(self, own: Sequence[tuple[str, float]]) -> tuple[Counter[str], dict[str, float]]:
        """Return the number of plays and the seconds of each round, in all cases as far as this one can know them."""
        plays = Counter[str]()
        seconds = defaultdict[str, float](float)
        for name, number, length_s in self.earlier:
            plays[name] += number
            seconds[name] += length_s
        if self.log is None:
            for name, length_s in own:
                plays[name] += 1
                seconds[name] += length_s
            return plays, seconds
        with contextlib.suppress(FileNotFoundError):
            *lines, _incomplete = self.log.read_text().split("\n")
            for line in lines:
                name, _, length = line.rpartition("\t")
                if length:
                    seconds[name] += float(length)
                else:
                    plays[name] += 1
        return plays, seconds
