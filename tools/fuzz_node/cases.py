"""Generates a random case from each seed: a schedule of faults, settings and a workload."""

import random
from typing import Any

from bench.core.case import Case, NodeSettings, Settings
from tools.fuzz_node.schedules import generate

LENGTHS_S = (9.0, 9.0, 9.0, 9.0, 9.0, 9.0, 9.0, 9.0, 9.0, 24.0)
"""Most schedules are short; some are long (`tools.fuzz_node.schedules.LONG_S`)."""
WORKLOAD_WEIGHTS = (
    ("mixed", 6),
    ("register", 3),
    ("batches", 2),
    ("append", 2),
    ("counter", 1),
    ("set", 1),
    ("keys", 1),
)
"""Workloads and their weights."""
RATES_PER_S = (None, None, 2.0, 10.0)
"""Choices for `Schedule.rate_per_s`."""
RETRY_PROBABILITY = 0.75
"""The share of cases with `Schedule.retries`. The others leave the outcome of a failed request unknown."""


def settings_of(seed: int) -> Settings:
    """Return random settings with small limits, so that short runs exercise snapshots, chunking and flow control."""
    rng = random.Random(f"{seed}/settings")
    limits: dict[str, Any] = {
        "entries_per_message": rng.choice((1, 3, 64)),
        "entries_in_flight": rng.choice((4, 1024)),
        "bytes_per_message": rng.choice((200, 2000, 256 * 1024)),
        "bytes_in_flight": rng.choice((2000, 1024 * 1024)),
        "entries_applied_at_once": rng.choice((2, 128, 128)),
        "snapshot_chunk_bytes": rng.choice((100, 1000, 128 * 1024)),
    }
    profile = rng.choice(("default", "low-latency"))
    threshold = rng.choice((5, 15, 50))
    trailing_logs = rng.choice((0, 3, 20))
    unanswered_bytes, waiting_messages = rng.choice(((1024 * 1024, 1024), (2048, 16)))
    client_timeout_s = rng.choice((0.1, 0.5, 8.0))
    node = NodeSettings(
        **limits,
        snapshot_threshold=threshold,
        trailing_logs=trailing_logs,
        unanswered_bytes=unanswered_bytes,
        waiting_messages=waiting_messages,
        snapshot_interval_s=rng.choice((120.0, 120.0, 1.0)),
        clock_spread=0.05,
        start_s=0.0,
    )
    return Settings(client_timeout_s=client_timeout_s, node=node).with_profile(profile)


def case_of(seed: int, nodes: int, seeded_bug: str | None = None, length_s: float | None = None) -> Case:
    """Return the seed's case. The length of its schedule is random unless given."""
    rng = random.Random(f"{seed}/workload")
    schedule_rng = random.Random(f"{seed}/schedule")
    default_s = schedule_rng.choice(LENGTHS_S)
    (workload,) = rng.choices([name for name, _ in WORKLOAD_WEIGHTS], [weight for _, weight in WORKLOAD_WEIGHTS])
    schedule = generate(schedule_rng, nodes, length_s=length_s or default_s)
    case = Case(seeded_bug=seeded_bug, seed=seed, workload=workload, settings=settings_of(seed), body=schedule)
    return case.with_body(rate_per_s=rng.choice(RATES_PER_S), retries=rng.random() < RETRY_PROBABILITY)
