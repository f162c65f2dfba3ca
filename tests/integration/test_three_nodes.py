"""Three nodes form a cluster with one leader. To see a failure, add --cluster-seeded-bug count_own_vote_twice."""

import pytest

from raft_bench.api import Cluster
from raft_bench.konsul import IS_LEADER, get_json, reported_leaders, wait_for_metric_sum

pytestmark = pytest.mark.cluster(nodes=3, profile="default")


@pytest.mark.cluster(nodes=1, spare=2)
def test_the_bootstrap_node_leads_and_two_nodes_join_it(cluster: Cluster) -> None:
    assert cluster.wait_for_leader() == "n1"

    cluster.add_member("n2")  # POST /cluster/join
    cluster.add_member("n3")
    cluster.wait_until_converged()

    for node in cluster.nodes:
        peers = get_json(cluster, node, "/cluster/status")["peers"]
        assert {peer["id"]: peer["state"] for peer in peers} == {"n1": "Voter", "n2": "Voter", "n3": "Voter"}


def test_all_nodes_report_the_same_single_leader(cluster: Cluster) -> None:
    cluster.wait_until_converged()
    leader = cluster.wait_for_leader()

    assert reported_leaders(cluster, cluster.nodes) == {leader}
    wait_for_metric_sum(cluster, IS_LEADER, 1)
    assert get_json(cluster, leader, "/cluster/leader")["is_self"], "the leader does not report itself"
    assert get_json(cluster, leader, "/cluster/status")["state"] == "Leader"
    for follower in cluster.others(leader):
        assert get_json(cluster, follower, "/cluster/status")["state"] == "Follower"


def test_a_write_reaches_every_node(cluster: Cluster) -> None:
    cluster.put("greeting", "hello")
    assert cluster.read_newest("greeting") == "hello"

    cluster.wait_until_converged()
    for node in cluster.nodes:
        assert cluster.client(node).get("greeting").value == "hello"
