"""The requirements of Ongaro's thesis (2014) that `test_paper` does not cover. A § cites the Raft paper."""

from __future__ import annotations

import pytest

from node.raft import (
    AppendEntries,
    AppendEntriesResponse,
    Configuration,
    Entry,
    EntryKind,
    Member,
    NotLeaderError,
    PreVote,
    PreVoteResponse,
    Raft,
    ReadReady,
    RequestVoteResponse,
    Role,
    Suffrage,
    TimeoutNow,
)
from node.raft.messages import AnyMessage
from tests.unit.node.raft.harness import TIMING, Network
from tests.unit.node.raft.servers import (
    MEMBERS,
    NOW,
    answer,
    append,
    appends,
    ask_vote,
    candidate,
    elected,
    follower,
    vote,
)

A_MOMENT = 1e-3
WITHIN_TIMEOUT = NOW + 0.9 * TIMING.heartbeat_timeout_s
AFTER_TIMEOUT = NOW + 1.1 * TIMING.heartbeat_timeout_s


# Leader election (thesis 3.4, §5.2)


def test_a_vote_of_an_earlier_term_does_not_count() -> None:
    """The voter of term 2 may have voted for another candidate in term 3."""
    node = candidate()
    later = NOW + 2 * TIMING.election_timeout_s
    node.tick(later)
    node.receive(granted_pre_vote(term=3), later)
    roles = [(node.role, node.current_term)]
    for term in (2, 3):
        node.receive(RequestVoteResponse(sender="n2", recipient="n1", term=term, granted=True, sent_at_s=NOW), later)
        roles.append((node.role, node.current_term))
    assert roles == [(Role.CANDIDATE, 3), (Role.CANDIDATE, 3), (Role.LEADER, 3)]


def test_vote_is_ignored_once_another_leader_is_known() -> None:
    node = candidate()
    node.take_effects()
    append(node, term=2, prev=(1, 1), terms=[2])
    for voter in ("n2", "n3"):
        vote(node, sender=voter)
    assert node.role == Role.FOLLOWER
    assert node.leader == "n2"


# Log replication (thesis 3.5, §5.3)


def test_response_from_an_earlier_term_does_not_advance_match_index() -> None:
    """The entries that it acknowledges may have been replaced since."""
    network = Network(5)
    leader = network.bootstrap()
    network.advance(0.3)
    network.isolate("n1", "n2")
    for data in (b"x", b"y", b"z"):
        leader.propose(data, network.now)
    network.collect(["n1"])
    deliver_from(network, "n1", to="n2")
    network.collect(["n2"])
    late = [message for message in network.in_flight if isinstance(message, AppendEntriesResponse)]
    network.in_flight.clear()
    assert late[-1].success
    assert late[-1].match_index == leader.log.last_index

    network.advance(4)
    network.heal()
    network.isolate("n2")
    network.advance(2)
    assert network.leader() is not leader
    network.leader().transfer_leadership("n1", network.now)
    network.settle()
    assert network.leader() is leader

    for message in late:
        network.deliver(message)
    assert leader.match_indexes["n2"] == 0, "n2 has x, y and z still, which nobody else has"


def test_entries_sent_before_fsync_carry_the_old_commit_index() -> None:
    """Thesis 10.2.1."""
    leader = elected()
    answer(leader, appends(leader)["n2"])
    observed = []
    for _ in range(2):
        leader.propose(b"", NOW)
        effects = leader.take_effects()
        (sent,) = effects.messages_before_fsync
        assert isinstance(sent, AppendEntries)
        assert sent.recipient == "n2"
        assert sent.entries == effects.entries
        assert sent not in effects.messages_after_fsync
        observed.append(sent.leader_commit)
    assert observed == [0, 2]
    assert leader.commit_index == 2


