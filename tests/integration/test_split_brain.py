"""A partition never leaves two leaders. To see a failure, add --cluster-seeded-bug ack_on_append."""

import pytest

from raft_bench.api import Cluster, Settings
from raft_bench.konsul import IS_LEADER, get_json, reported_leaders, wait_for_metric_sum

pytestmark = pytest.mark.cluster(nodes=3, profile="default", settings=Settings(client_timeout_s=2))


def test_an_isolated_leader_steps_down_and_the_majority_carries_on(cluster: Cluster) -> None:
    cluster.put("price", "10")
    old_leader = cluster.wait_for_leader()

    with cluster.network.isolated(old_leader):
        write = cluster.client(old_leader).put("price", "11")
        assert not write.ok, "a leader without a majority acknowledged a write"
        new_leader = cluster.wait_for_leader(other_than=old_leader)

        wait_for_metric_sum(cluster, IS_LEADER, 1)
        assert reported_leaders(cluster, cluster.others(old_leader)) == {new_leader}
        assert get_json(cluster, old_leader, "/cluster/leader")["error"] == "no leader"

        cluster.put("price", "12")
        read = cluster.client(old_leader).get("price", consistent=True)
        assert not read.ok, "a deposed leader served a linearizable read"

    cluster.wait_until_converged()
    assert get_json(cluster, old_leader, "/cluster/status")["state"] == "Follower"
    assert cluster.client(old_leader).get("price").value == "12"


@pytest.mark.cluster(nodes=4)
def test_neither_half_of_an_even_split_has_a_leader(cluster: Cluster) -> None:
    cluster.put("price", "10")

    with cluster.network.partitioned(["n1", "n2"], ["n3", "n4"]):
        cluster.wait_until(lambda: reported_leaders(cluster, cluster.nodes) == {None}, "no node reports a leader")

        wait_for_metric_sum(cluster, IS_LEADER, 0)
        for node in cluster.nodes:
            assert not cluster.client(node).put("price", "11").ok, "half of the nodes acknowledged a write"

    assert cluster.read_newest("price") == "10"
    wait_for_metric_sum(cluster, IS_LEADER, 1)
