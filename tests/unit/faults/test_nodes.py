"""Tests for node faults."""

from __future__ import annotations

from faults.nodes import DOWN, HEALTHY, NodeState


def test_latencies_add_and_flags_combine() -> None:
    both = NodeState(disk_latency_ms=20) + NodeState(disk_latency_ms=30, fsync_fails=True)
    assert both == NodeState(disk_latency_ms=50, fsync_fails=True)


def test_healthy_state_adds_nothing() -> None:
    assert HEALTHY + DOWN == DOWN + HEALTHY == DOWN
