"""Scenarios for taking, restoring, installing and corrupting snapshots."""

import itertools

from bench.api import scenario
from bench.cluster import Cluster
from bench.core.case import Settings
from bench.core.workload import OpGenerator
from bench.scenarios.steps import KEYS, MANY, WRITES, wait_until_caught_up, write
from bench.workloads.key_value.requests import Item, SetAll
from faults.kinds import DamagedFile

FREQUENT_SNAPSHOTS = Settings(snapshot_threshold=60, trailing_logs=10)
MANUAL_SNAPSHOTS = Settings(trailing_logs=1)
BATCH_SIZE = 100
RETAINED = 2
"""Number of snapshots that a node keeps. Its log reaches back to the oldest."""


@scenario(
    nodes=3,
    each={"behind": ["joined", "wiped"]},
    spare=1,
    needs=[*WRITES, "identical_nodes", "join", "set_all", "snapshot", "snapshot_index"],
    settings=MANUAL_SNAPSHOTS,
)
def snapshot_is_installed(cluster: Cluster, behind: str) -> None:
    """A node that needs compacted entries receives a snapshot and then the rest of the log (Raft §7)."""
    write(cluster, "before")
    cluster.wait_until_converged()
    node = cluster.nodes[-1] if behind == "joined" else cluster.followers(cluster.wait_for_leader())[0]
    others = [other for other in cluster.members() if other != node]
    for series in range(RETAINED):
        with cluster.run_clients([batches(series, client) for client in range(2)], nodes=others):
            cluster.wait_for_writes(5)
        for other in others:
            take_snapshot(cluster, other)
    if behind == "joined":
        cluster.add_member(node)
    else:
        cluster.kill(node)
        write(cluster, "without")  # The other nodes then have every write.
        cluster.restart(node, wipe=True)
    with cluster.run_clients(nodes=others):
        cluster.wait_until(lambda: snapshot_index(cluster, node) > 0, f"{node} receives a snapshot")
        wait_until_caught_up(cluster, node)
        cluster.wait_for_writes(MANY)


@scenario(
    nodes=3,
    needs=[*WRITES, "damaged_files", "identical_nodes", "snapshot", "snapshot_files", "snapshot_index"],
    settings=MANUAL_SNAPSHOTS,
)
def damaged_snapshot(cluster: Cluster) -> None:
    """After a bit flip in its latest snapshot, a node restarts from the previous snapshot and its log."""
    victim = cluster.followers(cluster.wait_for_leader())[0]
    for _ in range(2 * RETAINED):
        with cluster.run_clients():
            cluster.wait_for_writes(MANY)
        take_snapshot(cluster, victim)
    files = cluster.backend.disks.snapshots(victim)
    assert len(files) == RETAINED, f"{victim} keeps {len(files)} snapshots"
    cluster.kill(victim)
    cluster.begin(DamagedFile(victim, file=cluster.backend.disks.snapshots(victim)[-1]))
    cluster.start(victim)
    wait_until_caught_up(cluster, victim)
    files = cluster.backend.disks.snapshots(victim)
    assert len(files) == RETAINED - 1, f"{victim} keeps {len(files)} snapshots after the damage"


@scenario(nodes=3, needs=[*KEYS, "identical_nodes", "set_all", "snapshot_index"], settings=FREQUENT_SNAPSHOTS)
def ten_thousand_keys(cluster: Cluster) -> None:
    """Ten thousand keys written while snapshots are taken survive a simultaneous crash of all nodes."""
    with cluster.run_clients([batches(0, client) for client in range(4)]):
        cluster.wait_for_writes(10_000 // BATCH_SIZE)
        cluster.wait_until(lambda: all(snapshot_index(cluster, node) for node in cluster.nodes), "snapshots everywhere")
    cluster.kill(cluster.nodes)
    cluster.start(cluster.nodes)
    write(cluster, "after")


def batches(series: int, client: int) -> OpGenerator:
    """Yield batches of distinct keys."""
    for count in itertools.count():
        yield SetAll(tuple(Item(f"b{series}-{client}-{count}-{number}", "kept") for number in range(BATCH_SIZE)))


def snapshot_index(cluster: Cluster, node: str) -> int:
    status = cluster.status(node)
    return status.snapshot_index if status is not None else 0


def take_snapshot(cluster: Cluster, node: str) -> None:
    """Request snapshots until the node's snapshot index advances."""
    before = snapshot_index(cluster, node)

    def taken() -> bool:
        cluster.client(node).snapshot()
        return snapshot_index(cluster, node) > before

    cluster.wait_until(taken, f"{node} takes a snapshot")
