"""Scenarios for taking, restoring, installing and corrupting snapshots."""

import itertools
from functools import partial

from bench.cluster import Cluster
from bench.core.case import Settings
from bench.core.workload import OpGenerator
from bench.scenarios.registry import KEYS, WRITES, scenario
from bench.scenarios.steps import add_member, followers, members, restart_and_catch_up, write, write_more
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
    node = cluster.nodes[-1] if behind == "joined" else followers(cluster, cluster.wait_for_leader())[0]
    others = [other for other in members(cluster) if other != node]
    for series in range(RETAINED):
        with cluster.run_clients([batches(series, client) for client in range(2)], nodes=others) as load:
            write_more(cluster, load, 5)
        for other in others:
            take_snapshot(cluster, other)
    if behind == "joined":
        add_member(cluster, node)
    else:
        cluster.kill(node)
        write(cluster, "without")  # The other nodes then have every write.
        cluster.restart(node, wipe=True)
    with cluster.run_clients(nodes=others) as load:
        cluster.wait_until(lambda: snapshot_index(cluster, node) > 0, f"{node} receives a snapshot")
        cluster.wait_until(partial(cluster.caught_up, node), f"{node} has caught up")
        write_more(cluster, load)


@scenario(
    nodes=3,
    needs=[*WRITES, "damaged_files", "identical_nodes", "snapshot", "snapshot_files", "snapshot_index"],
    settings=MANUAL_SNAPSHOTS,
)
def damaged_snapshot(cluster: Cluster) -> None:
    """After a bit flip in its latest snapshot, a node restarts from the previous snapshot and its log."""
    victim = followers(cluster, cluster.wait_for_leader())[0]
    for _ in range(2 * RETAINED):
        with cluster.run_clients() as load:
            write_more(cluster, load)
        take_snapshot(cluster, victim)
    assert (kept := cluster.snapshots(victim)) == RETAINED, f"{victim} keeps {kept} snapshots"
    cluster.kill(victim)
    cluster.begin(DamagedFile(victim, file=cluster.backend.disks.snapshots(victim)[-1]))
    restart_and_catch_up(cluster, victim)
    assert (kept := cluster.snapshots(victim)) == RETAINED - 1, f"{victim} keeps {kept} snapshots after the damage"


@scenario(nodes=3, needs=[*KEYS, "identical_nodes", "set_all", "snapshot_index"], settings=FREQUENT_SNAPSHOTS)
def ten_thousand_keys(cluster: Cluster) -> None:
    """Ten thousand keys written while snapshots are taken survive a simultaneous crash of all nodes."""
    with cluster.run_clients([batches(0, client) for client in range(4)]) as load:
        write_more(cluster, load, 10_000 // BATCH_SIZE)
        cluster.wait_until(lambda: all(snapshot_index(cluster, node) for node in cluster.nodes), "snapshots everywhere")
    for node in cluster.nodes:
        cluster.kill(node)
    cluster.restart_killed()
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
