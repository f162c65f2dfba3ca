"""A worker is paused while it holds a lock, as by a long garbage collection, and writes after it has lost the lock."""

import sys
from pathlib import Path

import pytest

from raft_bench.api import Cluster

WORKER = Path(__file__).with_name("worker.py")


@pytest.mark.cluster(system="zookeeper")
@pytest.mark.parametrize("variant", ["bug", "fixed"])
def test_only_the_holder_of_the_lock_writes(cluster: Cluster, variant: str) -> None:
    alice = cluster.spawn("alice", [sys.executable, WORKER, "alice", "{client:all}", variant])
    alice.wait_for_line("has the lock")
    cluster.pause(alice)

    bob = cluster.spawn("bob", [sys.executable, WORKER, "bob", "{client:all}", variant])
    bob.wait_for_line("wrote the report")  # ZooKeeper has ended alice's session, and given bob the lock.

    cluster.resume(alice)
    outcome = alice.wait_for_line("wrote the report|was refused")
    assert outcome == "was refused", "alice overwrote bob's report without the lock"
