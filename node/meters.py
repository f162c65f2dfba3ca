"""Counters and histograms that a node updates as it runs. Metrics derived from its state are in `node.metrics`."""

from __future__ import annotations

from prometheus_client import CollectorRegistry, Counter, Histogram

BUCKETS_S = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10)


class Meters:
    """One node's counters and histograms. Thread-safe."""

    def __init__(self, node_id: str) -> None:
        self.registry = CollectorRegistry()
        self.apply_s = self._histogram(node_id, "apply", "Time to apply one batch of committed entries")
        self.commit_s = self._histogram(node_id, "commit", "Time from proposal to commit of a write, on the leader")
        self.snapshot_s = self._histogram(node_id, "snapshot", "Time to take a snapshot, including fsync")
        self.snapshots = self._counter(node_id, "snapshot", "Snapshots taken by this node")
        self.restores = self._counter(node_id, "restore", "Times the state machine was restored from a snapshot")

    def _histogram(self, node_id: str, name: str, text: str) -> Histogram:
        name = f"konsul_raft_{name}_duration_seconds"
        return Histogram(name, text, ["node_id"], registry=self.registry, buckets=BUCKETS_S).labels(node_id)

    def _counter(self, node_id: str, name: str, text: str) -> Counter:
        return Counter(f"konsul_raft_{name}", text, ["node_id"], registry=self.registry).labels(node_id)
