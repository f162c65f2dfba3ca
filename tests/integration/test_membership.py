"""Nodes join and leave while clients write."""

import pytest

from bench.core.workload import OpGenerator
from raft_bench.api import Cluster, Join, Leave
from tests.integration.load import MODERATE
from tests.integration.node_checks import no_disruptive_elections


@pytest.mark.cluster(nodes=3, spare=1)
def test_a_node_joins_catches_up_and_leaves(cluster: Cluster) -> None:
    with cluster.run_clients(rate=MODERATE):
        cluster.wait_for_writes(10)
        cluster.add_member("n4")
        cluster.wait_for_writes(10)
    cluster.wait_until_converged()
    assert "n4" in cluster.members()
    cluster.read_back()

    with cluster.run_clients(rate=MODERATE):
        cluster.wait_for_writes(10)
        cluster.remove_member("n4")
        cluster.wait_for_writes(10)
    cluster.wait_until_converged()
    assert "n4" not in cluster.members()


def test_a_removed_leader_hands_over_and_can_join_again(cluster: Cluster) -> None:
    """Thesis 4.2.2."""
    with cluster.run_clients(rate=MODERATE):
        cluster.wait_for_writes(10)
        old_leader = cluster.wait_for_leader()

        cluster.remove_member(old_leader)
        cluster.wait_for_leader(other_than=old_leader)
        assert old_leader not in cluster.members()
        cluster.wait_for_writes(10)

        cluster.add_member(old_leader)
        cluster.wait_for_writes(10)
    cluster.wait_until_converged()
    assert set(cluster.members()) == set(cluster.nodes)


@pytest.mark.cluster(nodes=4, checks=[no_disruptive_elections])
def test_a_node_that_was_removed_during_a_partition_disrupts_nothing_when_it_returns(cluster: Cluster) -> None:
    """Thesis 4.2.3."""
    cluster.put("price", "10")
    cluster.wait_until_converged()
    removed = cluster.followers(cluster.wait_for_leader())[0]

    with cluster.network.isolated(removed):
        cluster.remove_member(removed)
        cluster.wait_until(lambda: cluster.role(removed) == "Candidate", f"{removed} stands for election")

    with cluster.run_clients(nodes=cluster.others(removed), rate=MODERATE):
        cluster.wait_for_writes(150)
    # The removed node may forward this write. If it acknowledges it on its own, the final read detects the loss.
    cluster.client(removed).put("outside", "kept")


@pytest.mark.cluster(nodes=3, spare=2)
def test_all_nodes_agree_on_the_members_after_a_hundred_changes(cluster: Cluster) -> None:
    def joins_and_leaves(node: str) -> OpGenerator:
        while True:
            yield Join(node)
            yield Leave(node)

    def lists_all_nodes(node: str) -> bool:
        status = cluster.status(node)
        return status is not None and set(status.members) == set(cluster.nodes)

    cluster.wait_for_leader()
    # Clients must use all nodes: a new member may become leader, and the others would redirect to it forever.
    with (
        cluster.run_clients(rate=MODERATE),
        cluster.run_clients([joins_and_leaves("n4"), joins_and_leaves("n5")]) as changes,
    ):
        cluster.wait_until(lambda: changes.acknowledged() >= 100, "100 joins and leaves succeed", timeout_s=60)

    cluster.add_member("n4")
    cluster.add_member("n5")
    cluster.wait_until_converged()
    cluster.wait_until(lambda: all(map(lists_all_nodes, cluster.nodes)), "every node lists all nodes as members")
