"""Vault 2.0.1: an active node that was paused returns an old value."""

import pytest

from raft_bench.api import Cluster, Put, SlowDisk


@pytest.mark.cluster(nodes=3, needs=["leader", "pause", "slow_disk"])
def test_vault_paused(cluster: Cluster) -> None:
    """An active node that was replaced while paused returns no old value when it resumes."""
    cluster.put("x", "old")
    old = cluster.wait_for_leader()
    reader = cluster.client(old)
    reader.get("x", consistent=True)
    # Without this fsync, the node usually steps down before it handles the read.
    cluster.begin(SlowDisk(old, latency_ms=25_000))
    cluster.send(old, Put("y", "pending"))
    cluster.wait(1)
    cluster.pause(old)
    cluster.put("x", "new", among=cluster.others(old))
    cluster.resume(old)
    read = reader.get("x", consistent=True)
    assert not read.ok or read.value == "new", f"{old} has returned an old value"
