"""Fast failover without overlapping leaders."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from node.raft import (
    Heartbeat,
    HeartbeatResponse,
    PreVote,
    PreVoteResponse,
    Raft,
    RemainingLease,
    RequestVote,
    RequestVoteResponse,
    Role,
    SteppedDown,
)
from node.raft.settings import CLOCK_RATIO
from tests.unit.node.raft.harness import TIMING, Network
from tests.unit.node.raft.servers import NOW, append, ask_vote, candidate, elected, follower

LEASE_S = TIMING.leader_lease_timeout_s


def test_successor_is_elected_at_once_and_serves_after_the_old_lease() -> None:
    """The old leader may only be partitioned and still serve lease reads."""
    network = Network(3)
    leader = network.bootstrap()
    network.advance(0.25)
    lease_s = leader.lease_until_s
    network.isolate("n1")
    died_s = network.now
    for name in ("n2", "n3"):
        network.nodes[name].report_unreachable("n1", network.now)
    network.advance(0.05)
    successor = network.nodes["n2"]
    assert successor.role is Role.LEADER
    position = successor.propose(b"meanwhile", network.now)
    network.settle()
    assert successor.commit_index == position.index
    while successor.last_applied < position.index:
        assert successor.lease_until_s < network.now
        network.advance(0.01)
    assert lease_s <= network.now < died_s + CLOCK_RATIO * LEASE_S + 0.02
    assert network.leader() is successor


def test_new_leader_defers_membership_changes_until_the_old_lease_expires() -> None:
    """After two changes, the next leader's voters might have no record of that lease."""
    network = Network(3)
    network.bootstrap()
    network.advance(0.25)
    network.isolate("n1")
    for name in ("n2", "n3"):
        network.nodes[name].report_unreachable("n1", network.now)
    network.advance(0.05)
    successor = network.nodes["n2"]
    assert successor.commit_index == successor.log.last_index
    assert successor.leave("n1", network.now) is None
    network.advance(CLOCK_RATIO * LEASE_S)
    assert successor.leave("n1", network.now) is not None


def test_new_leader_defers_transfer_until_the_old_lease_expires() -> None:
    """The transfer target does not wait for leases itself."""
    network = Network(3)
    network.bootstrap()
    network.advance(0.25)
    network.isolate("n1")
    for name in ("n2", "n3"):
        network.nodes[name].report_unreachable("n1", network.now)
    network.advance(0.05)
    network.nodes["n2"].transfer_leadership("n3", network.now)
    network.advance(0.2)
    assert network.nodes["n2"].role is Role.LEADER
    network.advance(CLOCK_RATIO * LEASE_S)
    assert network.leader() is network.nodes["n3"]


def test_false_suspicion_changes_neither_term_nor_leader() -> None:
    """The others reject the pre-vote, and the leader sends a heartbeat immediately."""
    network = Network(3)
    leader = network.bootstrap()
    network.advance(0.25)
    term = leader.current_term
    network.nodes["n2"].report_unreachable("n1", network.now)
    network.settle()
    assert network.leader() == leader
    assert leader.current_term == term
    assert network.nodes["n2"].leader == "n1"


def test_rejected_pre_vote_is_reconsidered_when_the_leader_is_lost() -> None:
    """All notice that a leader has died, but not in the same millisecond."""
    node = follower()
    append(node, term=1, prev=(1, 1), terms=[])
    request = PreVote(sender="n3", recipient="n1", term=1, next_term=2, last_log_index=1, last_log_term=1)
    node.receive(request, NOW)
    (refusal,) = node.take_effects().messages
    node.report_unreachable("n2", NOW + 0.005)
    (consent,) = node.take_effects().messages
    assert isinstance(refusal, PreVoteResponse)
    assert isinstance(consent, PreVoteResponse)
    assert not refusal.granted
    assert consent.granted


