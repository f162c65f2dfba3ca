"""Scenarios with crashes, lost disks and memory pressure."""

import itertools
from contextlib import suppress
from functools import partial

from bench.cluster import Cluster
from bench.core.errors import DidNotStartError
from bench.core.operations import Access
from bench.core.workload import OpGenerator
from bench.scenarios.registry import KEYS, WRITES, scenario
from bench.scenarios.steps import (
    followers,
    inject_until_exit,
    restart_and_catch_up,
    single_write,
    verified_writes,
    write_more,
    write_then_restart,
)
from bench.workloads.key_value.requests import Put
from faults.kinds import NoMemory

LARGE_VALUE = "x" * 10_000


@scenario(nodes=3, needs=["leader", "workload"])
def kill_leader(cluster: Cluster) -> None:
    """After kill -9 of the leader, another takes over, no acknowledged write is lost, and the old one catches up."""
    old = cluster.wait_for_leader()
    with verified_writes(cluster) as load:
        write_more(cluster, load)
        cluster.kill(old)
        cluster.wait_for_leader(other_than=old)
        write_more(cluster, load)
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
    with verified_writes(cluster) as load:
        write_more(cluster, load)
        for node in followers(cluster, cluster.wait_for_leader()):
            cluster.kill(node)
        if cluster.why_unsupported("lease") is None:
            cluster.wait_until(lambda: cluster.leader() is None, "no node leads without a majority")
        _assert_no_write_succeeds(cluster)
        cluster.restart_killed()
        write_more(cluster, load)


@scenario(nodes=5, needs=[*WRITES, "identical_nodes", "strong_consistency"])
def cascading_failures(cluster: Cluster) -> None:
    """When successive leaders are killed, the cluster accepts writes only while a majority is up."""
    killed: list[str] = []
    with verified_writes(cluster) as load:
        while 2 * (len(killed) + 1) < len(cluster.nodes):
            write_more(cluster, load)
            killed.append(cluster.kill(cluster.wait_for_leader()))
        write_more(cluster, load)
        last = cluster.kill(cluster.wait_for_leader())
        _assert_no_write_succeeds(cluster)
        cluster.restart(last)
        write_more(cluster, load)
        for node in killed:
            restart_and_catch_up(cluster, node)


@scenario(nodes=3, needs=[*WRITES, "older_disk"])
def older_disk(cluster: Cluster) -> None:
    """A follower restarted from an older copy of its disk catches up."""
    with verified_writes(cluster) as load:
        write_more(cluster, load)
        victim = cluster.kill(followers(cluster, cluster.wait_for_leader())[0])
        cluster.copy_disk(victim)
        write_then_restart(cluster, load, victim)
        write_more(cluster, load)
        cluster.kill(victim)
        write_more(cluster, load)  # The other nodes then have every write.
        cluster.restart(victim, older=True)
        cluster.wait_until(partial(cluster.caught_up, victim), f"{victim} has caught up")


@scenario(nodes=3, needs=[*WRITES, "lost_files", "snapshot"])
def lost_log(cluster: Cluster) -> None:
    """A node that kept its snapshots but lost its log and vote refuses to start. The others continue."""
    with cluster.run_clients() as load:
        write_more(cluster, load)
        victim = followers(cluster, cluster.wait_for_leader())[0]
        cluster.client(victim).snapshot()
        with suppress(DidNotStartError):
            cluster.restart(victim, without="log")
            raise AssertionError(f"{victim} has started without its log")
        write_more(cluster, load)
    cluster.restart(victim, wipe=True)


@scenario(nodes=3, each={"role": ["leader", "follower"]}, needs=[*KEYS, "memory_limit"])
def memory_pressure(cluster: Cluster, role: str) -> None:
    """A node that runs out of memory loses no acknowledged write, and the others continue when it exits."""
    with verified_writes(cluster) as load, cluster.run_clients([large_values(client) for client in range(2)]):
        write_more(cluster, load)
        leader = cluster.wait_for_leader()
        victim = inject_until_exit(cluster, NoMemory(leader if role == "leader" else followers(cluster, leader)[0]))
        write_then_restart(cluster, load, victim)


def large_values(client: int) -> OpGenerator:
    """Yield writes large enough to exhaust memory in seconds, but small enough to read back."""
    for count in itertools.count():
        yield Put(f"large-{client}-{count}", LARGE_VALUE)
