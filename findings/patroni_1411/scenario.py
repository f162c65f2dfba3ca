"""patroni#1411: by default, a partition loses an acknowledged commit.

Replication is asynchronous, and an isolated primary accepts writes until Patroni notices that etcd has no quorum.
"""

import pytest

from raft_bench.api import Cluster


@pytest.mark.cluster(nodes=3)
def test_patroni_1411(cluster: Cluster) -> None:
    """A write that an isolated primary acknowledges survives the failover."""
    old = cluster.put("x", "1")
    with cluster.network.isolated(old):
        cluster.client(old).put("x", "2")
        cluster.wait_for_leader(other_than=old)
