"""The built-in rounds: short functions that drive a running cluster into states that have triggered published bugs.

A round injects faults and waits for states, and the usual checks give the verdict (docs/guides/rounds.md). Each module
except `random_faults` imports only from `raft_bench`, so a copy of it runs in your own project.
"""

from bench.cluster.round_engine.fault_round import Round, gather
from bench.scenarios.rounds import (
    commits,
    connections,
    crash_points,
    disks,
    elections,
    logs,
    measuring,
    members,
    random_faults,
    reads,
    snapshots,
    views,
)

MODULES = (commits, reads, logs, snapshots, elections, connections, members, views, disks, crash_points, random_faults)
ROUNDS = {name: declared for module in MODULES for name, declared in gather(module).items()}
MEASURING_ROUNDS = gather(measuring)

__all__ = ["MEASURING_ROUNDS", "ROUNDS", "Round"]
