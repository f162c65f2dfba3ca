"""The cluster survives kill -9 of its leader. To see a failure, add --cluster-seeded-bug forget_term."""

import pytest

from raft_bench.api import Cluster
from raft_bench.konsul import IS_LEADER, LEADER_CHANGES, get_json, metric, reported_leaders, wait_for_metric_sum

pytestmark = pytest.mark.cluster(nodes=3, profile="default")


def test_a_follower_takes_over_and_the_old_leader_returns_as_a_follower(cluster: Cluster) -> None:
    cluster.put("price", "10")
    old_leader = cluster.wait_for_leader()
    survivors = cluster.others(old_leader)
    changes_before = {node: metric(cluster, node, LEADER_CHANGES) for node in survivors}

    cluster.kill(old_leader)
    new_leader = cluster.wait_for_leader(other_than=old_leader)

    assert reported_leaders(cluster, survivors) == {new_leader}
    wait_for_metric_sum(cluster, IS_LEADER, 1)
    assert metric(cluster, new_leader, LEADER_CHANGES) > changes_before[new_leader]
    assert cluster.read_newest("price") == "10"

    cluster.put("price", "12")
    cluster.restart(old_leader)
    cluster.wait_until_converged()

    assert get_json(cluster, old_leader, "/cluster/status")["state"] == "Follower"
    assert cluster.client(old_leader).get("price").value == "12"


def test_no_leader_is_elected_until_a_majority_runs_again(cluster: Cluster) -> None:
    cluster.put("price", "10")
    leader = cluster.wait_for_leader()
    follower, survivor = cluster.others(leader)

    cluster.kill(follower)
    cluster.kill(leader)
    cluster.wait_until(lambda: cluster.role(survivor) == "Candidate", "the survivor starts an election")

    assert get_json(cluster, survivor, "/cluster/leader")["error"] == "no leader"
    wait_for_metric_sum(cluster, IS_LEADER, 0)
    assert not cluster.client(survivor).put("price", "12").ok, "a node without a majority acknowledged a write"

    cluster.restart(follower)

    assert cluster.read_newest("price") == "10"
    wait_for_metric_sum(cluster, IS_LEADER, 1)