def test_last_message_over_a_lost_connection_delays_the_election_only_briefly() -> None:
    """A partition cuts links one by one. The last message must not delay the election by a full timeout."""
    network = Network(3)
    leader = network.bootstrap()
    network.advance(0.25)
    network.cut = {("n2", "n1"), ("n3", "n1")}
    for name in ("n2", "n3"):
        network.nodes[name].report_unreachable("n1", network.now)
    leader.propose(b"the last", network.now)
    network.settle()
    assert network.nodes["n2"].leader == "n1"
    network.isolate("n1")
    network.advance(0.1)
    assert network.nodes["n2"].role is Role.LEADER


def test_response_from_the_leader_clears_suspicion() -> None:
    """Without the response, the leader's next message might be its last, and would delay the election only briefly."""
    node = follower()
    append(node, term=1, prev=(1, 1), terms=[])
    node.report_unreachable("n2", NOW)
    node.receive(PreVoteResponse(sender="n2", recipient="n1", term=1, next_term=2, granted=False), NOW)
    node.take_effects()
    append(node, term=1, prev=(1, 1), terms=[])
    assert node.deadline == NOW + TIMING.heartbeat_timeout_s
    assert not ask_vote(node, sender="n3", term=2, last=(1, 1))


def test_steady_heartbeats_clear_suspicion_after_a_round_trip() -> None:
    node = follower()
    append(node, term=1, prev=(1, 1), terms=[])
    node.report_unreachable("n2", NOW)
    late_s = NOW + TIMING.round_trip_s
    append(node, term=1, prev=(1, 1), terms=[], now=late_s - 0.01)
    assert node.deadline < late_s + 0.01
    append(node, term=1, prev=(1, 1), terms=[], now=late_s)
    assert node.deadline == late_s + TIMING.heartbeat_timeout_s


def test_rejected_vote_is_granted_when_the_leader_is_lost() -> None:
    node = follower()
    append(node, term=1, prev=(1, 1), terms=[])
    assert not ask_vote(node, sender="n3", term=2, last=(1, 1))
    node.report_unreachable("n2", NOW + 0.005)
    (vote,) = node.take_effects().messages
    assert isinstance(vote, RequestVoteResponse)
    assert vote.recipient == "n3"
    assert vote.term == 2
    assert vote.granted


def test_only_one_reconsidered_vote_is_granted_and_no_later_term_adopted() -> None:
    """A response in the later term would depose the new leader."""
    node = follower()
    append(node, term=1, prev=(1, 1), terms=[])
    for term, name in ((2, "n3"), (3, "n4")):
        assert not ask_vote(node, sender=name, term=term, last=(1, 1))
    node.report_unreachable("n2", NOW)
    votes = [vote for vote in node.take_effects().messages if isinstance(vote, RequestVoteResponse)]
    assert [(vote.recipient, vote.granted) for vote in votes] == [("n3", True), ("n4", False)]
    assert node.current_term == 2


def test_vote_for_an_unreachable_candidate_is_not_reconsidered() -> None:
    node = follower()
    append(node, term=1, prev=(1, 1), terms=[])
    assert not ask_vote(node, sender="n3", term=2, last=(1, 1))
    node.report_unreachable("n3", NOW)
    node.report_unreachable("n2", NOW)
    assert node.take_effects().messages == ()


def test_node_with_a_newer_log_campaigns_despite_granting_a_pre_vote() -> None:
    """The other could not win, and each waited for up to two timeouts."""
    node = follower()
    append(node, term=1, prev=(1, 1), terms=[])
    node.report_unreachable("n2", NOW)
    node.receive(PreVote(sender="n3", recipient="n1", term=1, next_term=2, last_log_index=1, last_log_term=1), NOW)
    node.take_effects()
    append(node, term=1, prev=(1, 1), terms=[1], now=NOW + 0.005)
    assert not ask_vote(node, sender="n3", term=2, last=(1, 1), now=NOW + 0.006)
    now = NOW
    while node.role is Role.FOLLOWER:
        now = node.deadline
        node.tick(now)
    assert now < NOW + 0.05
    consent = PreVoteResponse(sender="n3", recipient="n1", term=2, next_term=3, granted=True)
    node.receive(consent, now)
    assert node.role == Role.CANDIDATE
    assert node.current_term == 3


