"""seaweedfs/raft 1.2.4: a restart after a compaction loses acknowledged writes."""

from bench.scenarios import Cluster, OpGenerator, Put, followers, put, read_back, scenario


def pending_write() -> OpGenerator:
    yield Put("pending", "1")


@scenario(nodes=3)
def leader_compacts_while_cut_off(cluster: Cluster) -> None:
    """A former leader keeps its log across a restart, even if it compacted the log while it was cut off."""
    for number in range(390):  # The library compacts at 400 entries.
        old = put(cluster, "filler", str(number))
    others = followers(cluster, old)
    pending = [pending_write() for _ in range(12)]
    with cluster.network.isolated(old), cluster.run_clients(pending, nodes=[old]):
        new = put(cluster, "filler", "after", among=others)
    for number in range(20):  # A longer log than the old leader's avoids the bug in voting.
        put(cluster, "filler", f"after-{number}", among=others)
    (third,) = set(others) - {new}
    cluster.kill(third)
    put(cluster, "x", "1")  # Only the old and the new leader have this.
    cluster.kill(new)
    cluster.restart(old)
    cluster.restart(third)
    put(cluster, "filler", "end")
    read_back(cluster)
