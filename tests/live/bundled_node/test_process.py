"""A test looks at a node as it does at an application."""

import psutil
import pytest

from bench.api import Cluster, WaitTimeoutError


def test_a_test_reads_a_nodes_lines_through_its_restarts(cluster: Cluster) -> None:
    node = cluster.process("leader")
    assert psutil.pid_exists(node.pid or -1)
    assert "Leader in term" in node.wait_for_line("Leader in term")
    with cluster.network.isolated(node):
        cluster.process(node).wait_for_line("Follower in term")
    cluster.kill(node)
    assert node.pid is None
    assert node.wait_for_exit() == -9
    with pytest.raises(WaitTimeoutError, match="exited with status -9"):
        node.wait_for_line("never logged")
    cluster.start(node)
    node.wait_for_line("has existing state")
    assert any("Leader in term" in line for line in node.lines)
