"""Sweeps that inject a fault at each file syscall of one activity of a follower.

Each function prepares the node up to its ``yield``. The syscalls after that are the steps.
"""

from collections.abc import Iterator
from contextlib import nullcontext

from bench.api import DiskLoss, Operation, Put, Shutdown, TakeSnapshot
from bench.cluster.round_engine.sweep import Traits
from bench.scenarios.round_helpers import FAULTS_AT_CALLS, FaultAtCall, file_syscalls
from bench.scenarios.rounds.disks import SEVERAL_PAGES
from bench.scenarios.rounds.members import retry_admin_request
from bench.scenarios.rounds.sweeps.engine import sweep
from bench.scenarios.rounds.sweeps.follower import Follower

APPENDS = 3
TAIL_WRITES = 4
TAIL_S = 0.1
"""The time for a leader to append the writes that it cannot commit."""
START = Traits(group="start", similar=["kill_while_starting"])
INSTALLATION = Traits(group="installation", similar=["kill_while_catching_up"])
AFTER_START: Traits = {**INSTALLATION, "similar": [*INSTALLATION["similar"], *START["similar"]]}
NEW_MEMBER: Traits = {**INSTALLATION, "similar": [*AFTER_START["similar"], "replaced_member"]}


@sweep("started after a kill", in_bare_majority=True, **START)
def sweep_start_after_kill(follower: Follower) -> Iterator[None]:
    """Inject a fault at each step of a follower's start, after it was killed during a write."""
    yield from _start_after(follower, "kill")


@sweep("started after a power loss", needs=["power_loss"], in_bare_majority=True, **START)
def sweep_start_after_power_loss(follower: Follower) -> Iterator[None]:
    """Inject a fault at each step of a follower's start, after a power loss that may have torn a write."""
    yield from _start_after(follower, "power_loss")


def _start_after(follower: Follower, stop: str) -> Iterator[None]:
    cluster = follower.cluster
    leader = follower.change_keys()
    follower.settle()
    value = ("x" * SEVERAL_PAGES)[: follower.context.load.max_value_bytes]
    trigger = FaultAtCall(cluster, follower.node, stop, lambda call: call.kind == "sync")
    with trigger.armed():
        cluster.send(leader, Put(follower.new_key(), value))
        cluster.wait(follower.context.election_s, until=lambda: trigger.has_fired)
    if not trigger.has_fired:
        cluster.begin(FAULTS_AT_CALLS[stop](follower.node))
    follower.reset_connections()
    yield
    cluster.start(follower.node, wait=False)
    follower.wait_until_caught_up()


@sweep("started after a graceful stop", needs=["shutdown"], in_bare_majority=True, **START)
def sweep_start_after_shutdown(follower: Follower) -> Iterator[None]:
    """Inject a fault at each step of a follower's start, after a graceful stop."""
    follower.change_keys()
    follower.cluster.begin(Shutdown(follower.node))
    yield
    follower.cluster.start(follower.node, wait=False)
    follower.wait_until_caught_up()


@sweep("shut down", needs=["shutdown"], in_bare_majority=True)
def sweep_shutdown(follower: Follower) -> Iterator[None]:
    """Inject a fault at each step of a follower's graceful stop."""
    follower.change_keys()
    follower.settle()
    yield
    follower.cluster.begin(Shutdown(follower.node))


@sweep("appended entries", weight=2, in_bare_majority=True)
def sweep_append(follower: Follower) -> Iterator[None]:
    """Inject a fault at each step by which a follower appends and applies entries."""
    leader = follower.change_keys()
    follower.settle()
    yield
    for _ in range(APPENDS):
        follower.request(leader, Put(follower.new_key(), "kept"))
    follower.wait_until_caught_up()


