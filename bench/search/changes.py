"""The skipped parts of a search, and the changes that would let it test more, ranked by added coverage.

A round adds its weight to a change only if that change alone makes it runnable.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from statistics import median_low
from typing import NamedTuple

from bench import PROGRAM
from bench.backends.live.capabilities import why_unsupported_here
from bench.core.capabilities import NOT_LIVE
from bench.core.timeline import RoundEnded
from bench.scenarios.round_helpers import GETS_SNAPSHOT
from bench.scenarios.rounds import ROUNDS, Round
from bench.search.selection import faults_of
from bench.systems.protocol import MissingCapability
from bench.systems.spec import SystemSpec
from faults.phrases import counted, listed

FEATURES = {
    "cas": "compare-and-set",
    "delete": "deletions",
    "terms": "two leaders in one term",
    "after_file_syscalls": "kills right after a file syscall",
}
"""Optional capabilities of a system, each with the behaviour that a search cannot test without it."""
FEATURE_WEIGHT = 4
"""The weight of something that every round would test, such as another request. Rounds weigh from 1 to 8."""
MAX_NAMED = 2
"""`Change.benefit` names up to this many faults, and otherwise gives only their number."""
MIN_FAILOVERS = 3
"""The failovers needed for advice on the election timeout. The median of three ignores one split vote."""
SLOW_FAILOVER_S = 2.5
"""A longer median failover prompts advice. With an election timeout of 0.5 s, hashicorp/raft takes about 1.5 s."""


class Skipped(NamedTuple):
    """A round, fault, feature or check that a search skipped."""

    name: str
    reason: str
    change: str = ""
    """An instruction that enables this item, or "" if no single change does."""
    kind: str = ""
    """The noun for counting such items: "round", "fault", or "" for items that are always listed by name."""
    weight: int = 1
    is_in_config: bool = False
    """Whether the system config alone is the cause."""
    is_chosen: bool = True
    """False for a round that the search's options leave out."""


class Change(NamedTuple):
    """Advice that would let a search test more, such as "add term to [leader]", with the skipped items it enables."""

    advice: str
    skips: tuple[Skipped, ...]

    @property
    def weight(self) -> int:
        return sum(skip.weight for skip in self.skips)

    @property
    def benefit(self) -> str:
        """The additional coverage, such as "17 more rounds" or "compare-and-set"."""
        parts = []
        rounds = [skip.name for skip in self.skips if skip.kind == "round"]
        faults = [skip.name for skip in self.skips if skip.kind == "fault"]
        if rounds:
            parts.append(counted(len(rounds), "more round"))
        if len(faults) > MAX_NAMED:
            parts.append(f"{len(faults)} more faults")
        elif faults and not rounds:
            parts += faults
        parts += [skip.name for skip in self.skips if not skip.kind]
        return listed(parts)

    def __str__(self) -> str:
        return f"{self.advice}: tests {self.benefit}"


def rank(skips: Iterable[Skipped]) -> list[Change]:
    """Group a search's skipped items by the advice that would enable them, the largest gain in coverage first."""
    by_change: dict[str, list[Skipped]] = {}
    for skip in skips:
        if skip.change:
            by_change.setdefault(skip.change, []).append(skip)
    changes = [Change(advice, tuple(closed)) for advice, closed in by_change.items()]
    return sorted(changes, key=lambda change: -change.weight)


def measured_failovers_s(rounds: Iterable[RoundEnded]) -> list[float]:
    """Return the failover durations in seconds, from the completed rounds with a known leader and no modifier."""
    plain = [ended for ended in rounds if not (ended.missed or ended.round.modifier or ended.has_stand_in)]
    return [seconds for ended in plain for seconds in ended.failovers_s]


def snapshots_seen(rounds: Iterable[RoundEnded]) -> list[bool]:
    """Return, for each time that a round let a node fall behind, whether that node was seen to get a snapshot."""
    return [is_seen for ended in rounds for what, is_seen in ended.observations if what == GETS_SNAPSHOT]


