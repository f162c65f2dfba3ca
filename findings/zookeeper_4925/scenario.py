"""ZOOKEEPER-4925: a member misses acknowledged writes.

In 3.9.3, writes that a follower receives while it catches up are missing from its cache of committed writes. As leader
it later synchronises others from that cache, gap included.
"""

from bench.scenarios import Cluster, put, scenario


@scenario(nodes=5)
def zookeeper_4925(cluster: Cluster) -> None:
    """A node gets the writes that it missed, even from a leader that had missed them too."""
    put(cluster, "before", "1")
    cluster.kill("n4")
    cluster.kill("n5")
    put(cluster, "missed", "1")
    cluster.restart("n5")
    cluster.wait_until_converged()
    cluster.kill(put(cluster, "after", "1"))
    cluster.wait_for_leader()  # Among equal logs the highest number wins, which is n5.
    cluster.restart("n4")
