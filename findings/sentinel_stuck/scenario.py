"""Redis 7.0 and Valkey 9.1: a Sentinel never ends a failover whose new master has died."""

import pytest

from raft_bench.api import Cluster


@pytest.mark.cluster(nodes=5, needs=["leader", "workload"])
def test_sentinel_stuck(cluster: Cluster) -> None:
    """Five nodes accept writes after two masters in a row have died."""
    with cluster.run_clients():
        for _ in range(2):
            cluster.wait_for_writes(30)
            cluster.kill(cluster.wait_for_leader())
        cluster.wait_for_writes(30)
