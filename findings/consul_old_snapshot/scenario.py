"""Consul 1.7.3: a follower installs a snapshot that is older than its state, and panics (hashicorp/raft).

The leader still replicates to a member that it has removed. If the member returns, it gets that task's snapshot too.
"""

import contextlib

import pytest
import requests

from bench.backends.live.backend import LiveCluster
from raft_bench.api import WaitTimeoutError


@pytest.mark.cluster(nodes=3)
def test_consul_old_snapshot(cluster: LiveCluster) -> None:
    """A follower that was removed while it was down, and then added again, keeps running."""
    leader = cluster.put("x", "0")
    follower = cluster.kill(cluster.followers(leader)[0])
    _write_and_compact(cluster, leader)
    cluster.wait_until(lambda: follower not in cluster.members(), f"Consul removes {follower}", timeout_s=120)

    def failed_attempts() -> int:
        return cluster.backend.recording.log.read_text().count("failed to send snapshot")

    before = failed_attempts()
    cluster.wait_until(lambda: failed_attempts() > before, "the leader begins its last pause, of ten seconds")
    cluster.restart(follower)
    cluster.wait_until(lambda: cluster.client(follower).put("x", "1").ok, f"{follower} is back")
    _write_and_compact(cluster, follower)
    with contextlib.suppress(WaitTimeoutError):
        cluster.wait_until(lambda: not cluster.is_running(follower), f"{follower} panics", timeout_s=30)


def _write_and_compact(cluster: LiveCluster, node: str) -> None:
    for number in range(40):  # A compaction keeps 20 entries.
        cluster.put("x", f"{node}.{number}")
    requests.get(f"http://{cluster.client_address(node)}/v1/snapshot?stale", timeout=20).raise_for_status()
