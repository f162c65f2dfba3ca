"""Konsul dd7ee9f: `/metrics` breaks, so Prometheus loses the nodes and `KonsulNoLeader` fires despite a leader."""

import pytest

from raft_bench.api import Cluster


@pytest.mark.cluster(nodes=3, needs=["leader", "prometheus"])
def test_konsul_metrics(cluster: Cluster) -> None:
    """KonsulNoLeader fires while a majority is down and resolves once a leader is elected."""
    monitor = cluster.monitor(speedup=20)
    cluster.put("before", "kept")
    followers = cluster.followers(cluster.wait_for_leader())
    cluster.kill(followers)
    cluster.wait_until(lambda: monitor.fires("KonsulNoLeader"), "the alert fires", timeout_s=60)
    cluster.start(followers[0])
    cluster.wait_until(lambda: not monitor.fires("KonsulNoLeader"), "the alert is resolved", timeout_s=60)
