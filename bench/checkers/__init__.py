"""Checks that turn the evidence of a run into findings. They do no I/O, so a stored run can be checked again.

A check reports UNKNOWN if the evidence is insufficient: no trace, no leader, or a write that was never read back.
VALID covers only what was examined. INVALID cites the records that contradict each other.

* `elections`: one leader at a time, prompt leadership transfer, no disruptive elections.
* `traces`, `trace_rules`: every traced transition is legal in Raft.
* `statuses`: the polled node statuses do not contradict each other.
* `durability`: acknowledged writes survive.
* `linearizability`: the history is linearizable. Uses `calls`, `models`, `log_order` and `order_search`.
* `sessions`: monotonic reads, atomic batch reads, exactly-once retries.
* `totals`: lists, counters and sets reflect the writes made to them.
* `liveness`, `majorities`: a healthy majority elects a leader and serves clients.
* `availability`: the longest write outage. A measurement that never fails.
* `logs`: no node logged a panic, a failed assertion or corruption.
* `fault_coverage`: link faults affected some traffic.
* `clocks`, `stable_storage`, `hung_clients`, `interference`: assumptions that the other checks depend on.
* `starvation`: the excuse for slow nodes that waited for a core.
* `history_formats`, `values`: the history files of Jepsen and Porcupine.
"""

from bench.checkers.availability import availability
from bench.checkers.durability import acknowledged_writes_survive
from bench.checkers.elections import (
    leadership_transfer_is_prompt,
    no_disruptive_elections,
    one_leader_at_a_time,
)
from bench.checkers.fault_coverage import faults_touched_traffic, some_fault_touched_traffic
from bench.checkers.interference import no_bench_failure
from bench.checkers.linearizability import Budget, check_linearizable, linearizable, stale_reads_were_written
from bench.checkers.liveness import healthy_majority_is_available
from bench.checkers.sessions import (
    batch_reads_are_atomic,
    reads_never_go_back,
    retried_writes_take_effect_once,
)
from bench.checkers.statuses import statuses_are_consistent
from bench.checkers.totals import totals_add_up
from bench.checkers.traces import traces_follow_raft

SAFETY = (one_leader_at_a_time, traces_follow_raft)
"""White-box checks of Raft's safety properties, which hold in every scenario."""
CONSISTENCY = (
    linearizable,
    stale_reads_were_written,
    reads_never_go_back,
    batch_reads_are_atomic,
    retried_writes_take_effect_once,
    totals_add_up,
)
"""Checks that the responses to clients are consistent with each other."""
CLIENTS = (acknowledged_writes_survive, *CONSISTENCY)
"""Black-box checks for any system: consistency plus durability, which needs the keys to be read back."""

__all__ = [
    "CLIENTS",
    "CONSISTENCY",
    "SAFETY",
    "Budget",
    "acknowledged_writes_survive",
    "availability",
    "batch_reads_are_atomic",
    "check_linearizable",
    "faults_touched_traffic",
    "healthy_majority_is_available",
    "leadership_transfer_is_prompt",
    "linearizable",
    "no_bench_failure",
    "no_disruptive_elections",
    "one_leader_at_a_time",
    "reads_never_go_back",
    "retried_writes_take_effect_once",
    "some_fault_touched_traffic",
    "stale_reads_were_written",
    "statuses_are_consistent",
    "totals_add_up",
    "traces_follow_raft",
]
