"""Checkers: evidence in, one finding out. Pure functions without I/O, so that a stored run can be checked again.

A checker looks at its own assumptions first and answers UNKNOWN where the evidence cannot carry a verdict: no trace, no
leader ever seen, a write that nobody read back. VALID is said only of what was looked at. INVALID names the lines that
contradict each other.

* `elections`: no two leaders at any instant, a successor at once where one was asked for, and no
  leader deposed while a majority followed it.
* `traces`: each step that a node wrote down is one of Raft's, of which `trace_rules` has the rules.
* `clocks`: whether clocks ran about alike, on which what leases keep rests.
* `stable_storage`: whether each node kept what it had saved, on which most of this rests.
* `durability`: what was acknowledged is there.
* `linearizability`: calls took effect one after the other, each while it was under way; of a run, and of any calls by
  any model (`order_search` has the searches).
* `sessions`: several reads of one node or of one instant fit together, also where each may be old; what was asked for
  again was done once.
* `statuses`: what nodes say of themselves when they are asked, now and again, is no contradiction.
* `totals`: lists, counters and sets that clients change together add up.
* `fault_coverage`: every fault on links met traffic, asked of each scenario; or one of them did, asked of each case.
* `liveness`: a majority that was well had a leader, and served its clients (`majorities` says when that is owed).
* `availability`: for how long no write was acknowledged, and beside which faults. A figure, which convicts nobody.
* `hung_clients`: whether a client waited past its own timeout, for which no node is to blame.
* `interference`: the bench did nothing that nobody had asked for, and failed in nothing; asked of each run.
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
"""What Raft promises of the nodes, whatever a scenario is about."""
CONSISTENCY = (
    linearizable,
    stale_reads_were_written,
    reads_never_go_back,
    batch_reads_are_atomic,
    retried_writes_take_effect_once,
    totals_add_up,
)
"""What clients of a store are promised of what they are told: that all of it together is one story."""
CLIENTS = (acknowledged_writes_survive, *CONSISTENCY)
"""The same, and that what was acknowledged is kept, for which it has to be read back. This is judged by what clients
were told alone, so of any system."""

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