def test_withheld_commit_index_is_sent_within_the_commit_timeout() -> None:
    leader = elected()
    for request in appends(leader).values():
        answer(leader, request)
    leader.propose(b"", NOW)
    assert {sent.leader_commit for sent in appends(leader).values()} == {0}
    leader.tick(NOW + TIMING.commit_timeout_s)
    assert {name: sent.leader_commit for name, sent in appends(leader).items()} == {"n2": 2, "n3": 2}


def test_new_leader_persists_before_its_first_append() -> None:
    effects = elected().take_effects()
    assert effects.entries
    assert effects.messages_after_fsync
    assert effects.messages_before_fsync == ()


def test_response_from_an_earlier_term_does_not_extend_the_lease() -> None:
    """Its `sent_at_s` may come from before a reboot that reset the clock."""
    sent = appends(elected())["n2"]
    restarted_s = NOW / 2
    node = follower(2, term=2, now=restarted_s)
    node.campaign(restarted_s)
    node.receive(granted_pre_vote(term=3), restarted_s)
    node.receive(
        RequestVoteResponse(sender="n2", recipient="n1", term=3, granted=True, sent_at_s=restarted_s), restarted_s
    )
    assert node.role is Role.LEADER
    late = AppendEntriesResponse(
        sender="n2",
        recipient="n1",
        term=sent.term,
        success=True,
        prev_log_index=sent.prev_log_index,
        match_index=sent.last_index,
        conflict_index=0,
        sent_at_s=sent.sent_at_s,
    )
    node.receive(late, restarted_s)
    assert node.lease_until_s == restarted_s + TIMING.leader_lease_timeout_s


# Leadership transfer (thesis 3.10)


def test_transfer_waits_until_all_entries_are_committed() -> None:
    """Only this leader can respond to the clients of those entries."""
    network = Network(5)
    leader = network.bootstrap()
    network.advance(1.0)
    network.isolate("n3", "n4", "n5")
    leader.propose(b"x", network.now)
    leader.transfer_leadership("n2", network.now)
    network.settle()
    assert leader.match_indexes["n2"] == leader.log.last_index > leader.commit_index
    assert leader.role is Role.LEADER
    network.heal()
    network.advance(0.2)
    assert network.leader().id == "n2"


def test_transfer_target_needs_the_whole_log() -> None:
    """Step 2: having all committed entries is not enough."""
    node = elected()
    answer(node, appends(node)["n2"])
    node.propose(b"c", NOW)
    assert node.match_indexes["n2"] == node.commit_index < node.log.last_index
    node.transfer_leadership("n2", NOW)
    (lacking,) = [m for m in node.take_effects().messages if m.recipient == "n2"]
    assert isinstance(lacking, AppendEntries)
    assert node.transfer_target == "n2"
    answer(node, lacking)
    assert TimeoutNow(sender="n1", recipient="n2", term=2) in node.take_effects().messages
    assert node.role is Role.FOLLOWER


def test_default_transfer_target_is_the_most_up_to_date_voter() -> None:
    """Step 2 again: the fewer entries it lacks, the sooner it can win."""
    for furthest in ("n2", "n3"):
        node = elected()
        answer(node, appends(node)[furthest])
        assert node.transfer_leadership(None, NOW) == furthest


# Cluster membership changes (thesis 4.1)


@pytest.mark.parametrize("agreed", [1, 2, 3, 4])
def test_truncation_restores_the_previous_configuration(agreed: int) -> None:
    """A server uses the latest configuration in its log, committed or not, and must be prepared to fall back."""
    node = follower()
    staged = Configuration.first(MEMBERS).with_server(Member("n4", "h:4", Suffrage.STAGING))
    promoted = staged.with_server(Member("n4", "h:4"))
    configurations = [Configuration.first(MEMBERS), staged, promoted, promoted.without_server("n3")]
    changes = [Entry(index, 2, EntryKind.CONFIGURATION, c.encode()) for index, c in enumerate(configurations, 1)][1:]
    node.receive(
        AppendEntries(
            sender="n2",
            recipient="n1",
            term=2,
            prev_log_index=1,
            prev_log_term=1,
            entries=tuple(changes),
            leader_commit=0,
            lease_s=0.5,
            sent_at_s=NOW,
        ),
        NOW,
    )
    node.take_effects()
    assert node.configuration == configurations[3]
    assert node.configuration_index == 4
    assert node.commit_index == 0
    assert append(node, term=4, prev=(agreed, node.log.term_at(agreed)), terms=[4]).success
    assert node.configuration == configurations[agreed - 1]
    assert node.configuration_index == agreed