@sweep("took a snapshot", weight=2, in_bare_majority=True, similar=["kill_while_serving"])
def sweep_snapshot(follower: Follower) -> Iterator[None]:
    """Inject a fault at each step of a follower's snapshot and compaction. Another node then catches up from it."""
    cluster = follower.cluster
    leader = follower.change_keys()
    if cluster.supports("snapshot"):
        if not follower.is_repeating:  # The node that is cut off then needs this snapshot.
            follower.lengthen_log(leader)
        follower.change_keys()
        follower.settle()
        yield
        snapshot = follower.request(follower.node, TakeSnapshot())
        is_taken = snapshot is None or snapshot.ok
    else:
        yield
        since_s = cluster.now_s
        follower.context.load.compact(until=follower.is_interrupted)
        follower.await_compaction()
        calls = file_syscalls(follower.context, [follower.node], since_s)
        is_taken = follower.is_interrupted() or any(call.kind != "sync" for call in calls)
    if not follower.is_repeating:
        follower.context.observe("the node takes a snapshot", is_taken)


@sweep("installed a snapshot", weight=2, **INSTALLATION)
def sweep_install(follower: Follower) -> Iterator[None]:
    """Inject a fault at each step by which a running follower installs a snapshot, after a partition."""
    follower.change_keys()
    follower.settle()
    follower.context.partition(follower.node)
    follower.miss_compaction()
    yield
    follower.context.partition()
    follower.wait_until_caught_up()


@sweep("installed a snapshot after a missed election", weight=2, **AFTER_START)
def sweep_install_after_election(follower: Follower) -> Iterator[None]:
    """Inject a fault at each step by which a follower starts, learns of a new term, and installs a snapshot."""
    follower.change_keys()
    follower.settle()
    follower.kill()
    follower.change_leader()
    follower.miss_compaction()
    yield
    follower.cluster.start(follower.node, wait=False)
    follower.wait_until_caught_up()


@sweep("installed a snapshot as a new member", needs=["join", "leave", "disk_loss"], **NEW_MEMBER)
def sweep_install_as_new_member(follower: Follower) -> Iterator[None]:
    """Inject a fault at each step by which an empty node starts, joins, and installs a snapshot."""
    cluster = follower.cluster
    context = follower.context
    node = follower.node
    follower.change_keys()
    cluster.remove_member(node)
    follower.miss_compaction(is_empty=True)
    runs_as_spare = cluster.supports("running_spares")  # Otherwise the request to join wipes and starts the node.
    joins: list[Operation] = []

    def request_join() -> bool:
        leader = context.choose_leader(follower.others)
        with nullcontext() if runs_as_spare else context.load.flooded(1, on=[leader]):
            joins.append(cluster.client(leader).join(node))  # Writes bring a snapshot that lists the node.
        return joins[-1].ok or follower.is_interrupted()

    def join() -> None:
        if runs_as_spare:  # A node that cannot start outside the cluster must stay removed, or its exit is a crash.
            follower.wait_until(lambda: cluster.status(node), f"the empty {node} responds")
        retry_admin_request(cluster, context, request_join, "a leader accepts the request to join")

    if runs_as_spare:
        cluster.begin(DiskLoss(node))
    yield
    if runs_as_spare:
        cluster.start(node, wait=False)
    join()
    if runs_as_spare and not joins[-1].ok:  # Some systems add only a node that responds.
        follower.after_start = join
    follower.wait_until_caught_up()


@sweep("dropped an overruled tail", needs=["leader"], weight=2, similar=["conflicting_tails"])
def sweep_overruled_tail(follower: Follower) -> Iterator[None]:
    """Inject a fault at each step by which an old leader replaces the entries that it could not commit."""
    cluster = follower.cluster
    follower.lead()
    follower.change_keys()
    if not follower.is_repeating:
        follower.context.observe("the node leads", cluster.leads(follower.node))
    follower.context.partition(follower.node)
    for _ in range(TAIL_WRITES):
        cluster.send(follower.node, Put(follower.new_key(), "overruled"))
    if follower.is_repeating:  # This time it finds the tail on its disk.
        cluster.wait(TAIL_S)
        follower.kill()
    follower.change_keys(follower.others)
    yield
    follower.context.partition()
    cluster.start(follower.node, wait=False)
    follower.wait_until_caught_up()
