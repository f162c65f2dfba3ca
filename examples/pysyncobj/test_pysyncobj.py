"""Ten cases from PySyncObj's test_syncobj.py, written anew for real processes and with partitions added.

Install the bench with its `pysyncobj` extra, then run `pytest test_pysyncobj.py`. After each test the plugin heals all
faults, reads the acknowledged writes back, and checks the history. Nodes compact their logs after 20 entries.
"""

import random
from collections.abc import Mapping, Sequence

import pytest

from raft_bench.api import Cluster

pytestmark = pytest.mark.cluster(system="pysyncobj")


def fill(cluster: Cluster, prefix: str, count: int, size: int = 0, among: Sequence[str] = ()) -> dict[str, str]:
    """Write `count` keys, with distinct values that are padded to `size` bytes."""
    items = {f"{prefix}{i}": f"{prefix}{i}".ljust(size, ".") for i in range(count)}
    for key, value in items.items():
        cluster.put(key, value, among=among or cluster.nodes)
    return items


def wait_for_copies(cluster: Cluster, items: Mapping[str, str], among: Sequence[str] = ()) -> None:
    """Wait until each node returns the items."""
    clients = [cluster.client(node) for node in among or cluster.nodes]
    cluster.wait_until(lambda: all(c.get(k).value == v for c in clients for k, v in items.items()), "all copies")


def crash_and_restart(cluster: Cluster) -> None:
    """Kill all nodes before any restarts, so that only their files remain."""
    cluster.restart(cluster.nodes)


@pytest.mark.cluster(nodes=2)
def test_both_nodes_of_a_pair_accept_writes(cluster: Cluster) -> None:
    """After test_syncTwoObjects."""
    cluster.wait_for_leader()
    for node in cluster.nodes:
        assert cluster.client(node).put(node, "1").ok
    wait_for_copies(cluster, dict.fromkeys(cluster.nodes, "1"))


@pytest.mark.cluster(nodes=2)
def test_half_of_a_pair_acknowledges_no_write(cluster: Cluster) -> None:
    """After test_hasQuorum."""
    cluster.put("x", "1")
    leader = cluster.wait_for_leader()
    with cluster.network.isolated(leader):
        assert not cluster.client(leader).put("x", "2").ok


def test_a_deposed_leader_learns_what_it_missed(cluster: Cluster) -> None:
    """After test_syncThreeObjectsLeaderFail."""
    cluster.put("x", "1")
    old = cluster.wait_for_leader()
    with cluster.network.isolated(old):
        cluster.put("y", "2", among=cluster.followers(old))
    wait_for_copies(cluster, {"x": "1", "y": "2"})


def test_an_isolated_follower_catches_up_after_compaction(cluster: Cluster) -> None:
    """After test_manyActionsLogCompaction."""
    leader = cluster.wait_for_leader()
    behind, other = cluster.followers(leader)
    with cluster.network.isolated(behind):
        items = fill(cluster, "k", 30, among=[leader, other])
    wait_for_copies(cluster, items)


def test_only_a_connected_follower_acknowledges_a_write(cluster: Cluster) -> None:
    """After test_checkCallbacksSimple."""
    cluster.put("x", "1")
    alone, connected = cluster.followers(cluster.wait_for_leader())
    with cluster.network.isolated(alone):
        assert cluster.client(connected).put("x", "2").ok
        assert not cluster.client(alone).put("y", "3").ok


def test_large_values_survive_a_partition_and_a_crash_of_all_nodes(cluster: Cluster) -> None:
    """After test_checkBigStorage, with 500 KB instead of 50 MB."""
    old = cluster.wait_for_leader()
    with cluster.network.isolated(old):
        items = fill(cluster, "k", 50, size=10_000, among=cluster.followers(old))
    crash_and_restart(cluster)
    wait_for_copies(cluster, items)


@pytest.mark.cluster(system="pysyncobj@compact=1000000")
def test_the_history_stays_linearizable_under_random_partitions(cluster: Cluster) -> None:
    """After test_randomTest1, and likewise without compaction."""
    with cluster.run_clients("plain", clients=6):
        for node in random.Random(0).choices(cluster.nodes, k=4):
            with cluster.network.isolated(node):
                cluster.wait_for_writes(10)
                cluster.wait_until_faults_hit()
            cluster.wait_until_converged()
    crash_and_restart(cluster)


def test_a_node_with_an_old_snapshot_catches_up_without_the_old_leader(cluster: Cluster) -> None:
    """After test_logCompactionRegressionTest2."""
    items = fill(cluster, "early", 30)
    wait_for_copies(cluster, items)
    leader = cluster.wait_for_leader()
    behind, other = cluster.followers(leader)
    cluster.kill(behind)
    items |= fill(cluster, "late", 30, among=[leader, other])
    with cluster.network.isolated(leader):
        cluster.restart(behind)
        wait_for_copies(cluster, items, among=[behind])


@pytest.mark.cluster(system="pysyncobj@compact=1000000")
def test_a_majority_recovers_from_its_journals(cluster: Cluster) -> None:
    """After test_applyJournalAfterRestart, which restarts a single node."""
    cluster.put("x", "1")
    old = cluster.wait_for_leader()
    others = cluster.followers(old)
    with cluster.network.isolated(old):
        crash_and_restart(cluster)
        wait_for_copies(cluster, {"x": "1"}, among=others)


def test_an_isolated_leader_steps_down(cluster: Cluster) -> None:
    """After test_leaderFallback; the library's default timeout is 30 seconds."""
    cluster.put("x", "1")
    old = cluster.wait_for_leader()
    with cluster.network.isolated(old):
        assert cluster.role(old) == "Leader"
        cluster.wait_until(lambda: cluster.role(old) != "Leader", f"{old} to step down", timeout_s=45)
