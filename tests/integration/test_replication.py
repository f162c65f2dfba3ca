"""The rules for storing and committing entries (Raft, Figure 2: state, AppendEntries, and the rules for leaders).

A test without an assertion relies on the checks that follow every test, which compare the nodes' traces with Raft.
"""

import pytest

from raft_bench.api import Cluster, Link, Mode, Put, SlowDisk, cuts
from raft_bench.konsul import REPLICATION_LAG, metric
from tests.integration.steps import (
    DELIVERY_S,
    LONG_LEASE,
    append_without_replicating,
    connect,
    deliver_only,
    leader_and_followers,
    status,
)

pytestmark = pytest.mark.cluster(nodes=3, settings=LONG_LEASE)


def test_the_term_the_vote_and_the_log_survive_a_crash_of_all_nodes(cluster: Cluster) -> None:
    _, successor, _ = leader_and_followers(cluster)
    cluster.transfer_leadership(successor)  # So that the nodes have voted in the current term.
    cluster.put("price", "12")

    cluster.restart(cluster.nodes)

    assert cluster.read_newest("price") == "12", "an acknowledged write was not persisted (Raft, Figure 2)"


@pytest.mark.cluster(needs=["slow_disk"])
def test_a_follower_acknowledges_an_entry_only_after_its_fsync(cluster: Cluster) -> None:
    leader, follower, other = leader_and_followers(cluster)
    cluster.kill(other)

    with cluster.inject(SlowDisk(follower, latency_ms=60_000)):
        write = cluster.client(leader).put("price", "12")

    assert not write.ok, "a follower responded before the entry was on its disk (Raft, Figure 2)"


@pytest.mark.cluster(nodes=4)
def test_an_entry_on_half_of_the_nodes_is_not_committed(cluster: Cluster) -> None:
    leader, follower, *others = leader_and_followers(cluster)

    with cluster.network.partitioned([leader, follower], others):
        write = cluster.client(leader).put("price", "12")

    assert not write.ok, "the leader committed an entry without a majority (Raft §5.3)"


def test_an_entry_of_an_earlier_term_is_committed_only_with_one_of_the_current_term(cluster: Cluster) -> None:
    """Figure 8."""
    leader, follower, _ = leader_and_followers(cluster)
    append_without_replicating(cluster, leader, entries=3)

    connect(cluster, leader, follower)  # The same node wins again, and sends its old entries first.

    cluster.put("price", "12")


def test_the_entries_of_a_deposed_leader_are_rejected(cluster: Cluster) -> None:
    old_leader, *majority = leader_and_followers(cluster)
    deliver_only(cluster, *cuts.between(*majority))
    cluster.send(old_leader, Put("price", "11"))
    new_leader = cluster.put("price", "12", among=majority)
    (follower,) = cluster.others(old_leader, new_leader)

    deliver_only(cluster, Link(old_leader, follower))

    assert status(cluster, follower).leader != old_leader, "a node follows the leader of an earlier term (Raft §5.1)"


@pytest.mark.parametrize("entries", [1, 8], ids=["shorter log", "longer log"])
def test_conflicting_entries_count_for_nothing_and_are_replaced(cluster: Cluster, entries: int) -> None:
    diverged, *majority = leader_and_followers(cluster)
    last_common = status(cluster, diverged).last_index
    append_without_replicating(cluster, diverged, entries)
    connect(cluster, *majority)
    (leader,) = cluster.others(diverged, cluster.put("price", "12", among=majority))
    cluster.transfer_leadership(leader)  # A new leader begins to replicate at the end of its log, after the conflict.

    deliver_only(cluster, Link(leader, diverged), *cuts.between(*majority))
    deliver_only(cluster, Link(diverged, leader), *cuts.between(*majority))
    assert match_index(cluster, leader, diverged) <= last_common, "a conflicting entry counts as a replica (Raft §5.3)"

    cluster.network.heal()
    cluster.wait_until(lambda: cluster.caught_up(diverged), "the conflicting entries are replaced (Raft §5.3)")
    assert cluster.client(diverged).get("uncommitted-0").value is None, "an uncommitted entry was applied (Raft §5.3)"

    cluster.restart(diverged)  # The entries must be gone from its disk too.


def test_entries_that_arrive_twice_do_not_truncate_the_log(cluster: Cluster) -> None:
    leader, follower, _ = leader_and_followers(cluster)

    with cluster.network.cutting([Link(follower, leader)], Mode.HOLD):
        cluster.put("price", "11")
        cluster.put("price", "12")
        cluster.wait_until(lambda: cluster.caught_up(follower), f"{follower} has applied both writes")
        cluster.network.reset([Link(leader, follower)])  # The leader sends the unacknowledged entries again.
        cluster.wait(2 * DELIVERY_S)


def test_an_acknowledgement_from_an_earlier_term_does_not_count(cluster: Cluster) -> None:
    leader, other, late = leader_and_followers(cluster)
    majority = cuts.between(leader, other)
    deliver_only(cluster, Link(leader, late), *majority)  # The acknowledgements are held on their way back.
    deliver_only(cluster, *majority)
    cluster.transfer_leadership(other)
    cluster.transfer_leadership(leader)

    deliver_only(cluster, Link(late, leader), *majority)

    assert match_index(cluster, leader, late) == 0, "the leader counts a replica from an earlier term (Raft §5.3)"


def match_index(cluster: Cluster, leader: str, follower: str) -> int:
    """Return the index up to which an idle leader counts the follower as a replica."""
    return status(cluster, leader).last_index - int(metric(cluster, leader, REPLICATION_LAG, peer=follower))
