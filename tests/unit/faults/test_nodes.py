"""Tests for node faults."""

from __future__ import annotations

import pytest

from faults.nodes import HEALTHY, NodeFaults, NodeKind, NodeState

DOWN = NodeState(down=True)


def test_failed_injection_is_rolled_back() -> None:
    changes: list[tuple[NodeState, NodeState]] = []

    def enforce(node: str, previous: NodeState, state: NodeState) -> None:
        changes.append((previous, state))
        if state == DOWN:
            raise OSError("no way")

    faults = NodeFaults(["n1"], enforce)
    with pytest.raises(OSError, match="no way"), faults.injected("n1", NodeKind.DOWN, DOWN):
        pytest.fail("it never began")
    assert faults.state("n1") == HEALTHY
    assert changes == [(HEALTHY, DOWN), (DOWN, HEALTHY)]


def test_disk_faults_are_described() -> None:
    both = NodeState(disk_latency_ms=20) + NodeState(disk_latency_ms=30, fsync_fails=True)
    assert (both.resource_faults, both.pending_fsync_faults) == (["fsyncs 50 ms slower"], ["fails its next fsync"])
    assert HEALTHY.resource_faults == DOWN.resource_faults == HEALTHY.pending_fsync_faults == []
