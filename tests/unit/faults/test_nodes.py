"""What lasts on nodes, and who brings it into force."""

from __future__ import annotations

import pytest

from faults.nodes import HEALTHY, NodeFaults, NodeKind, NodeState

DOWN = NodeState(down=True)


def test_a_fault_that_cannot_be_brought_into_force_is_none() -> None:
    told: list[tuple[NodeState, NodeState]] = []

    def enforce(node: str, former: NodeState, state: NodeState) -> None:
        told.append((former, state))
        if state == DOWN:
            raise OSError("no way")

    faults = NodeFaults(["n1"], enforce)
    with pytest.raises(OSError, match="no way"), faults.lasting("n1", NodeKind.DOWN, DOWN):
        pytest.fail("it never began")
    assert faults.state("n1") == HEALTHY
    assert told == [(HEALTHY, DOWN), (DOWN, HEALTHY)]


def test_each_trouble_of_a_disk_is_told() -> None:
    both = NodeState(disk_latency_ms=20) + NodeState(disk_latency_ms=30, fsync_fails=True)
    assert (both.troubles, both.awaits) == (["saves 50 ms late"], ["fails in one save"])
    assert HEALTHY.troubles == DOWN.troubles == HEALTHY.awaits == []