# Catching up new servers (thesis 4.2.1)


def test_lagging_learner_is_not_promoted() -> None:
    """Its log must first be within one message of the leader's."""
    node = elected(*[1] * 100)
    answer(node, appends(node)["n2"])
    node.join("n9", "h:9", NOW)
    sent = appends(node)
    answer(node, sent["n2"])
    answer(node, sent["n9"], success=False, conflict_index=1)
    answer(node, appends(node)["n9"])
    rest = [m for m in node.take_effects().messages if isinstance(m, AppendEntries) and m.recipient == "n9"]
    assert 0 < node.match_indexes["n9"] < node.log.last_index
    assert node.configuration.learners == ("n9",)
    answer(node, rest[-1])
    node.take_effects()
    assert node.configuration.voters == ("n1", "n2", "n3", "n9")


def test_abandoned_learner_is_removed() -> None:
    """The leader aborts the change, and sends it nothing more."""
    network = Network(3)
    leader = leader_with_dead_learner(network)
    network.settle()
    leader.abandon_join("n9", network.now)
    network.settle()
    assert leader.configuration.names == ("n1", "n2", "n3")
    assert leader.commit_index == leader.configuration_index
    assert "n9" not in leader.match_indexes


def test_learner_is_not_removed_before_its_addition_commits() -> None:
    """One change at a time (4.1) holds for this one too."""
    leader = leader_with_dead_learner(Network(3))
    leader.abandon_join("n9", 10.0)
    assert leader.configuration.learners == ("n9",)


def test_abandon_join_keeps_a_promoted_voter() -> None:
    network = Network(3)
    leader = network.bootstrap()
    leader.abandon_join("n3", network.now)
    assert leader.configuration.voters == ("n1", "n2", "n3")


# Removing the current leader (thesis 4.2.2)


def test_a_leader_that_leaves_does_not_count_itself_for_its_lease() -> None:
    """The lease needs a majority of the new configuration: both n2 and n3."""
    node = elected()
    sent = appends(node)
    for name in ("n2", "n3"):
        answer(node, sent[name])
    node.leave("n1", NOW)
    node.tick(NOW + 0.3)
    sent = appends(node)
    answer(node, sent["n2"])
    assert node.lease_until_s == NOW + TIMING.leader_lease_timeout_s
    answer(node, sent["n3"])
    assert node.lease_until_s == NOW + 0.3 + TIMING.leader_lease_timeout_s


# Disruptive servers (thesis 4.2.3)


def test_a_vote_given_counts_as_contact() -> None:
    """The winner's lease counts from its vote request, and its first heartbeat may still be in flight."""
    node = follower()
    assert ask_vote(node, sender="n2", term=2, last=(1, 1), now=NOW)
    assert not ask_vote(node, sender="n3", term=3, last=(1, 1), now=WITHIN_TIMEOUT)
    assert node.current_term == 2
    assert node.voted_for == "n2"
    assert ask_vote(node, sender="n3", term=3, last=(1, 1), now=AFTER_TIMEOUT)


def test_leader_with_a_lease_rejects_candidates() -> None:
    node = elected()
    node.take_effects()
    assert not ask_vote(node, sender="n3", term=9, last=(9, 8), now=NOW)
    assert node.role == Role.LEADER
    assert node.current_term == 2


