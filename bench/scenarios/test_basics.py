"""The three main scenarios, for any system: an election, a failover and a partition.

Run them with ``pytest --pyargs raft_bench.scenarios.test_basics --cluster-system etcd``. If the system reports no
leader, the faults hit its first node.
"""

import itertools
from collections.abc import Sequence

import pytest

from raft_bench.api import Cluster, Rate

MANY = 30
"""Enough writes that several are in flight when the next fault begins."""
RATE = Rate(pause_s=0.02, retry_s=0.1)
"""At full speed, the clients would take the CPU from the nodes during a slow election."""


@pytest.mark.cluster(needs=["workload"])
def test_three_nodes(cluster: Cluster) -> None:
    """Three nodes elect exactly one leader and replicate its acknowledged writes."""
    if cluster.supports("leader") and cluster.supports("single_writes"):
        write_on_leader(cluster, "x")
    else:
        with cluster.run_clients(rate=RATE):
            cluster.wait_for_writes(MANY)
    if cluster.supports("leader"):
        cluster.wait_until(lambda: sum(map(cluster.leads, cluster.nodes)) == 1, "exactly one node leads")


@pytest.mark.cluster(needs=["workload"])
def test_kill_leader(cluster: Cluster) -> None:
    """After kill -9 of the leader, another takes over, no acknowledged write is lost, and the old one catches up."""
    old = leader_or_first(cluster)
    with cluster.run_clients(rate=RATE):
        cluster.wait_for_writes(MANY)
        cluster.kill(old)
        wait_for_successor(cluster, old)
        cluster.wait_for_writes(MANY)
        cluster.restart(old)
        cluster.wait_until(lambda: cluster.status(old) is not None, f"{old} responds again")


@pytest.mark.cluster(needs=["workload"])
def test_split_brain(cluster: Cluster) -> None:
    """The majority serves while the leader is cut off, and no write that either side acknowledges is lost."""
    with cluster.run_clients(rate=RATE):
        cluster.wait_for_writes(MANY)
        old = leader_or_first(cluster, key="x")
        majority = cluster.others(old)
        with cluster.network.isolated(old):
            if cluster.supports("single_writes") and not cluster.supports("one_leader"):
                # With shards, the clients may send the old leader none of its own keys before it steps down.
                cluster.send(old, cluster.new_write("x", "minority"))
            wait_for_successor(cluster, old, key="x")
            # The first clients stay with the old leader for as long as it serves them.
            with cluster.run_clients(nodes=majority, rate=RATE):
                cluster.wait_for_writes(MANY, on=majority)


def leader_or_first(cluster: Cluster, key: str = "") -> str:
    return cluster.wait_for_leader(key=key) if cluster.supports("leader") else cluster.nodes[0]


def wait_for_successor(cluster: Cluster, old: str, key: str = "") -> None:
    if cluster.supports("leader"):
        cluster.wait_for_leader(other_than=old, key=key)


def write_on_leader(cluster: Cluster, prefix: str, among: Sequence[str] | None = None) -> str:
    """Write until a leader acknowledges, and return that leader. Unlike `Cluster.put`, this works for any workload.

    An attempt can fail on a busy machine, where a correct leader may lose its lease. Each attempt uses a new name,
    because a failed write may still take effect.
    """
    names = (f"{prefix}-{number}" for number in itertools.count())

    def attempt() -> str | None:
        name = next(names)
        leader = cluster.wait_for_leader(among=among, key=name)
        operation = cluster.client(leader).call(cluster.new_write(name, "kept"))
        return operation.node if operation.is_final else None

    return cluster.wait_until(attempt, f"a leader acknowledges the write of {prefix}")
