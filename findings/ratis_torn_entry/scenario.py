"""A power loss tears an entry in Ratis's preallocated log, and the node does not start again."""

import pytest

from raft_bench.api import Cluster, PowerLoss, Put, Trigger


@pytest.mark.cluster(needs=["power_loss"])
def test_ratis_torn_entry(cluster: Cluster) -> None:
    for number in range(3):
        leader = cluster.put("price", str(number))
        cluster.wait(1)  # Ratis appends a small entry after each commit.
        with cluster.inject(PowerLoss((leader,), on=Trigger("sync", path="log_inprogress_*"))):
            cluster.send(leader, Put(f"large-{number}", "x" * 3000))  # Only an entry of several sectors can tear.
        cluster.start(leader)