def test_leader_follows_a_candidate_once_its_lease_has_ended() -> None:
    node = elected()
    node.take_effects()
    ask_vote(node, sender="n3", term=9, last=(9, 8), now=node.lease_until_s)
    assert node.role == Role.FOLLOWER
    assert node.current_term == 9


# Routing requests to the leader (thesis 6.2)


def test_follower_redirects_to_the_leader() -> None:
    network = Network(3)
    network.bootstrap()
    for name in ("n2", "n3"):
        assert redirect_target(network.nodes[name], network.now) == "n1"


@pytest.mark.parametrize("why", ["its time-out", "the leader's word"])
def test_candidate_reports_no_leader(why: str) -> None:
    """Otherwise two servers might redirect a client to each other forever."""
    node = follower()
    append(node, term=1, prev=(1, 1), terms=[])
    assert redirect_target(node, NOW) == "n2"
    if why == "its time-out":
        node.tick(node.deadline)
        assert node.role is Role.PRE_CANDIDATE
    else:
        node.receive(TimeoutNow(sender="n2", recipient="n1", term=1), NOW)
        assert node.role is Role.CANDIDATE
    assert redirect_target(node, NOW) is None


def test_new_term_clears_the_known_leader() -> None:
    node = follower()
    append(node, term=1, prev=(1, 1), terms=[])
    node.receive(message_with_term(9), NOW)
    assert node.role == Role.FOLLOWER
    assert redirect_target(node, NOW) is None


def test_a_deposed_leader_does_not_name_itself() -> None:
    node = elected()
    node.receive(message_with_term(9), NOW)
    assert redirect_target(node, NOW) is None


def test_a_leader_whose_lease_is_over_does_not_name_itself() -> None:
    """It steps down if an election timeout goes by without a round of heartbeats to a majority."""
    node = elected()
    assert redirect_target(node, node.lease_until_s) is None


# Read-only queries (thesis 6.4)


def test_read_index_is_the_commit_index_at_request_time() -> None:
    """Step 2: the leader saves its commit index, which may be ahead of what is applied and grow before the answer."""
    node = elected()
    answer(node, appends(node)["n2"])
    node.propose(b"before", NOW)
    answer(node, appends(node)["n2"])
    committed = node.commit_index
    assert node.last_applied < committed
    node.propose(b"meanwhile", NOW + A_MOMENT)
    ticket = node.read(NOW + A_MOMENT)
    answer(node, appends(node)["n2"])
    assert node.commit_index > committed
    assert node.take_effects().reads == (ReadReady(ticket, committed),)


def test_earlier_heartbeat_does_not_confirm_a_read() -> None:
    """Step 3 requires a *new* round, because another leader may have been elected since the last."""
    node = elected()
    before = appends(node)["n2"]
    ticket = node.read(NOW + A_MOMENT)
    answer(node, before)
    effects = node.take_effects()
    assert not effects.reads
    (heartbeat,) = [m for m in effects.messages if isinstance(m, AppendEntries) and m.recipient == "n2"]
    answer(node, heartbeat)
    assert [ready.ticket for ready in node.take_effects().reads] == [ticket]


def test_a_read_is_confirmed_by_a_majority() -> None:
    """Step 3: with five voters the leader needs two responses."""
    network = Network(5)
    leader = network.bootstrap()
    network.now += A_MOMENT
    ticket = leader.read(network.now)
    network.collect(["n1"])
    observed = []
    for name in ("n2", "n3"):
        deliver_from(network, "n1", to=name)
        network.collect([name])
        deliver_from(network, name, to="n1")
        observed.append([ready.ticket for ready in leader.take_effects().reads])
    assert observed == [[], [ticket]]


def test_the_only_voter_confirms_its_reads_itself() -> None:
    network = Network(1)
    leader = network.bootstrap()
    network.now += A_MOMENT
    ticket = leader.read(network.now)
    assert leader.take_effects().reads == (ReadReady(ticket, leader.commit_index),)


