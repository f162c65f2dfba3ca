"""Scenarios with crashes, lost or hung disks and memory pressure."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from bench.cluster import Cluster
from bench.core.errors import DidNotStartError
from bench.core.faults import NoMemory
from bench.core.operations import Access
from bench.core.workload import OpGenerator
from bench.scenarios.registry import scenario
from bench.scenarios.steps import (
    followers,
    inject_until_exit,
    restart_and_catch_up,
    single_write,
    verified_writes,
    write,
    write_more,
    write_then_restart,
)
from bench.workloads.key_value.requests import Put

LARGE_VALUE = "x" * 10_000


@scenario(nodes=3)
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


def all_nodes(cluster: Cluster) -> list[str]:
    return list(cluster.nodes)


def all_followers(cluster: Cluster) -> list[str]:
    current = cluster.wait_for_leader()
    return [node for node in cluster.nodes if node != current]


@scenario(
    nodes=3,
    needs=lambda victims_of: [] if victims_of is all_nodes else ["strong_consistency"],
    each={"victims_of": [all_nodes, all_followers]},
)
def simultaneous_restart(cluster: Cluster, victims_of: Callable[[Cluster], list[str]]) -> None:
    """With all nodes or all followers down, no write is acknowledged, and earlier writes survive."""
    with verified_writes(cluster) as load:
        write_more(cluster, load)
        for node in victims_of(cluster):
            cluster.kill(node)
        if cluster.why_unsupported("lease") is None:
            cluster.wait_until(lambda: cluster.leader() is None, "no node leads without a majority")
        _assert_no_write_succeeds(cluster)
        cluster.restart_killed()
        write_more(cluster, load)


@scenario(nodes=5, needs=["strong_consistency"])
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


def leader(cluster: Cluster) -> str:
    return cluster.wait_for_leader()


def follower(cluster: Cluster) -> str:
    return all_followers(cluster)[0]


@scenario(nodes=3, needs=["older_disk"])
def older_disk(cluster: Cluster) -> None:
    """A follower restarted from an older copy of its disk catches up."""
    with verified_writes(cluster) as load:
        write_more(cluster, load)
        victim = cluster.kill(follower(cluster))
        cluster.copy_disk(victim)
        write_then_restart(cluster, load, victim)
        write_more(cluster, load)
        cluster.kill(victim)
        write_more(cluster, load)  # The other nodes then have every write.
        cluster.restart(victim, older=True)
        cluster.wait_until(partial(cluster.caught_up, victim), f"{victim} has caught up")


@scenario(nodes=3, needs=["lost_files", "snapshot"])
def lost_log(cluster: Cluster) -> None:
    """A node that kept its snapshots but lost its log and vote refuses to start. The others continue."""
    with cluster.run_clients() as load:
        write_more(cluster, load)
        victim = follower(cluster)
        cluster.client(victim).snapshot()
        with suppress(DidNotStartError):
            cluster.restart(victim, without="log")
            raise AssertionError(f"{victim} has started without its log")
        write_more(cluster, load)
    cluster.restart(victim, wipe=True)


@scenario(nodes=3, each={"victim_of": [leader, follower]}, needs=["memory_limit"])
def memory_pressure(cluster: Cluster, victim_of: Callable[[Cluster], str]) -> None:
    """A node that runs out of memory loses no acknowledged write, and the others continue when it exits."""
    with verified_writes(cluster) as load, cluster.run_clients([large_values(client) for client in range(2)]):
        write_more(cluster, load)
        victim = inject_until_exit(cluster, NoMemory(victim_of(cluster)))
        write_then_restart(cluster, load, victim)


def large_values(client: int) -> OpGenerator:
    """Yield writes large enough to exhaust memory in seconds, but small enough to read back."""
    for count in itertools.count():
        yield Put(f"large-{client}-{count}", LARGE_VALUE)


def stays_hung(cluster: Cluster, node: str) -> None:
    """Leave the disk hung until the run ends."""


def killed_afterwards(cluster: Cluster, node: str) -> None:
    cluster.kill(node)


@scenario(
    nodes=3,
    each={"then": [stays_hung, killed_afterwards]},
    needs=["slow_disk", "lease"],
)
def hung_disk(cluster: Cluster, then: Callable[[Cluster, str], None]) -> None:
    """A leader with a hung disk stops reporting itself leader when its lease expires, and another takes over."""
    old = write(cluster, "before")
    others = followers(cluster, old)
    cluster.slow_disk(old, latency_ms=30_000)
    # This write may or may not take effect, since the followers may have persisted it.
    cluster.client(old).put("on a hung disk", "x")
    cluster.wait_until(lambda: not cluster.leads(old), f"{old} stops leading")
    write(cluster, "after", among=others)
    then(cluster, old)
