"""Checks that turn the evidence of a run into findings. They do no I/O, so a stored run can be checked again.

A check reports UNKNOWN if the evidence is insufficient: no trace, no leader, or a write that was never read back.
VALID covers only what was examined. INVALID cites the records that contradict each other.

* `elections`: one leader at a time, prompt leadership transfer, no disruptive elections.
* `traces`, `trace_rules`, `trace_state`: every traced transition is legal in Raft.
* `statuses`: the polled node statuses do not contradict each other.
* `linearizability`: calls have a legal order under a model. Uses `models` and `order_search`.
* `calls`, `edn`: a run's operations as such calls; the notation of Jepsen's histories.
* `liveness`, `majorities`: a healthy majority elects a leader and serves clients.
* `availability`: the longest write outage, and whether enough operations succeeded to prove anything.
* `logs`: no node logged a panic, a failed assertion or corruption.
* `exits`: no node crashed, and graceful stops succeeded.
* `fault_coverage`: the faults hit.
* `assumptions`, `clocks`, `damage`, `starvation`: what the other checks assume, and the one place that
  excuses their findings.

The checks of what clients read and write belong to their workload: see `bench.workloads`.
"""

from bench.checkers.assumptions import no_bench_failure
from bench.checkers.availability import availability
from bench.checkers.elections import (
    leadership_transfer_is_prompt,
    no_disruptive_elections,
    one_leader_at_a_time,
)
from bench.checkers.fault_coverage import faults_hit, some_fault_hit
from bench.checkers.liveness import healthy_majority_is_available
from bench.checkers.statuses import statuses_are_consistent
from bench.checkers.traces import traces_follow_raft

SAFETY = (one_leader_at_a_time, traces_follow_raft)
"""White-box checks of Raft's safety properties, which hold in every scenario."""

__all__ = [
    "SAFETY",
    "availability",
    "faults_hit",
    "healthy_majority_is_available",
    "leadership_transfer_is_prompt",
    "no_bench_failure",
    "no_disruptive_elections",
    "one_leader_at_a_time",
    "some_fault_hit",
    "statuses_are_consistent",
    "traces_follow_raft",
]
