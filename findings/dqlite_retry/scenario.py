"""go-dqlite 1.11.5: one statement takes effect twice, because the driver has it retried after a lost leadership."""

import contextlib

import pytest

from raft_bench.api import Cluster, WaitTimeoutError, cuts


@pytest.mark.cluster(nodes=3)
def test_dqlite_retry(cluster: Cluster) -> None:
    """A value that was read and then overwritten does not return."""
    cluster.put("x", "0")
    old = cluster.wait_for_leader()
    others = cluster.followers(old)
    with cluster.network.cutting(cuts.one_way(others, [old])):
        cluster.client(old).put("x", "1")  # The followers store it, but their responses are lost.
        cluster.read_newest("x", among=others)
        cluster.put("x", "2", among=others)
    with contextlib.suppress(WaitTimeoutError):
        cluster.wait_until(lambda: cluster.read_newest("x") == "1", "the old leader repeats its write", timeout_s=30)
