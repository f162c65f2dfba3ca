"""A leader of Ratis serves a linearizable read without new heartbeats, after it has been replaced."""

import pytest

from raft_bench.api import Cluster, Mode, cuts


@pytest.mark.cluster(nodes=3)
def test_ratis_stale_read(cluster: Cluster) -> None:
    for number in range(3):
        old = cluster.put("price", f"old-{number}")
        others = cluster.others(old)
        cluster.wait(1)  # Ratis appends a small entry after each commit.
        cluster.read_newest("price")
        # The delay keeps the old leader from noticing the election.
        with cluster.network.delayed(cuts.one_way(others, [old]), latency_ms=1200):
            cluster.wait(1.5)
            with cluster.network.cutting(cuts.one_way([old], others), Mode.HOLD):
                cluster.put("price", f"new-{number}", among=others)
                cluster.client(old).get("price", consistent=True)
        cluster.wait_until_converged()
