"""PySyncObj 0.3.17: a deposed leader acknowledges a write that no node has.

Every `append_entries` message raises the commit index, even one that carries only a chunk of a snapshot. For such a
message the logs were never compared, so the old leader commits its own stale entry.
"""

import os
from collections.abc import Generator

import pytest

from raft_bench.api import Cluster, Operation, Put, cuts


def large_write(key: str) -> Generator[Put, Operation, None]:
    """Write a value that does not compress, so that a snapshot has several chunks."""
    yield Put(key, os.urandom(8000).hex())


@pytest.mark.cluster(nodes=3)
def test_pysyncobj_snapshot(cluster: Cluster) -> None:
    """A leader that returns by snapshot does not acknowledge the write that it received while it was cut off."""
    old = cluster.put("before", "1")
    others = cluster.followers(old)
    with cluster.network.isolated(old):
        response = cluster.send(old, Put("lost", "1"))
        new = cluster.put("after", "1", among=others)
        with cluster.run_clients([large_write(f"large-{number}") for number in range(40)], nodes=[new]) as load:
            cluster.wait_until(lambda: load.idle, "enough writes for a snapshot")
        for _ in range(3):  # The snapshot is written in the background.
            cluster.put("after", "2", among=others)
        cluster.network.reset(cuts.isolate(old, cluster.nodes))  # Or the appends of the cut would arrive first.
    cluster.wait_until(response, "the old leader responds")
