"""The rounds of a search: those that the system supports and the user wants."""

import difflib
from collections.abc import Collection, Iterable, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import NamedTuple

from bench import PROGRAM
from bench.cluster.round_engine.modifiers import MODIFIERS
from bench.core.capabilities import NOT_LIVE, OPERATOR_ACTIONS
from bench.scenarios.rounds import Round
from bench.scenarios.rounds.random_faults import optional_needs, overlapping_faults
from faults.errors import UserError, require_known
from faults.kinds import KINDS

FAULT_NAMES = (*KINDS, *OPERATOR_ACTIONS)
"""The names for --faults: the kinds of faults, and the operators' requests."""
CHECKSUM_ROUNDS = ["damaged_file[flip]", "damaged_file[zero]"]
"""The rounds whose file damage checksums must detect. They omit truncation, which looks like a shorter log."""
BASIC_ROUNDS = ("contention", "leader_fails[cut]", "leader_fails[kill]", "power_loss", "leader_fails[pause]")
"""The first rounds of every search, in order: one without a fault, and each common fault alone."""
OPENING_ROUNDS = (*BASIC_ROUNDS, "idle_restart[follower]", "requests_during_snapshot", "large_snapshot")
"""The first rounds of a system's first search. The further ones test what a snapshot holds.

`large_snapshot` may run only at the end of a case. There it precedes the other rounds that must come last.
"""


class RoundSpec(NamedTuple):
    """A `Round` without its function, so that a search can store it and send it to workers."""

    name: str
    weight: int
    place: str
    minimum: int
    needs: tuple[str, ...]
    is_sweep: bool = False

    @property
    def family(self) -> str:
        return self.name.partition("[")[0]


def faults_left_out(names: Sequence[str]) -> frozenset[str]:
    """Return the faults that --faults excludes: ["-cut"] excludes cut, and ["cut"] excludes all other faults.

    Raises UserError for a fault that is unknown or that real processes lack, and if none is left.
    """
    for name in names:
        require_known("fault", name.removeprefix("-"), FAULT_NAMES)
        if name in NOT_LIVE:
            raise UserError(f"cannot inject {name}: {NOT_LIVE[name]}; leave it out")
    possible = [name for name in FAULT_NAMES if name not in NOT_LIVE]
    wanted = [name for name in names if name in FAULT_NAMES] or possible
    excluded = {name[1:] for name in names if name not in FAULT_NAMES}
    if "kill" in excluded:
        excluded.add("kill_during_fsync")
    left = set(wanted) - excluded
    if not left:
        raise UserError(f"--faults {','.join(names)} leaves no fault; choose from {', '.join(possible)}")
    return frozenset(possible) - left


def faults_of(rounds: Iterable[Round | RoundSpec]) -> list[str]:
    """Return the names, as in --faults, of the faults that these rounds can inject on real processes."""
    needs: set[str] = set()
    for round_ in rounds:
        needs.update(optional_needs() if round_.name == overlapping_faults.__name__ else round_.needs)
    return [name for name in FAULT_NAMES if name in needs and name not in NOT_LIVE]


def select_rounds(names: Sequence[str], known: Mapping[str, Round], opted_in: Collection[str] = ()) -> list[Round]:
    """Return the `known` rounds that `names` select by name, family or glob. A leading minus excludes.

    The default is all rounds. An opt-in round (weight 0) is then included only if its name or one of its faults is in
    `opted_in`. Raises UserError for a name that matches no round.
    """
    wanted = _matching([name for name in names if not name.startswith("-")], known)
    excluded = _matching([name.removeprefix("-") for name in names if name.startswith("-")], known)
    if not wanted:
        wanted = {name for name, round_ in known.items() if round_.weight or set(opted_in) & {name, *round_.needs}}
    return [round_ for name, round_ in known.items() if name in wanted - excluded]


def _matching(patterns: Sequence[str], known: Mapping[str, Round]) -> set[str]:
    for pattern in patterns:
        if pattern not in known and (name := pattern.rpartition("+")[2].strip()) in MODIFIERS:
            advice = f"leave it out with -{name}, or replay a case that has it (docs/reference/cases.md)"
            raise UserError(f"cannot select {name}: the search draws the modifiers; {advice}")
    return {round_.name for pattern in patterns for round_ in find_rounds(pattern, known)}


def find_rounds(pattern: str, known: Mapping[str, Round]) -> list[Round]:
    """Return the rounds that match a name, a family or a glob. Raises UserError if there is none."""
    glob = pattern.replace("[", "[[]")  # Brackets are literal, because the names of variants contain them.
    matching = [round_ for name, round_ in known.items() if fnmatchcase(name, glob) or fnmatchcase(round_.family, glob)]
    if matching:
        return matching
    if pattern == "all":
        return list(known.values())
    similar = difflib.get_close_matches(pattern, {*known, *(round_.family for round_ in known.values())}, n=3)
    hint = f"; did you mean {', '.join(similar)}?" if similar else "."
    raise UserError(f"there is no round {pattern!r}{hint} See: {PROGRAM} list, or add your own file: --rounds FILE.py")


def modifiers_of(spec: RoundSpec, names: Iterable[str]) -> list[str]:
    """Return the modifiers in `names` that suit this round, given where in a case it runs, such as first or last."""
    return [name for name in names if spec.place in MODIFIERS[name].places and not spec.is_sweep]


def fitting(rounds: Iterable[RoundSpec], size: int, without: Collection[str] = ()) -> list[RoundSpec]:
    """Return the rounds that can run on `size` nodes and need none of the capabilities in `without`."""
    lacking = set(without)
    if size % 2 == 0:
        lacking.add("odd_size")
    return [spec for spec in rounds if spec.minimum <= size and lacking.isdisjoint(spec.needs)]
