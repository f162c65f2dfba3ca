"""A power loss empties a snapshot that a Ratis follower has just installed, and the node does not start again."""

import pytest

from raft_bench.api import Cluster


@pytest.mark.cluster(needs=["power_loss"])
def test_ratis_unsynced_snapshot(cluster: Cluster) -> None:
    follower = cluster.kill("follower")
    for number in range(60):  # The leader takes a snapshot, and purges the entries that the follower lacks.
        cluster.put(f"key-{number}", "x" * 1000)
    cluster.start(follower)
    cluster.wait(10)  # It installs the snapshot.
    cluster.put("price", "10")
    cluster.wait(3)  # The follower syncs its log, which commits the rename of the snapshot, but not its data.
    cluster.power_loss(follower)
    cluster.start(follower)
