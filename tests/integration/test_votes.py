"""The rules for granting and counting votes (Raft, Figure 2: RequestVote, and the rules for candidates).

A test without an assertion relies on the checks that follow every test, which compare the nodes' traces with Raft.
"""

import pytest

from raft_bench.api import Cluster, Link, Mode, NodeSettings, Settings, cuts
from raft_bench.konsul import LEADER_CHANGES, metric
from tests.integration.steps import (
    LONG_LEASE,
    append_without_replicating,
    begin_election,
    connect,
    deliver_only,
    disconnect_all,
    leader_and_followers,
)

pytestmark = pytest.mark.cluster(nodes=3, settings=LONG_LEASE)

QUICK_ELECTIONS = NodeSettings(heartbeat_timeout_s=0.6, election_timeout_s=0.6, leader_lease_timeout_s=0.6)


def test_a_follower_that_missed_a_write_does_not_take_over(cluster: Cluster) -> None:
    leader, behind, current = leader_and_followers(cluster)

    with cluster.network.isolated(behind, Mode.REFUSE):
        cluster.put("price", "12")
        cluster.kill([leader, current])
        cluster.wait_until(lambda: cluster.role(behind) == "Candidate", "the lagging follower campaigns")
    cluster.start(current)

    assert cluster.wait_for_leader() == current, "a node without a committed entry was elected (Raft §5.4.1)"
    assert cluster.read_newest("price") == "12"


def test_a_longer_log_from_an_earlier_term_wins_no_election(cluster: Cluster) -> None:
    longer, *majority = leader_and_followers(cluster)
    append_without_replicating(cluster, longer, entries=5)
    connect(cluster, *majority)
    cluster.put("price", "12", among=majority)

    newer, _ = cluster.kill(majority)
    cluster.network.heal()
    cluster.start(newer)

    assert cluster.wait_for_leader() == newer, "a longer log won against a later term (Raft §5.4.1)"
    assert cluster.read_newest("price") == "12"


def test_a_voter_compares_the_logs_although_the_candidate_has_won_a_pre_vote(cluster: Cluster) -> None:
    longest, candidate, shortest = leader_and_followers(cluster)
    cluster.network.isolate(shortest, Mode.REFUSE)
    cluster.put("price", "12")
    append_without_replicating(cluster, longest)

    begin_election(cluster, candidate, pre_voter=shortest)
    deliver_only(cluster, *cuts.between(candidate, longest))

    assert cluster.wait_for_leader() == longest, "a node voted for a shorter log than its own (Raft §5.4.1)"


def test_two_candidates_of_one_term_do_not_vote_for_each_other(cluster: Cluster) -> None:
    first, second, voter = leader_and_followers(cluster)
    cluster.network.isolate(voter, Mode.REFUSE)
    cluster.put("price", "12")  # The voter misses this write, so it cannot become a third candidate.
    disconnect_all(cluster)

    begin_election(cluster, first, pre_voter=voter)
    begin_election(cluster, second, pre_voter=voter)
    deliver_only(cluster, *cuts.between(first, second))

    cluster.network.heal()
    assert cluster.read_newest("price") == "12"


def test_a_vote_is_persisted_although_the_term_was_already_known(cluster: Cluster) -> None:
    candidate, other, voter = leader_and_followers(cluster)
    append_without_replicating(cluster, candidate)
    begin_election(cluster, candidate, pre_voter=other)
    deliver_only(cluster, Link(candidate, other))
    deliver_only(cluster, *cuts.between(other, voter))  # The voter gets the new term before the request for its vote.
    deliver_only(cluster, Link(candidate, voter))

    cluster.restart(voter)


@pytest.mark.cluster(settings=Settings(node=QUICK_ELECTIONS))
def test_a_vote_that_arrives_in_the_next_term_does_not_count(cluster: Cluster) -> None:
    candidate, late_voter, other = leader_and_followers(cluster)
    append_without_replicating(cluster, candidate)
    begin_election(cluster, candidate, pre_voter=late_voter)
    deliver_only(cluster, Link(candidate, late_voter))  # The vote is granted, and held on its way back.

    cluster.wait(2 * QUICK_ELECTIONS.election_timeout_s)
    begin_election(cluster, candidate, pre_voter=other)
    changes_before = metric(cluster, candidate, LEADER_CHANGES)
    deliver_only(cluster, Link(late_voter, candidate))

    changes = metric(cluster, candidate, LEADER_CHANGES)
    assert changes == changes_before, "a vote from an earlier term elected a leader (Raft §5.2)"
