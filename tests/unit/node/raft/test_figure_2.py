"""The rules of Figure 2 of the Raft paper, in order. Those behind well-known bugs are in `test_paper`."""

from __future__ import annotations

import pytest

from node.raft import (
    AppendEntries,
    Entry,
    EntryKind,
    PreVoteResponse,
    RequestVote,
    Role,
)
from tests.unit.node.raft.harness import TIMING, Network
from tests.unit.node.raft.servers import NOW, answer, append, appends, ask_vote, candidate, elected, follower, vote


def commands(entries: list[Entry]) -> list[bytes]:
    return [entry.data for entry in entries if entry.kind is EntryKind.COMMAND]


# AppendEntries, receiver


def test_entries_that_replace_unsaved_ones_are_persisted_from_the_first_conflict() -> None:
    node = follower(term=2)
    append(node, term=2, prev=(1, 1), terms=[2])
    for sender, term, index in (("n2", 2, 3), ("n3", 3, 2)):  # Both arrive before the next fsync.
        request = AppendEntries(
            sender=sender,
            recipient=node.id,
            term=term,
            prev_log_index=index - 1,
            prev_log_term=node.log.term_at(index - 1),
            entries=(Entry(index, term, EntryKind.NOOP, b""),),
            leader_commit=0,
            lease_s=0.5,
            sent_at_s=NOW,
        )
        node.receive(request, NOW)
    assert [(entry.index, entry.term) for entry in node.take_effects().entries] == [(2, 3)]


def test_follower_rejects_stale_term() -> None:
    """Step 1."""
    node = follower(term=5)
    refusal = append(node, term=4, prev=(1, 1), terms=[4])
    assert not refusal.success
    assert refusal.term == 5
    assert node.log.last_index == 1


def test_missing_entries_are_appended() -> None:
    """Step 4; those that are there already are not appended again."""
    node = follower(1)
    assert append(node, term=1, prev=(1, 1), terms=[1, 1, 1]).match_index == 4
    assert [entry.data for entry in node.log.between(2, 4)] == [b"", b"new", b"new"]


def test_entry_is_durable_before_it_is_acknowledged() -> None:
    """Persistent state: log[] is updated on stable storage before responding."""
    node = follower()
    request = AppendEntries(
        sender="n2",
        recipient="n1",
        term=1,
        prev_log_index=1,
        prev_log_term=1,
        entries=(entry := Entry(2, 1, EntryKind.COMMAND, b"c"),),
        leader_commit=0,
        lease_s=0.5,
        sent_at_s=NOW,
    )
    node.receive(request, NOW)
    effects = node.take_effects()
    assert effects.entries == (entry,)
    assert effects.must_save


# All servers


def test_committed_entries_are_applied_once_in_order() -> None:
    """commitIndex > lastApplied: increment lastApplied, apply log[lastApplied]."""
    network = Network(3)
    leader = network.bootstrap()
    for count in range(5):
        leader.propose(b"c%d" % count, network.now)
        network.settle()
    network.advance(0.3)
    for name in network.names:
        assert [entry.index for entry in network.applied[name]] == list(range(1, leader.commit_index + 1))
        assert commands(network.applied[name]) == [b"c0", b"c1", b"c2", b"c3", b"c4"]


# Followers


def test_follower_campaigns_after_the_timeout() -> None:
    """The campaign starts with a pre-vote (thesis 9.6)."""
    node = follower()
    append(node, term=1, prev=(1, 1), terms=[], now=NOW)
    roles = []
    for timeouts in (0.99, 2):
        node.tick(NOW + timeouts * TIMING.heartbeat_timeout_s)
        roles.append(node.role)
    assert roles == [Role.FOLLOWER, Role.PRE_CANDIDATE]


@pytest.mark.parametrize("contact", ["entries", "a vote"])
def test_leader_contact_and_granted_vote_reset_the_election_timer(contact: str) -> None:
    """Without receiving AppendEntries from current leader or granting vote to candidate."""
    node = follower()
    due_s = node.deadline
    if contact == "entries":
        append(node, term=1, prev=(1, 1), terms=[], now=NOW)
    else:
        assert ask_vote(node, term=2, last=(1, 1), now=NOW)
    assert due_s < NOW < NOW + TIMING.heartbeat_timeout_s <= node.deadline


