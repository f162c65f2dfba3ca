"""ZOOKEEPER-4925: a member misses acknowledged writes.

In 3.9.3, writes that a follower receives while it catches up are missing from its cache of committed writes. As leader
it later synchronises others from that cache, gap included.
"""

import pytest

from raft_bench.api import Cluster


@pytest.mark.cluster(nodes=5)
def test_zookeeper_4925(cluster: Cluster) -> None:
    """A node gets the writes that it missed, even from a leader that had missed them too."""
    cluster.put("before", "1")
    cluster.kill("n4")
    cluster.kill("n5")
    cluster.put("missed", "1")
    cluster.restart("n5")
    cluster.wait_until_converged()
    cluster.kill(cluster.put("after", "1"))
    cluster.wait_for_leader()  # Among equal logs the highest number wins, which is n5.
    cluster.restart("n4")
