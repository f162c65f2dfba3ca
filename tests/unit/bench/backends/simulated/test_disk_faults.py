"""Restarts of simulated nodes after faults of their disks."""

from __future__ import annotations

import pytest

from bench.backends.simulated.backend import SimulatedCluster
from faults.kinds import (
    FailedFsync,
)
from tests.plans import plan
from tools.fuzz_node.invariants import Invariants


def make_cluster() -> SimulatedCluster:
    return SimulatedCluster(plan(3, seed=1, profile="low-latency"), observer=Invariants())


def test_node_restarts_from_a_disk_copy() -> None:
    with make_cluster() as cluster:
        leader = cluster.put("before", "kept")
        cluster.wait_until_converged()
        victim = cluster.kill(next(node for node in cluster.nodes if node != leader))
        cluster.copy_disk(victim)
        cluster.restart(victim)
        cluster.put("after", "kept")
        cluster.wait_until_converged()
        cluster.kill(victim)
        status = cluster.status(leader)
        assert status is not None
        with cluster.network.isolated(victim):
            cluster.restart(victim, older=True)
            older = cluster.status(victim)
            assert older is not None
            assert older.last_index < status.last_index
        cluster.wait_until_converged()


def test_invalid_use_of_disk_copies_is_rejected() -> None:
    with make_cluster() as cluster:
        with pytest.raises(ValueError, match="n1 is running and may be writing; kill it"):
            cluster.copy_disk("n1")
        with pytest.raises(ValueError, match="there is no copy of the disk of n1"):
            cluster.restart("n1", older=True)
        with pytest.raises(ValueError, match="mutually exclusive"):
            cluster.restart("n1", older=True, wipe=True)


def test_failed_fsync_stops_the_node_until_restart() -> None:
    with make_cluster() as cluster, cluster.run_clients():
        victim = str(*cluster.begin(FailedFsync("follower")))
        cluster.wait_until(lambda: not cluster.is_running(victim), f"{victim} has exited")
        cluster.restart(victim)
        cluster.wait_until(lambda: cluster.caught_up(victim), f"{victim} has caught up")