# Pre-vote (thesis 9.6)


@pytest.mark.parametrize(
    ("last", "granted"),
    [((1, 1), False), ((3, 2), False), ((4, 2), True), ((2, 3), True), ((9, 1), False)],
)
def test_a_pre_vote_goes_only_to_a_log_that_is_up_to_date(last: tuple[int, int], granted: bool) -> None:
    """The candidate's log is sufficiently up-to-date: it could win."""
    assert ask_pre_vote(follower(1, 2, 2), next_term=9, last=last) is granted


@pytest.mark.parametrize(("next_term", "granted"), [(4, False), (5, False), (6, True)])
def test_pre_vote_requires_a_later_term(next_term: int, granted: bool) -> None:
    assert ask_pre_vote(follower(term=5), next_term=next_term, last=(9, 4)) is granted


def test_a_pre_vote_is_refused_while_a_leader_may_live() -> None:
    """A voter has not heard from a valid leader for a baseline election timeout."""
    node = follower()
    append(node, term=1, prev=(1, 1), terms=[])
    assert not ask_pre_vote(node, next_term=2, last=(1, 1), now=WITHIN_TIMEOUT)
    assert ask_pre_vote(node, next_term=2, last=(1, 1), now=AFTER_TIMEOUT)


def test_pre_candidate_changes_neither_term_nor_vote() -> None:
    """A candidate increments its term only after it has learnt that a majority would vote for it."""
    node = follower()
    node.campaign(NOW)
    node.receive(granted_pre_vote(sender="n3", term=2, granted=False), NOW)
    assert node.role == Role.PRE_CANDIDATE
    assert node.current_term == 1
    assert node.voted_for is None
    assert node.take_effects().hard_state is None


def test_a_majority_of_pre_votes_begins_the_election_despite_a_refusal() -> None:
    node = follower()
    node.campaign(NOW)
    node.receive(granted_pre_vote(sender="n3", term=2, granted=False), NOW)
    node.receive(granted_pre_vote(sender="n2", term=2), NOW)
    assert node.role == Role.CANDIDATE
    assert node.current_term == 2
    assert node.voted_for == "n1"


def test_granting_a_pre_vote_affects_neither_vote_nor_timer() -> None:
    node = follower(1)
    due_s = node.deadline
    assert ask_pre_vote(node, sender="n2", next_term=2, last=(2, 1))
    assert node.deadline == due_s
    assert node.voted_for is None
    assert ask_vote(node, sender="n3", term=2, last=(2, 1))


def test_competing_pre_votes_are_granted_in_turns() -> None:
    """Granting both would split the vote, but the first candidate may be unable to win."""
    node = follower()
    requests = [("n2", 0.0), ("n3", 0.0), ("n2", 0.0), ("n3", 1.1), ("n2", 1.1), ("n2", 2.2)]
    answers = [
        ask_pre_vote(node, sender=name, next_term=2, last=(1, 1), now=NOW + turns * TIMING.pre_vote_hold_s)
        for name, turns in requests
    ]
    assert answers == [True, False, True, True, False, True]


@pytest.mark.parametrize(
    ("later_s", "last", "granted"),
    [
        (TIMING.round_trip_s - 0.01, (1, 1), False),
        (TIMING.round_trip_s - 0.01, (2, 1), True),
        (TIMING.round_trip_s, (1, 1), True),
    ],
)
def test_pre_candidate_yields_only_to_a_better_rank_within_a_round_trip(
    later_s: float, last: tuple[int, int], granted: bool
) -> None:
    """On slow links the rival's request arrives while its own is still in flight."""
    node = follower()
    node.campaign(NOW)
    node.take_effects()
    assert ask_pre_vote(node, sender="n3", next_term=2, last=last, now=NOW + later_s) is granted


