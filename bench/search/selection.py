"""The rounds of a live search: those that the system supports and the user wants, and their order in each case."""

import random
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from bench import PROGRAM
from bench.core.case import Turn
from bench.core.expected import FAULT_KINDS
from bench.rounds import Round
from bench.scenarios.registry import find
from faults.errors import UserError, require_known

FAULTS = (*FAULT_KINDS, "upgrades", "join", "leave", "transfer", "snapshot", "perform")
"""The names for --faults: the kinds of faults, and the operators' requests."""
GOLDEN_RATIO = 0.618034
SEEDS_PER_ORDER, PASSES = 8, 3


class Choice(NamedTuple):
    """A round as data, for campaigns and their workers."""

    name: str
    weight: int
    place: str
    minimum: int
    needs: tuple[str, ...]


def faults_left_out(names: Sequence[str]) -> frozenset[str]:
    """Return the faults that --faults excludes: those with a minus, and any that it omits. Raises UserError."""
    for name in names:
        require_known("fault", name.removeprefix("-"), FAULTS)
    wanted = [name for name in names if name in FAULTS] or FAULTS
    excluded = {name[1:] for name in names if name not in FAULTS}
    if "crash" in excluded:
        excluded.add("crash_during_fsync")
    if not (left := {*wanted} - excluded):
        raise UserError(f"--faults {','.join(names)} leaves no fault; choose from {', '.join(FAULTS)}")
    return frozenset(FAULTS) - left


def select_rounds(names: Sequence[str], known: Mapping[str, Round]) -> list[Round]:
    """Return the rounds that --rounds selects by name, family or pattern, with a minus to exclude. Raises UserError."""
    named = partial(find, among=known, kind="round", listing=f"{PROGRAM} list, or add your own file: --rounds FILE.py")
    wanted = {it.name for name in names if not name.startswith("-") for it in named(name)}
    excluded = {it.name for name in names if name.startswith("-") for it in named(name[1:])}
    return [it for name, it in known.items() if (name in wanted if wanted else it.weight) and name not in excluded]


def fitting(rounds: Iterable[Choice], size: int, without: Collection[str] = ()) -> list[Choice]:
    lacking = {*without, *([] if size % 2 else ["odd_size"])}
    return [it for it in rounds if it.minimum <= size and lacking.isdisjoint(it.needs)]


def turns_of(seed: int, rounds: Sequence[Choice]) -> tuple[Turn, ...]:
    """Return more rounds than a case will have time for.

    The rounds stand in a ring, each as often as its weight and evenly spaced. Neighbouring seeds share a ring, and
    enter it at places that are far apart, so that any few of them play a broad sample.
    """
    rng, ring = random.Random(f"{seed}/rounds"), list[tuple[float, Choice]]()
    for it in (it for it in rounds if it.place == "any"):
        offset = random.Random(f"{seed // SEEDS_PER_ORDER}/{it.name}").random() - seed % SEEDS_PER_ORDER * GOLDEN_RATIO
        ring += [((offset + number / it.weight) % 1, it) for number in range(it.weight)]
    first, last = ([it for it in rounds if it.place == place] for place in ("first", "last"))
    first = rng.sample(first, 1) if first and (rng.random() < 1 / 3 or not ring) else []
    last = rng.sample(last, 1) if last and (rng.random() < 2 / 3 or not ring) else []
    return tuple(
        Turn(it.name, rng.randrange(10**6)) for it in (*first, *[it for _, it in sorted(ring)] * PASSES, *last)
    )
