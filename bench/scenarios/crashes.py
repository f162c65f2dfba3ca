"""Scenarios with crashes, lost disks and memory pressure."""

import itertools
from contextlib import suppress

from bench.api import scenario
from bench.cluster import Cluster
from bench.core.errors import DidNotStartError, WaitTimeoutError
from bench.core.operations import Access
from bench.core.workload import OpGenerator
from bench.scenarios.steps import KEYS, MANY, WRITES, single_write, wait_until_caught_up, write_then_restart
from bench.workloads.key_value.requests import Put
from faults.kinds import FailedFsync, FullDisk, NoMemory

LARGE_VALUE = "x" * 10_000
EXIT_S = 3.0
"""The time for a node to exit after a call has failed. Every write meanwhile lengthens the final reads."""


@scenario(nodes=3, needs=["leader", "workload"])
def kill_leader(cluster: Cluster) -> None:
    """After kill -9 of the leader, another takes over, no acknowledged write is lost, and the old one catches up."""
    old = cluster.wait_for_leader()
    with cluster.run_clients():
        cluster.wait_for_writes(MANY)
        cluster.kill(old)
        cluster.wait_for_leader(other_than=old)
        cluster.wait_for_writes(MANY)
        cluster.restart(old)
        cluster.wait_until(lambda: cluster.status(old) is not None, f"{old} responds again")


def _assert_no_write_succeeds(cluster: Cluster) -> None:
    """Write on each node. The writes that other clients send meanwhile must not succeed either."""
    since_s = cluster.now_s
    for node in filter(cluster.is_running, cluster.nodes):
        cluster.client(node).call(single_write(cluster, f"alone-{node}", "lost"))
    acknowledged = (op for op in cluster.history if op.ok and op.request.access is Access.WRITE)
    assert all(op.invoked_s < since_s for op in acknowledged), "a minority acknowledged a write"


@scenario(nodes=3, needs=[*WRITES, "identical_nodes", "strong_consistency"])
def restart_followers(cluster: Cluster) -> None:
    """With all followers down, no write is acknowledged, and earlier writes survive."""
    with cluster.run_clients():
        cluster.wait_for_writes(MANY)
        followers = cluster.followers(cluster.wait_for_leader())
        cluster.kill(followers)
        if cluster.supports("lease"):
            cluster.wait_until(lambda: cluster.leader() is None, "no node leads without a majority")
        _assert_no_write_succeeds(cluster)
        cluster.start(followers)
        cluster.wait_for_writes(MANY)


@scenario(nodes=5, needs=[*WRITES, "identical_nodes", "strong_consistency"])
def cascading_failures(cluster: Cluster) -> None:
    """When successive leaders are killed, the cluster accepts writes only while a majority is up."""
    killed: list[str] = []
    with cluster.run_clients():
        while 2 * (len(killed) + 1) < len(cluster.nodes):
            cluster.wait_for_writes(MANY)
            killed.append(cluster.kill(cluster.wait_for_leader()))
        cluster.wait_for_writes(MANY)
        last = cluster.kill(cluster.wait_for_leader())
        _assert_no_write_succeeds(cluster)
        cluster.restart(last)
        cluster.wait_for_writes(MANY)
        for node in killed:
            cluster.restart(node)
            wait_until_caught_up(cluster, node)


@scenario(nodes=3, needs=[*WRITES, "older_disk"])
def older_disk(cluster: Cluster) -> None:
    """A follower restarted from an older copy of its disk catches up."""
    with cluster.run_clients():
        cluster.wait_for_writes(MANY)
        victim = cluster.followers(cluster.wait_for_leader())[0]
        cluster.kill(victim)
        cluster.copy_disk(victim)
        write_then_restart(cluster, victim)
        cluster.wait_for_writes(MANY)
        cluster.kill(victim)
        cluster.wait_for_writes(MANY)  # The other nodes then have every write.
        cluster.restart(victim, older=True)
        wait_until_caught_up(cluster, victim)


@scenario(nodes=3, needs=[*WRITES, "lost_files", "snapshot"])
def lost_log(cluster: Cluster) -> None:
    """A node that kept its snapshots but lost its log and vote refuses to start. The others continue."""
    with cluster.run_clients():
        cluster.wait_for_writes(MANY)
        victim = cluster.followers(cluster.wait_for_leader())[0]
        cluster.client(victim).snapshot()
        with suppress(DidNotStartError):
            cluster.restart(victim, without="log")
            raise AssertionError(f"{victim} has started without its log")
        cluster.wait_for_writes(MANY)
    cluster.restart(victim, wipe=True)


@scenario(nodes=3, each={"role": ["leader", "follower"]}, needs=[*KEYS, "memory_limit"])
def memory_pressure(cluster: Cluster, role: str) -> None:
    """A node that runs out of memory loses no acknowledged write, and the others continue when it exits."""
    with cluster.run_clients(), cluster.run_clients([large_values(client) for client in range(2)]):
        cluster.wait_for_writes(MANY)
        leader = cluster.wait_for_leader()
        victim = leader if role == "leader" else cluster.followers(leader)[0]
        inject_until_exit(cluster, NoMemory(victim))
        write_then_restart(cluster, victim)


def inject_until_exit(cluster: Cluster, fault: FullDisk | FailedFsync | NoMemory) -> str:
    """Begin a fault that lasts until its node's restart, wait for the node to exit, and return its name.

    A node that keeps running is killed. That is no violation: a correct node may serve reads and reject writes.
    """
    node = str(*cluster.begin(fault))
    what = f"{node} stops because it is {fault.state}"
    exit_s = None if isinstance(fault, NoMemory) else EXIT_S  # Memory runs out only slowly.
    try:
        cluster.wait_until(lambda: not cluster.is_running(node) or cluster.has_hit(node), what)
        cluster.wait_until(lambda: not cluster.is_running(node), what, exit_s)
    except WaitTimeoutError:
        cluster.annotate(f"{node} kept running although it was {fault.state}, and was killed")
        cluster.kill(node)
    return node


def large_values(client: int) -> OpGenerator:
    """Yield writes large enough to exhaust memory in seconds, but small enough to read back."""
    for count in itertools.count():
        yield Put(f"large-{client}-{count}", LARGE_VALUE)
