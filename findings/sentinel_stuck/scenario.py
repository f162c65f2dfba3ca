"""Redis 7.0 and Valkey 9.1: a Sentinel never ends a failover whose new master has died."""

import pytest

from raft_bench.api import Cluster


@pytest.mark.cluster(nodes=5, needs=["leader", "workload"])
def test_sentinel_stuck(cluster: Cluster) -> None:
    """Five nodes accept writes after two masters in a row have died."""
    with cluster.run_clients():
        cluster.wait_for_writes(30)
        old = cluster.kill(cluster.wait_for_leader())
        # By the time that a majority follows the new master, the failover has nearly ended.
        cluster.kill(cluster.wait_until(lambda: followed_successor(cluster, old), "a replica follows a new master"))
        cluster.wait_for_writes(30)


def followed_successor(cluster: Cluster, old: str) -> str | None:
    for node in cluster.others(old):
        status = cluster.status(node)
        if status and status.leader and status.leader not in (old, node):
            return status.leader
    return None
