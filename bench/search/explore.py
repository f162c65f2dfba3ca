"""Walks seeds: a case is made of each, and tried."""

from __future__ import annotations

import random
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

import msgspec

from bench.core.case import PROFILES, Case, Settings
from bench.core.random_schedules import generate
from bench.core.schedule import Schedule
from bench.core.verdict import Visibility
from bench.core.workload import workloads
from bench.search.kill_loops import storm_of
from bench.search.pool import freeze, processes
from bench.search.trial import Violation, run_trial
from bench.systems import OURS

CHUNK = 8
"""Seeds that a worker takes at once."""

LENGTHS_S = (9.0, 9.0, 9.0, 9.0, 9.0, 9.0, 9.0, 9.0, 9.0, 24.0)
"""Most schedules are short; some are long (`bench.core.random_schedules.LONG_S`)."""
WORKLOADS = (("mixed", 6), ("register", 3), ("batches", 2), ("append", 2), ("counter", 1), ("set", 1), ("keys", 1))
"""What clients do, and how often."""
RATES_PER_S = (None, None, 2.0, 10.0)
"""How often each client asks; None is a quarter of a second after each answer."""
STORMY = 2
"""Of a system that is not ours every so many-th case is a storm (`bench.search.kill_loops`)."""
RETRYING = 0.75
"""How often clients ask until each question is decided."""


class SearchSpace(NamedTuple):
    """Which cases are made of seeds, and who judges them."""

    nodes: int = 5
    flaw: str | None = None
    length_s: float | None = None
    """How long each schedule is; of a usual length if that is not said."""
    visibility: Visibility = Visibility.WHITE_BOX
    without: frozenset[str] = frozenset()
    """Faults that need one of these are left out (`bench.core.cluster.NEEDS`)."""
    system: str = OURS

    def case_of(self, seed: int) -> Case:
        if self.system != OURS and seed % STORMY == 0 and "bulk" in workloads(self.without):
            return storm_of(seed, self.nodes, self.length_s, workload="bulk").without(self.without).on(self.system)
        made = case_of(seed, self.nodes, self.flaw, self.length_s).without(self.without)
        return made if self.system == OURS else _for_others(made, self.without).on(self.system)


def _for_others(made: Case, without: frozenset[str]) -> Case:
    """The same for a system in which nobody joins, for which it makes a difference that a write comes twice, or whose
    clients can do less."""
    schedule, possible = made.schedule, workloads(without)
    if "join" in without:
        schedule = msgspec.structs.replace(schedule, members=schedule.nodes)
    workload = made.workload
    if possible and workload not in possible:
        workload = random.Random(f"{made.seed}/possible").choice(possible)
    retries = made.retries and "identity" not in without
    return msgspec.structs.replace(made, schedule=schedule, retries=retries, workload=workload)


@dataclass(frozen=True)
class Exploration:
    """What came of some seeds, in order, up to the first violation."""

    seeds: int = 0
    virtual_s: float = 0.0
    cpu_s: float = 0.0
    violation: Violation | None = None


def plus(walk: Exploration, more: Exploration) -> Exploration:
    """Both walks, one after the other."""
    return Exploration(
        walk.seeds + more.seeds,
        walk.virtual_s + more.virtual_s,
        walk.cpu_s + more.cpu_s,
        walk.violation or more.violation,
    )


def settings_of(seed: int) -> Settings:
    """A seed's settings: small limits, so that a few seconds have snapshots, chunks and full pipes."""
    rng = random.Random(f"{seed}/settings")
    small = {
        "entries_per_message": rng.choice((1, 3, 64)),
        "entries_in_flight": rng.choice((4, 1024)),
        "bytes_per_message": rng.choice((200, 2000, 256 * 1024)),
        "bytes_in_flight": rng.choice((2000, 1024 * 1024)),
        "entries_applied_at_once": rng.choice((2, 128, 128)),
        "snapshot_chunk_bytes": rng.choice((100, 1000, 128 * 1024)),
    }
    profile = rng.choice(("default", "low-latency"))
    threshold, trailing_logs = rng.choice((5, 15, 50)), rng.choice((0, 3, 20))
    unanswered_bytes, waiting_messages = rng.choice(((1024 * 1024, 1024), (2048, 16)))
    return Settings(
        **PROFILES[profile]._asdict(),
        **small,
        snapshot_threshold=threshold,
        trailing_logs=trailing_logs,
        unanswered_bytes=unanswered_bytes,
        waiting_messages=waiting_messages,
        client_timeout_s=rng.choice((0.1, 0.5, 8.0)),
        snapshot_interval_s=rng.choice((120.0, 120.0, 1.0)),
        clock_spread=0.05,
        start_s=0.0,
    )


def schedule_of(seed: int, nodes: int, length_s: float | None = None) -> Schedule:
    """A seed's schedule, of a usual length if none is asked for."""
    rng = random.Random(f"{seed}/schedule")
    usual_s = rng.choice(LENGTHS_S)
    return generate(rng, nodes, length_s=length_s or usual_s)


def case_of(seed: int, nodes: int, flaw: str | None = None, length_s: float | None = None) -> Case:
    """The case of a seed."""
    rng = random.Random(f"{seed}/workload")
    (workload,) = rng.choices([name for name, _ in WORKLOADS], [often for _, often in WORKLOADS])
    return Case(
        schedule=schedule_of(seed, nodes, length_s),
        settings=settings_of(seed),
        seed=seed,
        workload=workload,
        rate_per_s=rng.choice(RATES_PER_S),
        retries=rng.random() < RETRYING,
        flaw=flaw,
    )


def walk(seeds: Iterable[int], search: SearchSpace) -> Exploration:
    """These seeds one after the other, up to the first violation. Raises LookupError for an unknown flaw."""
    freeze()
    total = Exploration()
    for seed in seeds:
        trial = run_trial(search.case_of(seed), search.visibility)
        total = plus(total, Exploration(1, trial.virtual_s, trial.cpu_s, trial.violation))
        if total.violation is not None:
            break
    return total


def explore(seeds: Sequence[int], search: SearchSpace, jobs: int = 1) -> Iterator[Exploration]:
    """Walk the seeds, which ascend, with `jobs` processes. The walks come in order, so that the first
    violation is that of the lowest seed, and end with it."""
    chunks = (seeds[first : first + CHUNK] for first in range(0, len(seeds), CHUNK))
    walking = partial(walk, search=search)
    if jobs == 1:
        yield from _until_violation(map(walking, chunks))
        return
    with processes(jobs) as pool:
        yield from _until_violation(pool.imap(walking, chunks))


def _until_violation(walks: Iterator[Exploration]) -> Iterator[Exploration]:
    for done in walks:
        yield done
        if done.violation is not None:
            return