def test_pre_vote_with_a_stale_log_makes_the_voter_campaign() -> None:
    """This voter may be the only server that can win."""
    node = follower(1)
    append(node, term=1, prev=(2, 1), terms=[], now=NOW)
    assert not ask_pre_vote(node, next_term=2, last=(1, 1), now=WITHIN_TIMEOUT)
    assert node.deadline > WITHIN_TIMEOUT, "a leader may live"
    node.report_unreachable("n2", WITHIN_TIMEOUT)
    node.take_effects()
    assert not ask_pre_vote(node, sender="n3", next_term=2, last=(1, 1), now=WITHIN_TIMEOUT)
    assert node.deadline == WITHIN_TIMEOUT


def test_pre_vote_response_is_not_leader_contact() -> None:
    node = follower()
    node.campaign(NOW)
    node.receive(granted_pre_vote(term=2, granted=False), NOW)
    node.take_effects()
    assert ask_vote(node, sender="n3", term=2, last=(1, 1))


def test_a_pre_vote_does_not_count_as_a_vote() -> None:
    """Its sender may have voted for another candidate since."""
    node = candidate()
    node.receive(granted_pre_vote(sender="n3", term=2), NOW)
    assert node.role is Role.CANDIDATE


def test_a_pre_vote_for_an_earlier_term_does_not_count() -> None:
    """A server that granted it for term 2 may refuse in term 4."""
    node = follower()
    node.campaign(NOW)
    node.receive(message_with_term(3), NOW)
    node.campaign(NOW)
    node.receive(granted_pre_vote(term=2), NOW)
    assert node.role == Role.PRE_CANDIDATE
    assert node.current_term == 3


def test_pre_vote_is_ignored_after_leader_contact() -> None:
    node = follower()
    node.campaign(NOW)
    node.take_effects()
    append(node, term=1, prev=(1, 1), terms=[])
    for name in ("n2", "n3"):
        node.receive(granted_pre_vote(sender=name, term=2), NOW)
    assert node.role == Role.FOLLOWER
    assert node.current_term == 1
    assert node.leader == "n2"


def ask_pre_vote(node: Raft, *, sender: str = "n2", next_term: int, last: tuple[int, int], now: float = NOW) -> bool:
    """Return whether the node grants a pre-vote to a candidate whose last entry is (index, term)."""
    node.receive(
        PreVote(
            sender=sender,
            recipient="n1",
            term=next_term - 1,
            next_term=next_term,
            last_log_index=last[0],
            last_log_term=last[1],
        ),
        now,
    )
    (response,) = node.take_effects().messages
    assert isinstance(response, PreVoteResponse)
    return response.granted


def granted_pre_vote(*, sender: str = "n2", term: int, granted: bool = True) -> PreVoteResponse:
    """Return a granted pre-vote for n1 in this term."""
    return PreVoteResponse(sender=sender, recipient="n1", term=term - 1, next_term=term, granted=granted)


def message_with_term(term: int) -> PreVoteResponse:
    """Return a message whose only effect is to carry this term."""
    return PreVoteResponse(sender="n3", recipient="n1", term=term, next_term=term, granted=False)


def redirect_target(node: Raft, now: float) -> str | None:
    """Return the leader to which the node redirects clients."""
    with pytest.raises(NotLeaderError) as refusal:
        node.propose(b"c", now)
    return refusal.value.leader


def leader_with_dead_learner(network: Network) -> Raft:
    """Return a leader that has just added the unreachable learner n9."""
    leader = network.bootstrap()
    leader.join("n9", "h:9", network.now)
    assert leader.configuration.learners == ("n9",)
    return leader


def deliver_from(network: Network, sender: str, *, to: str) -> None:
    """Deliver the messages in flight on one link."""
    in_flight: list[AnyMessage] = [m for m in network.in_flight if (m.sender, m.recipient) == (sender, to)]
    for message in in_flight:
        network.in_flight.remove(message)
        network.deliver(message)
