"""ZOOKEEPER-4646: a value that was read is gone after a power loss.

A follower acknowledges a new leader before it has persisted the entries that it received from it.
"""

import pytest

from bench.backends.live.backend import LiveCluster
from bench.checkers.linearizability.calls import violation
from raft_bench.api import CheckResult, Evidence, Get, SlowDisk, Verdict


def served_value_survives(evidence: Evidence) -> CheckResult:
    """Check that x keeps its value once it was read. Even a plain read of ZooKeeper returns only committed values."""
    reads = [op for op in evidence.history if op.ok and isinstance(op.request, Get) and op.request.key == "x"]
    if (seen := next((read for read in reads if read.value), None)) is None:
        return CheckResult("served_value_survives", Verdict.SKIPPED, "no read returned x")
    if reads[-1].value:
        return CheckResult("served_value_survives", Verdict.VALID, "x kept its value")
    return violation("served_value_survives", "x was read before the power loss, and is gone", seen, reads[-1])


@pytest.mark.cluster(nodes=3, checks=[served_value_survives], needs=["power_loss", "slow_disk"])
def test_zookeeper_4646(cluster: LiveCluster) -> None:
    """A value that a leader has served is on the disks of a majority."""
    old = cluster.put("before", "1")
    others = cluster.followers(old)
    writer, reader = cluster.client(old), cluster.client(old)
    for client in (writer, reader):  # Open the sessions now, because that takes a write.
        client.get("x")
    for node in others:
        cluster.pause(node)
    writer.put("x", "new")  # Only the leader logs this.
    for node in others:
        cluster.kill(node)
    for node in others:
        cluster.restart(node)
        cluster.begin(SlowDisk(node, 600))  # Below syncLimit, or an expired session could never be replaced.
    cluster.wait_until(lambda: reader.get("x").ok, "the leader serves a read")
    _lose_unsynced_entries(cluster)
    for node in others:
        cluster.heal(node, only=SlowDisk)
        cluster.restart(node)
    cluster.read_newest("x", among=others)


def _lose_unsynced_entries(cluster: LiveCluster) -> None:
    """Cut the power, and repair what would keep ZooKeeper from starting (ZOOKEEPER-2325, ZOOKEEPER-2332).

    Snapshots are never synced, but the kernel writes them within half a minute. Operators delete empty logs.
    """
    folders = [cluster.backend.processes[node].plan.data / "version-2" for node in cluster.nodes]
    snapshots = {file: file.read_bytes() for folder in folders for file in folder.glob("snapshot.*")}
    cluster.power_loss(cluster.nodes)
    for file, content in snapshots.items():
        file.write_bytes(content)
    for log in (file for folder in folders for file in folder.glob("log.*")):
        if not log.stat().st_size:
            log.unlink()
