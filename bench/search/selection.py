"""The rounds of a live search: those that the system supports and the user wants, and their order in each case."""

import random
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial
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
PARTS, STRIDE, PASSES = 8, 5, 3
"""The parts of the ring in `turns_of`, the step from one part to the next, and the passes around the ring."""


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


def select_rounds(names: Sequence[str], known: Mapping[str, Round], promised: Collection[str] = ()) -> list[Round]:
    """Return the rounds that --rounds selects by name, family or pattern, with a minus to exclude. Raises UserError.

    By default, a round of weight 0 plays only if the system has `promised` to survive it, or a fault that it needs.
    """
    named = partial(find, among=known, kind="round", listing=f"{PROGRAM} list, or add your own file: --rounds FILE.py")
    wanted = {it.name for name in names if not name.startswith("-") for it in named(name)}
    excluded = {it.name for name in names if name.startswith("-") for it in named(name[1:])}
    wanted = wanted or {name for name, it in known.items() if it.weight or {*promised} & {name, *it.needs}}
    return [it for name, it in known.items() if name in wanted - excluded]


def fitting(rounds: Iterable[Choice], size: int, without: Collection[str] = ()) -> list[Choice]:
    lacking = {*without, *([] if size % 2 else ["odd_size"])}
    return [it for it in rounds if it.minimum <= size and lacking.isdisjoint(it.needs)]


def turns_of(seed: int, rounds: Sequence[Choice]) -> tuple[PlannedRound, ...]:
    """Return more rounds than a case will have time for.

    The rounds stand in a ring, each as often as its weight and evenly spaced. Neighbouring seeds share a ring, and
    each begins with another part of it, so that together they play every round. A case then skips to distant parts.
    """
    group, own_part = divmod(seed, PARTS)
    rng, order = random.Random(f"{seed}/rounds"), [(own_part + STRIDE * step) % PARTS for step in range(PARTS)]
    parts: dict[tuple[str, int], list[str]] = defaultdict(list)
    for it in sorted(rounds, key=lambda it: -it.weight - 3 * rng.random()):  # Common bugs tend to come first.
        offset = random.Random(f"{group}/{it.name}").random()
        for number in range(it.weight):
            parts[it.place, int(PARTS * (offset + number / it.weight)) % PARTS].append(it.name)
    first, ring, last = ([name for part in order for name in parts[place, part]] for place in ("first", "any", "last"))
    first = parts["first", own_part] if ring else list(dict.fromkeys(first))
    return tuple(PlannedRound(name, rng.randrange(10**6)) for name in (*first, *ring * PASSES, *last[:1]))
