"""The rounds of a live search: those that the system supports and the user wants, and their order in each case."""

import random
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from bench import PROGRAM
from bench.cluster.scenario import find
from bench.core.case import PlannedRound
from bench.core.expected import FAULT_KINDS
from bench.rounds import Round
from faults.errors import UserError, require_known

FAULTS = (*FAULT_KINDS, "upgrades", "join", "leave", "transfer", "snapshot", "perform")
"""The names for --faults: the kinds of faults, and the operators' requests."""
CHECKSUM_ROUNDS = ["damaged_file[flip]", "damaged_file[zero]"]
"""The damage that checksums promise to detect. A truncated log looks like a shorter one."""
PARTS = 8
"""The parts of the ring in `plan_rounds`. This many neighbouring seeds play every round between them."""
STRIDE = 5
"""The step from one part to the next. It shares no factor with `PARTS`, so a case reaches every part."""
PASSES = 3
"""The passes around the ring, so that a case does not run out of rounds."""
WEIGHT_JITTER = 3
"""The most that chance adds to a round's weight when a part is sorted, so that the order differs between seeds."""


class RoundSpec(NamedTuple):
    """A `Round` without its function, so that a search can store it and send it to workers."""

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
    left = set(wanted) - excluded
    if not left:
        raise UserError(f"--faults {','.join(names)} leaves no fault; choose from {', '.join(FAULTS)}")
    return frozenset(FAULTS) - left


def select_rounds(names: Sequence[str], known: Mapping[str, Round], promised: Collection[str] = ()) -> list[Round]:
    """Return the rounds that --rounds selects by name, family or pattern, with a minus to exclude. Raises UserError.

    By default, a round of weight 0 plays only if the system has `promised` to survive it, or a fault that it needs.
    """
    wanted = _matching([name for name in names if not name.startswith("-")], known)
    excluded = _matching([name.removeprefix("-") for name in names if name.startswith("-")], known)
    if not wanted:
        wanted = {name for name, round_ in known.items() if round_.weight or set(promised) & {name, *round_.needs}}
    return [round_ for name, round_ in known.items() if name in wanted - excluded]


def _matching(patterns: Iterable[str], known: Mapping[str, Round]) -> set[str]:
    """Return the names of the rounds that match. Raises UserError for a pattern that matches none."""
    listing = f"{PROGRAM} list, or add your own file: --rounds FILE.py"
    return {round_.name for pattern in patterns for round_ in find(pattern, among=known, kind="round", listing=listing)}


def fitting(rounds: Iterable[RoundSpec], size: int, without: Collection[str] = ()) -> list[RoundSpec]:
    """Return the rounds that a cluster of this size can play without these capabilities."""
    lacking = set(without)
    if size % 2 == 0:
        lacking.add("odd_size")
    return [spec for spec in rounds if spec.minimum <= size and lacking.isdisjoint(spec.needs)]


def plan_rounds(seed: int, rounds: Sequence[RoundSpec]) -> tuple[PlannedRound, ...]:
    """Return more rounds than a case will have time for.

    The rounds stand in a ring, each as often as its weight and evenly spaced. Neighbouring seeds share a ring, and
    each begins with another part of it, so that together they play every round. A case then skips to distant parts.
    """
    group, own_part = divmod(seed, PARTS)
    rng = random.Random(f"{seed}/rounds")
    # The rounds for common bugs tend to come first.
    heaviest_first = sorted(rounds, key=lambda spec: -spec.weight - WEIGHT_JITTER * rng.random())
    parts: dict[tuple[str, int], list[str]] = defaultdict(list)
    for spec in heaviest_first:
        offset = random.Random(f"{group}/{spec.name}").random()
        for number in range(spec.weight):
            part = int(PARTS * (offset + number / spec.weight)) % PARTS
            parts[spec.place, part].append(spec.name)
    order = [(own_part + STRIDE * step) % PARTS for step in range(PARTS)]

    def names_at(place: str) -> list[str]:
        return [name for part in order for name in parts[place, part]]

    ring = names_at("any")
    first = parts["first", own_part] if ring else list(dict.fromkeys(names_at("first")))
    names = first + ring * PASSES + names_at("last")[:1]
    return tuple(PlannedRound(name, rng.randrange(10**6)) for name in names)