def test_rejected_vote_does_not_reset_the_election_timer() -> None:
    """A candidate that cannot win must not block the others."""
    node = follower(1, 1)
    due_s = node.deadline
    assert not ask_vote(node, term=9, last=(1, 1), now=NOW)
    assert node.deadline == due_s


# Candidates


def test_candidate_increments_term_and_requests_votes() -> None:
    """On conversion to candidate."""
    node = candidate()
    effects = node.take_effects()
    assert effects.hard_state is not None
    assert effects.hard_state.current_term == 2
    assert effects.hard_state.voted_for == "n1"
    requests = [message for message in effects.messages if isinstance(message, RequestVote)]
    assert [(message.recipient, message.term) for message in requests] == [("n2", 2), ("n3", 2)]
    assert all((message.last_log_index, message.last_log_term) == (1, 1) for message in requests)


def test_candidate_with_a_majority_becomes_leader() -> None:
    """With three voters it needs one besides itself; a rejection does not count."""
    node = candidate()
    roles = []
    for voter, granted in (("n3", False), ("n2", True)):
        vote(node, sender=voter, granted=granted)
        roles.append(node.role)
    assert roles == [Role.CANDIDATE, Role.LEADER]


def test_candidate_follows_a_leader_of_its_term() -> None:
    """AppendEntries received from new leader: convert to follower."""
    node = candidate()
    node.take_effects()
    assert append(node, term=2, prev=(1, 1), terms=[2]).success
    assert node.role == Role.FOLLOWER
    assert node.leader == "n2"


def test_failed_election_is_retried() -> None:
    """Reset election timer; election timeout elapses: start new election."""
    node = candidate()
    node.tick(NOW + 0.99 * TIMING.election_timeout_s)
    assert node.role is Role.CANDIDATE
    later = NOW + 2 * TIMING.election_timeout_s
    node.tick(later)
    node.receive(PreVoteResponse(sender="n3", recipient="n1", term=2, next_term=3, granted=True), later)
    assert node.role == Role.CANDIDATE
    assert node.current_term == 3


# Leaders


def test_new_leader_sends_heartbeats_immediately_and_periodically() -> None:
    """Upon election, and during idle periods, to prevent election timeouts."""
    node = elected()
    assert appends(node).keys() == {"n2", "n3"}
    node.tick(node.deadline)
    assert appends(node).keys() == {"n2", "n3"}


def test_new_leader_probes_from_the_end_of_its_log() -> None:
    """Volatile state on leaders: nextIndex is initialized to leader last log index + 1, matchIndex to 0."""
    node = elected(1, 1)
    first = appends(node)["n2"]
    assert first.prev_log_index == 3
    assert first.prev_log_term == 1
    assert node.match_indexes == {"n2": 0, "n3": 0}


def test_command_is_appended_at_once_and_committed_by_a_majority() -> None:
    """Append entry to local log, respond after entry applied to state machine."""
    network = Network(3)
    leader = network.bootstrap()
    network.isolate("n1")
    position = leader.propose(b"c", network.now)
    network.settle()
    assert leader.log.last_index == position.index > leader.commit_index
    network.heal()
    network.advance(0.2)
    assert leader.commit_index == position.index
    assert network.applied["n1"][-1].data == b"c"


def test_leader_sends_missing_entries() -> None:
    """last log index >= nextIndex: AppendEntries with log entries starting at nextIndex; on success both indices
    move."""
    node = elected()
    probe = appends(node)["n2"]
    answer(node, probe)
    assert node.match_indexes["n2"] == probe.last_index
    node.propose(b"c", NOW)
    message = appends(node)["n2"]
    assert message.prev_log_index == probe.last_index
    assert [entry.data for entry in message.entries] == [b"c"]
    answer(node, message)
    assert node.match_indexes["n2"] == node.log.last_index


def test_rejection_lowers_next_index() -> None:
    """If AppendEntries fails because of log inconsistency: decrement nextIndex and retry."""
    node = elected(1, 1, 1)
    probe = appends(node)["n2"]
    answer(node, probe, success=False, conflict_index=2)
    again = appends(node)["n2"]
    assert again.prev_log_index == 1 < probe.prev_log_index


def test_leader_never_truncates_its_log() -> None:
    """Leader Append-Only (Figure 3)."""
    node = elected(1, 1)
    before = node.log.between(1, node.log.last_index)
    probe = appends(node)["n2"]
    answer(node, probe, success=False, conflict_index=1)
    node.propose(b"c", NOW)
    assert node.log.between(1, len(before)) == before
