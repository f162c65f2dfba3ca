"""Nodes recover from their own snapshots, and from the leader's."""

import itertools

import pytest

from bench.backends.live.backend import LiveCluster
from bench.core.workload import OpGenerator
from bench.workloads.key_value.requests import Item, SetAll
from raft_bench.api import Cluster, DamagedFile, NodeSettings, Settings
from raft_bench.konsul import snapshot_index
from tests.integration.load import MODERATE

pytestmark = pytest.mark.cluster(settings=Settings(node=NodeSettings(trailing_logs=1)))

RETAINED = 2
"""The number of snapshots that a node keeps. Its log reaches back to the oldest."""


@pytest.mark.cluster(nodes=3, spare=1)
def test_a_new_member_receives_a_snapshot(cluster: Cluster) -> None:
    """Raft §7."""
    members = cluster.others("n4")
    compact_logs(cluster, members)

    cluster.add_member("n4")

    wait_until_restored(cluster, "n4")


def test_a_follower_with_an_empty_disk_receives_a_snapshot(cluster: Cluster) -> None:
    follower = cluster.followers(cluster.wait_for_leader())[0]
    compact_logs(cluster, cluster.others(follower))

    cluster.kill(follower)
    cluster.put("price", "10")  # The other nodes then have every write.
    cluster.restart(follower, wipe=True)

    wait_until_restored(cluster, follower)


@pytest.mark.cluster(needs=["damaged_file"])
def test_a_node_whose_latest_snapshot_is_damaged_restarts_from_the_previous_one(cluster: Cluster) -> None:
    follower = cluster.followers(cluster.wait_for_leader())[0]
    for _ in range(2 * RETAINED):
        with cluster.run_clients(rate=MODERATE):
            cluster.wait_for_writes(10)
        take_snapshot(cluster, follower)
    assert len(snapshot_files(cluster, follower)) == RETAINED

    cluster.kill(follower)
    cluster.begin(DamagedFile(follower, file=snapshot_files(cluster, follower)[-1]))
    cluster.start(follower)

    cluster.wait_until(lambda: cluster.caught_up(follower), f"{follower} has caught up")
    assert len(snapshot_files(cluster, follower)) == RETAINED - 1


def snapshot_files(cluster: Cluster, node: str) -> list[str]:
    """Return the paths of the node's intact snapshots within its data folder, oldest first."""
    assert isinstance(cluster, LiveCluster)
    data = cluster.backend.processes[node].plan.data
    files = sorted(data.glob("snapshots/*.snap"), key=lambda file: int(file.stem.partition("-")[2]))
    return [str(file.relative_to(data)) for file in files]


def compact_logs(cluster: Cluster, nodes: list[str]) -> None:
    """Write large batches and take snapshots, until the logs of `nodes` have lost their first entries.

    The clients use all nodes, because a stall of the leader can move the leadership to any of them.
    """
    cluster.wait_until_converged()
    for series in range(RETAINED):
        with cluster.run_clients([batches(f"{series}-{client}") for client in range(2)]):
            cluster.wait_for_writes(5)
        for node in nodes:
            take_snapshot(cluster, node)


def batches(prefix: str) -> OpGenerator:
    for count in itertools.count():
        yield SetAll(tuple(Item(f"{prefix}-{count}-{number}", "kept") for number in range(100)))


def take_snapshot(cluster: Cluster, node: str) -> None:
    before = snapshot_index(cluster, node)

    def is_taken() -> bool:
        cluster.client(node).snapshot()
        return snapshot_index(cluster, node) > before

    cluster.wait_until(is_taken, f"{node} takes a snapshot")


def wait_until_restored(cluster: Cluster, node: str) -> None:
    """Wait under load until `node` has received a snapshot and the rest of the log."""
    with cluster.run_clients(nodes=cluster.others(node), rate=MODERATE):
        cluster.wait_until(lambda: snapshot_index(cluster, node) > 0, f"{node} receives a snapshot")
        cluster.wait_until(lambda: cluster.caught_up(node), f"{node} has caught up")
        cluster.wait_for_writes(10)
