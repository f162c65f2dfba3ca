"""seaweedfs/raft 1.2.4: a restart after a compaction loses acknowledged writes."""

from collections.abc import Generator

import pytest

from raft_bench.api import Cluster, Operation, Put


def pending_write() -> Generator[Put, Operation, None]:
    yield Put("pending", "1")


@pytest.mark.cluster(nodes=3)
def test_leader_compacts_while_cut_off(cluster: Cluster) -> None:
    """A former leader keeps its log across a restart, even if it compacted the log while it was cut off."""
    for number in range(390):  # The library compacts at 400 entries.
        old = cluster.put("filler", str(number))
    others = cluster.followers(old)
    pending = [pending_write() for _ in range(12)]
    with cluster.network.isolated(old), cluster.run_clients(pending, nodes=[old]):
        new = cluster.put("filler", "after", among=others)
    for number in range(20):  # A longer log than the old leader's avoids the bug in voting.
        cluster.put("filler", f"after-{number}", among=others)
    (third,) = set(others) - {new}
    cluster.kill(third)
    cluster.put("x", "1")  # Only the old and the new leader have this.
    cluster.kill(new)
    cluster.restart(old)
    cluster.restart(third)
    cluster.put("filler", "end")
    cluster.read_back()
