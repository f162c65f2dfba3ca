"""The scenarios: what Raft promises, each told as a story that must come out right.

A scenario is a function of a `Cluster` with the promise as its docstring, marked by `@scenario` with the number of
nodes it takes and the checks that its evidence goes through. Its run is INVALID when an assertion fails, when a wait
runs out, and when a check finds the promise broken; whatever else goes wrong in the function leaves it UNKNOWN. It
names no process and no clock, so ``python -m bench run`` plays it on real processes and in virtual time, and so do the
tests.

A story may have nodes in reserve that can join (`spare`), and `settings` of its own. What not every world or system can
do (clocks that drift, links that lose messages, files that are damaged) it `needs`, by the names of
`bench.core.cluster.NEEDS`. Where a cluster cannot do that, the scenario is SKIPPED with the cluster's reason.

* `elections`, `partitions`, `crashes`, `clocks`: what fails, alone and together.
* `membership`: who belongs, and who leads by request.
* `snapshots`: what stands for the log.
* `consistency`, `batches`: what clients may see.
* `random_faults`: what nobody has thought of.
* `alerts`: what a Prometheus makes of it.

A family (`split_brain`) is one function with every combination of its parameters. A member is named
``split_brain[leader_alone-both_ways-hold]``; the family's own name means all its members.

Users write theirs in files of their own (`files`), and import from here all that a story is told with.
"""

from importlib import import_module

from bench.checkers import (
    CLIENTS,
    CONSISTENCY,
    SAFETY,
    acknowledged_writes_survive,
    leadership_transfer_is_prompt,
    linearizable,
    no_disruptive_elections,
    one_leader_at_a_time,
    stale_reads_were_written,
    statuses_are_consistent,
    traces_follow_raft,
)
from bench.core.case import Settings
from bench.core.cluster import Client, Cluster, NodeStatus, Workers
from bench.core.evidence import Evidence
from bench.core.operations import (
    Cas,
    Delete,
    DeleteAll,
    Freshness,
    Get,
    GetAll,
    Item,
    Join,
    Leave,
    Operation,
    Outcome,
    Put,
    SetAll,
    TakeSnapshot,
    Transfer,
)
from bench.core.verdict import Finding, Verdict
from bench.core.workload import OpGenerator, distinct_writes, retrying
from bench.scenarios.asserts import explain_in
from bench.scenarios.registry import Scenario, by_name, find, gather, scenario
from bench.scenarios.steps import (
    add_member,
    decide,
    followers,
    members,
    play_faults,
    put,
    read_back,
    read_newest,
    remove_member,
    restart_and_catch_up,
    transfer_leadership,
    undisturbed,
    write,
    write_more,
    write_without_then_restart,
)
from faults.links import CLIENT, Link, Mode, peer_links

MODULES = (
    "elections",
    "partitions",
    "crashes",
    "clocks",
    "membership",
    "snapshots",
    "consistency",
    "batches",
    "random_faults",
    "alerts",
)

explain_in(__name__)
SCENARIOS = by_name(member for name in MODULES for member in gather(import_module(f"{__name__}.{name}")).values())
"""The bench's own."""

__all__ = [
    "CLIENT",
    "CLIENTS",
    "CONSISTENCY",
    "SAFETY",
    "SCENARIOS",
    "Cas",
    "Client",
    "Cluster",
    "Delete",
    "DeleteAll",
    "Evidence",
    "Finding",
    "Freshness",
    "Get",
    "GetAll",
    "Item",
    "Join",
    "Leave",
    "Link",
    "Mode",
    "NodeStatus",
    "OpGenerator",
    "Operation",
    "Outcome",
    "Put",
    "Scenario",
    "SetAll",
    "Settings",
    "TakeSnapshot",
    "Transfer",
    "Verdict",
    "Workers",
    "acknowledged_writes_survive",
    "add_member",
    "decide",
    "distinct_writes",
    "find",
    "followers",
    "leadership_transfer_is_prompt",
    "linearizable",
    "members",
    "no_disruptive_elections",
    "one_leader_at_a_time",
    "peer_links",
    "play_faults",
    "put",
    "read_back",
    "read_newest",
    "remove_member",
    "restart_and_catch_up",
    "retrying",
    "scenario",
    "stale_reads_were_written",
    "statuses_are_consistent",
    "traces_follow_raft",
    "transfer_leadership",
    "undisturbed",
    "write",
    "write_more",
    "write_without_then_restart",
]
