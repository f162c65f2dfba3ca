"""Crash-recovery stress cases: one node is killed repeatedly under constant write load.

A kill exposes storage bugs only if the node has writes in progress. That is most likely while it catches up after a
restart, on a slightly slow disk. The simulator can hit any instant of an fsync on purpose; a live run needs many
attempts.
"""

from __future__ import annotations

import random
from collections.abc import Iterator

from bench.core.case import Case
from bench.core.faults import Crash, SlowDisk
from bench.core.schedule import AnyAction, Clients, Schedule

LENGTH_S = 30.0
CLIENTS = 24
RATE_PER_S = 1000.0
"""Per client; effectively unlimited."""
DOWN_S = (0.3, 1.0)
UP_S = (0.8, 1.5)
"""Uptime between kills: long enough to start, but barely long enough to catch up."""
LATENCY_MS = 10


def kill_loop_case(seed: int, nodes: int, length_s: float | None, *, workload: str) -> Case:
    rng = random.Random(f"{seed}/kill-loop")
    names = tuple(f"n{number}" for number in range(1, nodes + 1))
    length_s, victim = length_s or LENGTH_S, rng.choice(names)
    faults: list[AnyAction] = [
        Clients(at_s=0.0, for_s=length_s, number=CLIENTS),
        SlowDisk(at_s=0.5, for_s=length_s - 0.5, node=victim, latency_ms=LATENCY_MS),
        *_crashes(rng, victim, length_s),
    ]
    schedule = Schedule(nodes=names, members=names, length_s=length_s, faults=tuple(faults))
    return Case(schedule=schedule, seed=seed, workload=workload, rate_per_s=RATE_PER_S, retries=False)


def _crashes(rng: random.Random, node: str, length_s: float) -> Iterator[AnyAction]:
    at_s = 1.0
    while at_s + DOWN_S[1] < length_s:
        for_s = round(rng.uniform(*DOWN_S), 3)
        yield Crash(at_s=round(at_s, 3), for_s=for_s, node=node)
        at_s += for_s + rng.uniform(*UP_S)
