"""More scenarios for any system: 27 kinds of partition, and two disk faults that no round covers."""

from contextlib import suppress

import pytest

from bench.api import Cluster, DidNotStartError, Mode
from bench.scenarios.test_basics import MANY, WRITES, split_brain

CONSISTENT = (*WRITES, "linearizable_writes")
RESIZABLE = (*CONSISTENT, "identical_nodes")
"""A system with roles has a fixed size."""


@pytest.mark.parametrize("mode", Mode)
@pytest.mark.parametrize("direction", ["both_ways", "nothing_out", "nothing_in"])
@pytest.mark.parametrize(
    "followers",
    [
        pytest.param(0, id="leader_alone", marks=pytest.mark.cluster(nodes=3, needs=CONSISTENT)),
        pytest.param(1, id="two_halves", marks=pytest.mark.cluster(nodes=4, needs=RESIZABLE)),
        pytest.param(1, id="leader_with_minority", marks=pytest.mark.cluster(nodes=5, needs=RESIZABLE)),
    ],
)
def test_partition(cluster: Cluster, followers: int, direction: str, mode: Mode) -> None:
    """Only a majority acknowledges writes, whatever the shape, direction and mode of the partition."""
    split_brain(cluster, followers, direction, mode)


@pytest.mark.cluster(needs=[*WRITES, "older_disk"])
def test_older_disk(cluster: Cluster) -> None:
    """A follower restarted from an older copy of its disk catches up."""
    with cluster.run_clients():
        cluster.wait_for_writes(MANY)
        victim = cluster.followers(cluster.wait_for_leader())[0]
        cluster.kill(victim)
        cluster.copy_disk(victim)
        cluster.wait_for_leader(other_than=victim)
        cluster.wait_for_writes(MANY)
        cluster.start(victim)
        cluster.wait_until(lambda: cluster.caught_up(victim), f"{victim} has caught up")
        cluster.wait_for_writes(MANY)
        cluster.kill(victim)
        cluster.wait_for_writes(MANY)  # The other nodes then have every write.
        cluster.restart(victim, older=True)
        cluster.wait_until(lambda: cluster.caught_up(victim), f"{victim} has caught up")


@pytest.mark.cluster(needs=[*WRITES, "lost_files", "snapshot"])
def test_lost_log(cluster: Cluster) -> None:
    """A node that kept its snapshots but lost its log and vote refuses to start. The others continue."""
    with cluster.run_clients():
        cluster.wait_for_writes(MANY)
        victim = cluster.followers(cluster.wait_for_leader())[0]
        cluster.client(victim).snapshot()
        with suppress(DidNotStartError):
            cluster.restart(victim, without="log")
            raise AssertionError(f"{victim} has started without its log")
        cluster.wait_for_writes(MANY)
    cluster.restart(victim, wipe=True)
