"""Under the POSIX disk model, a power loss empties a Nomad server's snapshot, and the server does not start again."""

import pytest

from raft_bench.api import Cluster, Settings


@pytest.mark.cluster(needs=["power_loss"], settings=Settings(disk="posix"))
def test_nomad_snapshot_folder(cluster: Cluster) -> None:
    for number in range(250):  # More than raft_snapshot_threshold.
        cluster.put("price", str(number))
    cluster.wait(4)  # Each server takes a snapshot, and compacts its log.
    cluster.power_loss(cluster.nodes)
    cluster.start(cluster.nodes)
