"""An order of rounds for tests that run a case as a search does."""

import itertools
from collections.abc import Callable, Iterator

from bench.core.case import PlannedRound, Rounds


def as_listed(body: Rounds, _seed: int, has_time: Callable[[], bool], *_state: object) -> Iterator[PlannedRound]:
    """Yield the case's first round, and the others while there is time."""
    return itertools.takewhile(lambda planned: planned is body.rounds[0] or has_time(), body.rounds)


def planned_round(pair: str, seed: int = 0) -> PlannedRound:
    """Return the round of a text such as "power_loss" or "power_loss + after_restart"."""
    name, _, modifier = pair.partition(" + ")
    return PlannedRound(name, seed, modifier=modifier)