def settings_changes(rounds: Sequence[RoundEnded], min_lags: int = 2) -> Iterator[Change]:
    """Yield advice to tune the system under test, if these rounds saw no snapshot transfer or slow failovers.

    Faults can disturb a transfer, so the snapshot advice needs at least `min_lags` observations of a lagging node.
    """
    seen = snapshots_seen(rounds)
    if len(seen) >= min_lags and not any(seen):
        reason = f"no lagging node reported or logged a snapshot in {counted(len(seen), 'attempt')}"
        advice = "if it got none, keep fewer log entries, and check compacts_after and keeps_entries"
        yield Change(f"{reason}; {advice}", (Skipped("the installation of snapshots", reason),))
    failovers_s = measured_failovers_s(rounds)
    if len(failovers_s) >= MIN_FAILOVERS and median_low(failovers_s) > SLOW_FAILOVER_S:
        reason = f"a failover took {median_low(failovers_s):.1f} s (median of {len(failovers_s)})"
        advice = "if the system allows it, shorten the election timeout"
        yield Change(f"{reason}; {advice}", (Skipped("more elections in the same time", reason),))


def config_changes(system: SystemSpec) -> list[Change]:
    """Return the additions to the system's config that would let a search test more, the best first.

    It starts no cluster. Raises UserError if the system config is invalid.
    """
    skips = [impossible_round(system, round_) for round_ in ROUNDS.values() if round_.weight]
    skips += [impossible_fault(system, fault) for fault in faults_of(ROUNDS.values())]
    skips += impossible_features(system)
    return rank(skip for skip in skips if skip and skip.is_in_config)


def impossible_round(system: SystemSpec, round_: Round, left_out: Collection[str] = ()) -> Skipped | None:
    """Return a `Skipped` if the machine, the system or the faults that are `left_out` rule out this round."""
    skip = impossible(system, round_.name, (*round_.config_names, *round_.needs), left_out)
    if skip is None:
        return None
    change = skip.change if round_.weight else ""  # A round without weight would still have to be named.
    return skip._replace(change=change, kind="round", weight=round_.weight)


def impossible_fault(system: SystemSpec, fault: str, left_out: Collection[str] = ()) -> Skipped | None:
    """Return a `Skipped` if the machine or the system rules out this fault, or if it is `left_out`."""
    skip = impossible(system, fault, [fault], left_out)
    return skip._replace(kind="fault") if skip else None


def impossible_features(system: SystemSpec) -> Iterator[Skipped]:
    """Yield a `Skipped` for each feature of a key-value system, such as compare-and-set, that is untestable here."""
    if system.definition.why_unsupported("put"):
        return
    for need, feature in FEATURES.items():
        if skip := impossible(system, feature, [need]):
            yield skip._replace(weight=FEATURE_WEIGHT)


def impossible(system: SystemSpec, name: str, needs: Collection[str], left_out: Collection[str] = ()) -> Skipped | None:
    """Return a `Skipped` for the round, fault or feature `name` if a capability in `needs` is missing, else None.

    `left_out` has the faults that --faults excludes.
    """
    definition = system.definition
    obstacles = []
    is_in_config = True
    for need in needs:
        if reason := why_unsupported_here(need, system):
            obstacles.append(MissingCapability(reason, _change_outside_config(need)))
            is_in_config = False
        elif obstacle := definition.missing_capability(need):
            obstacles.append(obstacle)
    if any(need in left_out for need in needs):
        obstacles.append(MissingCapability("left out by --faults", "search without --faults"))
        is_in_config = False
    if not obstacles:
        return None
    reason, change = obstacles[0]
    is_enough = all(obstacle.change == change for obstacle in obstacles)
    return Skipped(name, reason, change if is_enough else "", is_in_config=is_in_config)


def _change_outside_config(need: str) -> str:
    if need in NOT_LIVE:
        return ""
    if need == "upgrades":
        return "for upgrades, name two versions, as in --system NAME@OLD,NAME@NEW"
    return f"set up what `{PROGRAM} doctor` reports as missing"
