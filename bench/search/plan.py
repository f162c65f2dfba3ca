"""The order in which a search of a third-party system plays its cases.

Real processes allow about a dozen cases a minute, so the cases that find bugs soonest come first: the built-in
scenarios, the crash points and the fault sequences, between random schedules. They take turns, because a short search
must get to each of them.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Iterator
from functools import cache
from typing import Literal

from bench.core.schedule import CrashPoints
from bench.scenarios import SCENARIOS, Scenario
from bench.search.sequences import SEQUENCES, FaultSequence

Entry = Scenario | CrashPoints | FaultSequence | Literal["kill loop", "random", "large random"]

TURNS = (
    *("scenario", "points", "scenario", "sequence", "scenario"),
    *("random", "scenario", "scenario", "scenario", "random"),
)
LENGTH = 400
"""The plan repeats after this many cases."""
FIRST_FAMILIES = (
    *("power_loss", "stale_and_linearizable_reads", "kill_leader", "paused_leader_reads", "conflicting_tails"),
    *("staggered_return", "full_disk", "clock_jumps", "graceful_rolling_restart", "failed_fsync", "rolling_upgrade"),
    *("damaged_file", "slow_disk"),
)
"""The families with which each kind of fault gets its first turn."""
LEFT_OUT = ("faults_at_random", "older_disk", "lost_log")
"""The plan has its own random schedules. The others take synced data from a member, which Raft does not allow."""
PHASES = {"serving: *": 40.0, "behind: *": 100.0, "starting: *": 40.0}
"""The time for each phase of the crash points. A node that is behind needs a restart and an election per point."""
LATER_SHARE, LATER_EVERY = 0.3, 3
"""After the first pass, crash points take every third turn, and a random share of the points: a case that tries all
of them never gets past the first few dozen."""


@cache
def plan_for(without: frozenset[str], most_nodes: int) -> tuple[Entry, ...]:
    """Return the entries for a system that lacks these capabilities, on at most this many nodes."""
    sequences: list[Entry] = [*SEQUENCES] if "set_all" in without else [SEQUENCES[0], "kill loop", *SEQUENCES[1:]]
    sources: dict[str, Iterator[Entry | None]] = {
        "scenario": iter(scenarios_for(without, most_nodes)),
        "points": _crash_points(without),
        "sequence": itertools.cycle(sequences),
        "random": itertools.cycle(("random", "random", "large random")),
    }
    entries = (next(sources[name], None) for name in itertools.cycle(TURNS))
    return tuple(itertools.islice(filter(None, entries), LENGTH))


def scenarios_for(without: frozenset[str], most_nodes: int) -> list[Scenario]:
    """Return the built-in scenarios that apply: one of each family, then the second of each, and so on."""
    families: dict[str, list[Scenario]] = defaultdict(list, {family: [] for family in FIRST_FAMILIES})
    for scenario in SCENARIOS.values():
        if scenario.minimum <= most_nodes and without.isdisjoint(scenario.needs) and scenario.family not in LEFT_OUT:
            families[scenario.family].append(scenario)
    return [scenario for turn in itertools.zip_longest(*families.values()) for scenario in turn if scenario]


def _crash_points(without: frozenset[str]) -> Iterator[CrashPoints | None]:
    steps = [
        CrashPoints(kind=kind, points=(phase,), limit_s=limit_s)
        for phase, limit_s in PHASES.items()
        for kind in ("kill", "power", "full")
    ]
    yield from (steps := [step for step in steps if without.isdisjoint(step.needs)])
    for step in itertools.cycle(steps):
        yield from (*[None] * (LATER_EVERY - 1), CrashPoints(kind=step.kind, share=LATER_SHARE))
