"""Rounds: short functions that steer a running cluster into a state in which published bugs have shown.

A round injects faults and waits for states. It asserts nothing: the checks of every run decide (docs/rounds.md).

* `registry`: the decorator `fault_round`. `steering`: the steps that a round takes. `load`: the clients.
* `observations`: the signs that a round has reached its state.
* `runner`: one cluster's life, from the first round to the ending.
* The other modules have the rounds, by topic.
"""

from bench.rounds import commits, connections, crash_points, disks, elections, logs, members, random_faults, reads
from bench.rounds.registry import Round, fault_round
from bench.rounds.steering import Steering
from bench.scenarios.registry import gather

MODULES = (commits, reads, logs, elections, connections, members, disks, crash_points, random_faults)
ROUNDS = {name: it for module in MODULES for name, it in gather(module).items() if isinstance(it, Round)}

__all__ = ["ROUNDS", "Round", "Steering", "fault_round"]
