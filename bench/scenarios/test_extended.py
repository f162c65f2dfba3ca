"""More scenarios for any system: 27 kinds of partition, and two disk faults that no round covers."""

from contextlib import suppress

import pytest

from bench.api import Cluster, DidNotStartError, Mode, cuts
from bench.scenarios.test_basics import MANY, write_on_leader

WRITES = ("workload", "single_writes", "leader")
CONSISTENT = (*WRITES, "linearizable_writes")
RESIZABLE = (*CONSISTENT, "identical_nodes")
"""A system with roles has a fixed size."""
MAX_NAMES = 100
"""The number of keys to try for one that a given node leads. This is enough for a system with a few shards."""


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


def split_brain(cluster: Cluster, followers: int, direction: str, mode: Mode) -> None:
    """Cut the leader and this many followers off, assert that only a majority acknowledges writes, and heal.

    `direction` is "both_ways", "nothing_out" or "nothing_in", as seen from the leader's side.
    """
    old = write_on_leader(cluster, "before")
    leader_side = [old, *cluster.others(old)[:followers]]
    other_side = cluster.others(*leader_side)
    others_have_majority = 2 * len(other_side) > len(cluster.nodes)
    without_majority = leader_side if others_have_majority else leader_side + other_side
    outgoing = cuts.one_way(leader_side, other_side)
    incoming = cuts.one_way(other_side, leader_side)
    links = {"both_ways": outgoing | incoming, "nothing_out": outgoing, "nothing_in": incoming}[direction]
    early = key_led_by(cluster, old, "early")

    with cluster.network.cutting(links, mode=mode):
        responses = [cluster.send(old, cluster.new_write(early, "lost"))]
        if others_have_majority or cluster.supports("lease"):
            cluster.wait_until_deposed(old, key=early)
        if others_have_majority:
            write_on_leader(cluster, "meanwhile", among=other_side)
        for node in without_majority:
            responses.append(cluster.send(node, cluster.new_write(f"late-{node}", "lost")))
        # A leader that has just stepped down sends nothing, so the cut may see no traffic until an election.
        cluster.wait_until_faults_hit()
        for response in responses:
            operation = cluster.wait_until(response, "all background requests complete")
            assert not operation.ok, "a write was acknowledged without a majority"

    cluster.wait_until_converged()
    write_on_leader(cluster, "after")


def key_led_by(cluster: Cluster, leader: str, prefix: str) -> str:
    """Return a key that starts with `prefix` and, in a sharded system, belongs to a shard that `leader` leads."""
    if cluster.supports("one_leader"):
        return prefix
    names = (f"{prefix}-{number}" for number in range(MAX_NAMES))
    return next((name for name in names if cluster.wait_for_leader(key=name) == leader), prefix)
