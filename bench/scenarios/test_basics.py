"""The three main scenarios, for any system: an election, a failover and a partition.

Run them with ``pytest --pyargs raft_bench.scenarios.test_basics --cluster-system etcd``.
"""

import itertools
from collections.abc import Sequence

import pytest

from raft_bench.api import Cluster, Mode, cuts

WRITES = ("workload", "single_writes", "leader")
MANY = 30
"""Enough writes that several are in flight when the next fault begins."""
MAX_NAMES = 100
"""The number of keys to try for one that a given node leads. This is enough for a system with a few shards."""


@pytest.mark.cluster(needs=WRITES)
def test_three_nodes(cluster: Cluster) -> None:
    """Three nodes elect exactly one leader and replicate its acknowledged writes."""
    write_on_leader(cluster, "x")
    cluster.wait_until(lambda: sum(map(cluster.leads, cluster.nodes)) == 1, "exactly one node leads")


@pytest.mark.cluster(needs=["leader", "workload"])
def test_kill_leader(cluster: Cluster) -> None:
    """After kill -9 of the leader, another takes over, no acknowledged write is lost, and the old one catches up."""
    old = cluster.wait_for_leader()
    with cluster.run_clients():
        cluster.wait_for_writes(MANY)
        cluster.kill(old)
        cluster.wait_for_leader(other_than=old)
        cluster.wait_for_writes(MANY)
        cluster.restart(old)
        cluster.wait_until(lambda: cluster.status(old) is not None, f"{old} responds again")


@pytest.mark.cluster(needs=[*WRITES, "linearizable_writes"])
def test_split_brain(cluster: Cluster) -> None:
    """Only a majority acknowledges writes during a partition, and all nodes converge after it heals."""
    split_brain(cluster, followers=0, direction="both_ways", mode=Mode.BLACKHOLE)


def split_brain(cluster: Cluster, followers: int, direction: str, mode: Mode) -> None:
    """Cut the leader and this many followers off, assert that only a majority acknowledges writes, and heal.

    `direction` is "both_ways", "nothing_out" or "nothing_in", as seen from the leader's side.
    """
    old = write_on_leader(cluster, "before")
    leader_side = [old, *cluster.others(old)[:followers]]
    other_side = cluster.others(*leader_side)
    others_have_majority = 2 * len(other_side) > len(cluster.nodes)
    without_majority = leader_side if others_have_majority else leader_side + other_side
    outgoing = cuts.one_way(leader_side, other_side)
    incoming = cuts.one_way(other_side, leader_side)
    links = {"both_ways": outgoing | incoming, "nothing_out": outgoing, "nothing_in": incoming}[direction]
    early = key_led_by(cluster, old, "early")

    with cluster.network.cutting(links, mode=mode):
        responses = [cluster.send(old, cluster.new_write(early, "lost"))]
        if others_have_majority or cluster.supports("lease"):
            cluster.wait_until_deposed(old, key=early)
        if others_have_majority:
            write_on_leader(cluster, "meanwhile", among=other_side)
        for node in without_majority:
            responses.append(cluster.send(node, cluster.new_write(f"late-{node}", "lost")))
        # A leader that has just stepped down sends nothing, so the cut may see no traffic until an election.
        cluster.wait_until_faults_hit()
        for response in responses:
            operation = cluster.wait_until(response, "all background requests complete")
            assert not operation.ok, "a write was acknowledged without a majority"

    cluster.wait_until_converged()
    write_on_leader(cluster, "after")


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


def key_led_by(cluster: Cluster, leader: str, prefix: str) -> str:
    """Return a key that starts with `prefix` and, in a sharded system, belongs to a shard that `leader` leads."""
    if cluster.supports("one_leader"):
        return prefix
    names = (f"{prefix}-{number}" for number in range(MAX_NAMES))
    return next((name for name in names if cluster.wait_for_leader(key=name) == leader), prefix)
