"""The built-in scenarios, and the public API: everything that a test of your own imports is in `__all__`.

A scenario is a function that takes a `Cluster` and is decorated with `@scenario`. The first line of its docstring
states the property under test. A failed assertion or a wait that times out makes the run FAILED; any other exception
makes it UNKNOWN. Either way, the run ends with the recovery and all checks (docs/results.md). It is SKIPPED if the
cluster lacks a capability listed in `needs`. The same function runs on live and simulated clusters.

A family is a scenario with parameters. ``split_brain[leader_alone-both_ways-hold]`` selects one combination, and
``split_brain`` selects all.

`MODULES` lists the modules that define scenarios. `steps` has shared helpers, and `registry` the decorator and lookup.
A test that only steers, and asserts nothing, is a round: see `bench.rounds`.
"""

from importlib import import_module

from bench.checkers import (
    SAFETY,
    leadership_transfer_is_prompt,
    no_disruptive_elections,
    one_leader_at_a_time,
    statuses_are_consistent,
    traces_follow_raft,
)
from bench.checkers.models import ILLEGAL
from bench.cluster import Client, Cluster
from bench.core.backend import Workers
from bench.core.case import Settings
from bench.core.errors import WaitTimeoutError
from bench.core.evidence import Evidence
from bench.core.operations import Access, Invoke, Join, Leave, Operation, Outcome, TakeSnapshot, Transfer
from bench.core.status import NodeStatus
from bench.core.verdict import Finding, Verdict
from bench.core.workload import OpGenerator, Rate, Workload, retrying
from bench.scenarios.registry import Scenario, by_name, find, gather, scenario
from bench.scenarios.steps import (
    add_member,
    followers,
    inject_until_exit,
    members,
    play_faults,
    put,
    read_back,
    read_newest,
    remove_member,
    repeat_on_new_key,
    restart_and_catch_up,
    retry_until_final,
    send_in_background,
    transfer_leadership,
    verified_writes,
    wait_for_election,
    wait_until_deposed,
    write,
    write_more,
    write_then_restart,
)
from bench.workloads.key_value import CLIENTS, CONSISTENCY
from bench.workloads.key_value.durability import acknowledged_writes_survive
from bench.workloads.key_value.generators import distinct_writes
from bench.workloads.key_value.linearizability import linearizable
from bench.workloads.key_value.requests import Cas, Delete, DeleteAll, Freshness, Get, GetAll, Item, Put, SetAll
from bench.workloads.key_value.sessions import stale_reads_were_written
from bench.workloads.own import linearizable_as
from faults import cuts, kinds
from faults.kinds import *  # noqa: F403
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

SCENARIOS = by_name(member for name in MODULES for member in gather(import_module(f"{__name__}.{name}")).values())

__all__ = [
    "CLIENT",
    "CLIENTS",
    "CONSISTENCY",
    "ILLEGAL",
    "SAFETY",
    "SCENARIOS",
    "Access",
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
    "Invoke",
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
    "Rate",
    "Scenario",
    "SetAll",
    "Settings",
    "TakeSnapshot",
    "Transfer",
    "Verdict",
    "WaitTimeoutError",
    "Workers",
    "Workload",
    "acknowledged_writes_survive",
    "add_member",
    "cuts",
    "distinct_writes",
    "find",
    "followers",
    "inject_until_exit",
    "leadership_transfer_is_prompt",
    "linearizable",
    "linearizable_as",
    "members",
    "no_disruptive_elections",
    "one_leader_at_a_time",
    "peer_links",
    "play_faults",
    "put",
    "read_back",
    "read_newest",
    "remove_member",
    "repeat_on_new_key",
    "restart_and_catch_up",
    "retry_until_final",
    "retrying",
    "scenario",
    "send_in_background",
    "stale_reads_were_written",
    "statuses_are_consistent",
    "traces_follow_raft",
    "transfer_leadership",
    "verified_writes",
    "wait_for_election",
    "wait_until_deposed",
    "write",
    "write_more",
    "write_then_restart",
]
__all__ += kinds.__all__