def test_only_the_best_ranked_waiting_pre_vote_is_granted() -> None:
    """Regression: a voter that noticed the failure late granted two pre-votes, which split the vote."""
    node = follower(1)
    append(node, term=1, prev=(2, 1), terms=[])
    for name, last_index in (("n3", 2), ("n4", 3)):
        request = PreVote(sender=name, recipient="n1", term=1, next_term=2, last_log_index=last_index, last_log_term=1)
        node.receive(request, NOW)
    node.take_effects()
    node.report_unreachable("n2", NOW)
    granted = {m.recipient: m.granted for m in node.take_effects().messages if isinstance(m, PreVoteResponse)}
    assert granted == {"n4": True, "n3": False}


def test_vote_reports_leases_granted_to_others() -> None:
    node = follower()
    append(node, term=1, prev=(1, 1), terms=[])
    node.report_unreachable("n2", NOW + 0.1)
    node.take_effects()
    request = RequestVote(
        sender="n3", recipient="n1", term=2, last_log_index=1, last_log_term=1, lease_s=LEASE_S, sent_at_s=NOW
    )
    node.receive(request, NOW + 0.1)
    (vote,) = node.take_effects().messages
    assert isinstance(vote, RequestVoteResponse)
    (promise,) = vote.promises
    assert promise.leader == "n2"
    assert promise.term == 1
    assert abs(promise.for_s - (CLOCK_RATIO * LEASE_S - 0.1)) < 1e-9


@pytest.mark.parametrize("saving", [True, False])
def test_heartbeat_response_grants_the_requested_lease(saving: bool) -> None:
    """The leader relies on the lease even if the response was sent during an fsync."""
    node = follower()
    append(node, term=1, prev=(1, 1), terms=[1])
    heartbeat = Heartbeat(sender="n2", recipient="n1", term=1, lease_s=LEASE_S, sent_at_s=NOW)
    if saving:
        (answer,) = node.keepalives([heartbeat], NOW + 0.3)
    else:
        node.receive(heartbeat, NOW + 0.3)
        (answer,) = node.take_effects().messages
    assert isinstance(answer, HeartbeatResponse)
    node.report_unreachable("n2", NOW + 0.4)
    node.take_effects()
    request = RequestVote(
        sender="n3", recipient="n1", term=2, last_log_index=2, last_log_term=1, lease_s=LEASE_S, sent_at_s=NOW
    )
    node.receive(request, NOW + 0.4)
    (vote,) = node.take_effects().messages
    assert isinstance(vote, RequestVoteResponse)
    (promise,) = vote.promises
    assert abs(promise.for_s - (CLOCK_RATIO * LEASE_S - 0.1)) < 1e-9


def test_stale_heartbeat_gets_the_current_term_in_response() -> None:
    leader = elected()
    leader.take_effects()
    later = HeartbeatResponse(sender="n2", recipient="n1", term=3, sent_at_s=NOW)
    voter = follower(term=3)
    voter.receive(Heartbeat(sender="n2", recipient="n1", term=2, lease_s=LEASE_S, sent_at_s=NOW), NOW)
    (answer,) = voter.take_effects().messages
    assert answer == replace(later, sender="n1", recipient="n2")
    leader.receive(later, NOW)
    assert leader.role is Role.FOLLOWER


def test_only_the_current_leader_gets_a_response_during_fsync() -> None:
    node = follower()
    append(node, term=1, prev=(1, 1), terms=[1])
    own = Heartbeat(sender="n2", recipient="n1", term=1, lease_s=LEASE_S, sent_at_s=NOW)
    others = [replace(own, term=2), replace(own, sender="n3"), replace(own, recipient="n3")]
    assert node.keepalives(others, NOW) == ()
    assert len(node.keepalives([own], NOW)) == 1


def test_restarted_node_assumes_a_lease_to_an_unknown_leader() -> None:
    """It may have granted a lease just before it crashed."""
    node = follower(now=NOW + 10)
    request = RequestVote(
        sender="n3", recipient="n1", term=2, last_log_index=1, last_log_term=1, lease_s=LEASE_S, sent_at_s=NOW
    )
    node.receive(request, NOW + 2 * TIMING.heartbeat_interval_s)
    (vote,) = node.take_effects().messages
    assert isinstance(vote, RequestVoteResponse)
    assert [promise.leader for promise in vote.promises] == [None]


