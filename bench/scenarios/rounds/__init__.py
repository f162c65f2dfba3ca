"""The built-in rounds: short functions that drive a running cluster into states that have triggered published bugs.

A round injects faults and waits for states, and the usual checks give the verdict (docs/guides/rounds.md). Each module
except `random_faults` and the `sweeps` imports only from `raft_bench`, so a copy of it runs in your own project.
"""

from bench.cluster.round_engine.fault_round import Round, gather
from bench.cluster.round_engine.sweep import Sweep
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
from bench.scenarios.rounds.sweeps import activities, contents

MODULES = (
    commits,
    reads,
    logs,
    snapshots,
    elections,
    connections,
    members,
    views,
    disks,
    crash_points,
    activities,
    contents,
    random_faults,
)
ROUNDS = {name: declared for module in MODULES for name, declared in gather(module).items()}
SWEEPS = {name: declared for name, declared in ROUNDS.items() if isinstance(declared, Sweep)}
MEASURING_ROUNDS = gather(measuring)

__all__ = ["MEASURING_ROUNDS", "ROUNDS", "SWEEPS", "Round"]
