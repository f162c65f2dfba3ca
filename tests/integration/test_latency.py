"""Timeouts must be five to ten times the network's round trip. To see a failure, add --cluster-profile tight."""

import pytest

from raft_bench.api import Cluster, Rate, peer_links
from raft_bench.konsul import FREQUENT_CHANGES, IS_LEADER, LEADER_CHANGES, metric_sum


@pytest.mark.parametrize(
    "round_trip_ms",
    [  # A fifth of each profile's shortest timeout, the leader's lease.
        pytest.param(50, marks=pytest.mark.cluster(profile="low-latency"), id="low-latency"),
        pytest.param(100, marks=pytest.mark.cluster(profile="default"), id="default"),
        pytest.param(200, marks=pytest.mark.cluster(profile="high-latency"), id="high-latency"),
    ],
)
def test_a_profile_keeps_a_stable_leader_on_the_network_that_it_is_for(cluster: Cluster, round_trip_ms: int) -> None:
    cluster.wait_until_converged()
    changes_before = metric_sum(cluster, LEADER_CHANGES)

    with cluster.network.delayed(peer_links(cluster.nodes), latency_ms=round_trip_ms // 2):
        with cluster.run_clients(clients=1, rate=Rate(retry_s=0.1)):
            cluster.wait_for_writes(15)  # One round trip each, so the lease must be renewed several times.

        cluster.wait_until(lambda: metric_sum(cluster, IS_LEADER) == 1, "one node leads")
        assert metric_sum(cluster, LEADER_CHANGES) - changes_before <= FREQUENT_CHANGES, "the leader is not stable"


@pytest.mark.cluster(profile="low-latency")
def test_leaders_change_frequently_while_the_round_trip_exceeds_their_lease(cluster: Cluster) -> None:
    cluster.put("price", "10")
    alert_above = metric_sum(cluster, LEADER_CHANGES) + FREQUENT_CHANGES

    with cluster.network.delayed(peer_links(cluster.nodes), latency_ms=140):  # The lease lasts 250 ms.
        cluster.wait_until(lambda: metric_sum(cluster, LEADER_CHANGES) > alert_above, "leaders keep changing", 60)

    cluster.put("price", "12")
    cluster.wait_until_converged()