def test_stepping_down_releases_the_lease() -> None:
    """Both `SteppedDown` and a message from a later term release it."""
    promise = RemainingLease("n3", 1, 0.4)
    messages = (
        SteppedDown(sender="n3", recipient="n1", term=1),
        RequestVoteResponse(sender="n3", recipient="n1", term=2, granted=False, sent_at_s=NOW),
    )
    for message in messages:
        node = candidate()
        vote = RequestVoteResponse(
            sender="n2", recipient="n1", term=2, granted=True, promises=(promise,), sent_at_s=NOW
        )
        node.receive(vote, NOW)
        assert node.role == Role.LEADER
        assert node.lease_until_s == float("-inf")
        node.receive(message, NOW)
        assert node.lease_until_s == NOW + LEASE_S


def test_leader_cut_off_from_the_majority_steps_down_early() -> None:
    """It first sends one more heartbeat, in case the followers are reachable."""
    network = Network(3)
    leader = network.bootstrap()
    network.advance(0.25)
    network.isolate("n1")
    for name in ("n2", "n3"):
        leader.report_unreachable(name, network.now)
    lease_s = leader.lease_until_s
    while leader.role is Role.LEADER:
        network.advance(0.01)
    assert network.now < lease_s


def test_leader_stays_if_an_unreachable_follower_responds() -> None:
    network = Network(3)
    leader = network.bootstrap()
    network.advance(0.25)
    for name in ("n2", "n3"):
        leader.report_unreachable(name, network.now)
    network.settle()
    network.advance(1)
    assert network.leader() is leader


def test_leader_elected_by_slow_votes_gets_time_to_renew_its_lease() -> None:
    """Regression: the lease had expired by the time the votes arrived, so the leader stepped down at once."""
    node = candidate()
    late_s = NOW + 2 * LEASE_S
    node.receive(RequestVoteResponse(sender="n2", recipient="n1", term=2, granted=True, sent_at_s=NOW), late_s)
    node.tick(late_s)
    assert node.role is Role.LEADER
    assert node.lease_until_s <= late_s
    node.tick(late_s + LEASE_S)
    assert node.role.value == "Follower"


def test_stale_transfer_does_not_erase_the_current_lease() -> None:
    node = follower(term=2)
    append(node, term=2, prev=(1, 1), terms=[])
    late = RequestVote(
        sender="n3",
        recipient="n1",
        term=2,
        last_log_index=1,
        last_log_term=1,
        leadership_transfer=True,
        lease_s=LEASE_S,
        sent_at_s=NOW,
    )
    node.receive(late, NOW)
    node.take_effects()
    response = next_vote(node, term=3, now=NOW + 0.1)
    assert ("n2", 2) in {(promise.leader, promise.term) for promise in response.promises}


def next_vote(node: Raft, *, term: int, now: float) -> RequestVoteResponse:
    """Return the node's response to a vote request in `term`."""
    request = RequestVote(
        sender="n4",
        recipient="n1",
        term=term,
        last_log_index=9,
        last_log_term=2,
        leadership_transfer=False,
        lease_s=LEASE_S,
        sent_at_s=now,
    )
    node.report_unreachable("n3", now)
    node.take_effects()
    node.receive(request, now)
    (vote,) = node.take_effects().messages
    assert isinstance(vote, RequestVoteResponse)
    assert vote.granted
    return vote


def test_vote_is_rejected_while_the_leader_is_not_suspected() -> None:
    node = follower()
    append(node, term=1, prev=(1, 1), terms=[])
    assert not ask_vote(node, sender="n3", term=2, last=(1, 1), now=NOW + 0.1)
    node.report_unreachable("n3", NOW + 0.1)
    assert not ask_vote(node, sender="n3", term=2, last=(1, 1), now=NOW + 0.1), "n3 is not the leader"
    node.report_unreachable("n2", NOW + 0.1)
    node.take_effects()
    assert ask_vote(node, sender="n3", term=2, last=(1, 1), now=NOW + 0.1)
