"""The built-in rounds: short functions that drive a running cluster into states that have triggered published bugs.

A round injects faults and waits for states, and the usual checks give the verdict (docs/guides/rounds.md). The rounds
use only `bench.api`, so any of them can be copied into a file of your own.
"""

from bench.cluster.round_engine.fault_round import Round, gather
from bench.scenarios.rounds import (
    commits,
    connections,
    crash_points,
    disks,
    elections,
    logs,
    members,
    random_faults,
    reads,
    views,
)

MODULES = (commits, reads, logs, elections, connections, members, views, disks, crash_points, random_faults)
ROUNDS = {name: declared for module in MODULES for name, declared in gather(module).items()}

__all__ = ["ROUNDS", "Round"]
