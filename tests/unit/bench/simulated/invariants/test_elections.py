"""Two leaders, two votes, candidates that nobody asked: each invariant is fed a history that breaks it, and the nearest
one that does not."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from bench.core.cluster import ViolationError
from bench.simulated.invariants import Invariants, Ledger, elections
from bench.simulated.invariants.ledger import Disk, note_contact, note_leader_signal, note_votes
from node.raft import (
    AppendEntries,
    AppendEntriesResponse,
    HardState,
    Heartbeat,
    Message,
    PreVoteResponse,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from node.raft.transitions import Role, RoleChanged, TermChanged, Transition, Voted
from node.server import Lost
from tests.unit.bench.simulated.invariants.steps import (
    CLOCK,
    NOTHING,
    assert_violated,
    raft,
    server,
    step,
)


def granted(to: str, term: int) -> RequestVoteResponse:
    return RequestVoteResponse(sender="a", recipient=to, term=term, granted=True, sent_at_s=0.0)


ACCEPTED = AppendEntriesResponse(
    sender="a",
    recipient="b",
    term=1,
    success=True,
    prev_log_index=0,
    match_index=0,
    conflict_index=0,
    sent_at_s=0.0,
)
"""What a says to `heard("b", 1)`."""


def test_a_vote_against_a_leader_that_was_just_heard_is_seen() -> None:
    ledger, voter = Ledger(), server("a")
    note_contact(ledger, step(before=voter, now_s=5.0, inbox=[heard("b", 1)], messages=[ACCEPTED]))
    patient = server("a", contact_s=5.0)
    elections.leader_stickiness(ledger, step(before=patient, now_s=6.0, messages=[granted("c", 2)]))
    hasty = step(before=voter, now_s=5.9, messages=[granted("c", 2)])
    match = r"a voted for c 0\.900 s after its last leader contact or vote"
    assert_violated(elections.leader_stickiness, ledger, hasty, match=match)
    at_once = step(before=server("a"), term=2, inbox=[heard("b", 1)], messages=[ACCEPTED, granted("c", 2)])
    match = r"a voted for c 0\.000 s after its last leader contact or vote"
    assert_violated(elections.leader_stickiness, ledger, at_once, match=match)


def test_what_was_on_its_way_when_the_connection_was_lost_keeps_nobody_from_voting_for_another() -> None:
    ledger, voter = Ledger(), server("a")
    inbox = [heard("b", 1), Lost("b"), heard("b", 1)]
    note_contact(ledger, step(before=voter, now_s=5.0, inbox=inbox, messages=[ACCEPTED]))
    elections.leader_stickiness(ledger, step(before=voter, now_s=5.02, messages=[granted("c", 2)]))
    note_contact(ledger, step(before=voter, now_s=5.6, inbox=[heard("b", 1)], messages=[ACCEPTED]))
    hasty = step(before=voter, now_s=5.62, messages=[granted("c", 2)])
    match = r"a voted for c 0\.020 s after its last leader contact or vote"
    assert_violated(elections.leader_stickiness, ledger, hasty, match=match)


def test_who_lost_a_leader_of_which_it_had_heard_heartbeats_alone_may_vote_for_another() -> None:
    """Found by exploring, at seed 62,765: the voter was held to the leader before, whose entries it had heard."""
    ledger, voter = Ledger(), server("a")
    note_contact(ledger, step(before=voter, now_s=5.0, inbox=[heard("b", 1)], messages=[ACCEPTED]))
    note_leader_signal(voter, Heartbeat(sender="c", recipient="a", term=2, lease_s=0.5, sent_at_s=0.0), 5.7)
    note_leader_signal(voter, Lost("c"), 5.8)
    elections.leader_stickiness(ledger, step(before=voter, now_s=5.8, messages=[granted("b", 3)]))


def test_a_leader_that_was_heard_counts_though_its_term_was_over_later_in_the_round() -> None:
    ledger, voter = Ledger(), server("a")
    note_contact(ledger, step(before=voter, term=2, now_s=5.0, inbox=[heard("b", 1)], messages=[ACCEPTED]))
    hasty = step(before=voter, now_s=5.1, messages=[granted("c", 2)])
    match = r"a voted for c 0\.100 s after its last leader contact or vote"
    assert_violated(elections.leader_stickiness, ledger, hasty, match=match)


def test_a_vote_that_follows_what_a_leader_said_in_one_round_is_the_last_contact() -> None:
    """Found by exploring: a voter whose candidate then died was taken to wait for the leader before."""
    ledger, voter = Ledger(), server("a")
    both = step(before=voter, term=2, now_s=5.0, inbox=[heard("b", 1)], messages=[ACCEPTED, granted("c", 2)])
    note_votes(ledger, both)
    note_contact(ledger, both)
    assert (voter.contact, voter.contact_s) == ("c", 5.0)


def test_a_vote_given_in_the_instant_in_which_the_timeout_is_over_is_in_time() -> None:
    """Found by exploring, at seed 20,832: by the rounding of its clock it was too early."""
    patient = step(before=server("a", contact_s=255.9353), now_s=256.9353 - 1e-9, messages=[granted("c", 2)])
    elections.leader_stickiness(Ledger(), patient)


def test_who_repeats_an_answer_has_heard_from_nobody() -> None:
    """Found by exploring, when it was told of broken connections: then a follower says again what it last answered."""
    ledger, voter = Ledger(), server("a")
    note_contact(ledger, step(before=voter, now_s=5.0, messages=[ACCEPTED]))
    elections.leader_stickiness(ledger, step(before=voter, now_s=5.1, messages=[granted("c", 2)]))


def test_a_vote_for_whom_a_leader_told_to_stand_need_not_wait() -> None:
    ledger = Ledger()
    note_votes(ledger, step("b", messages=[TimeoutNow(sender="b", recipient="c", term=1)]))
    at_once = step(before=server("a", contact_s=5.0), now_s=5.1, messages=[granted("c", 2)])
    elections.leader_stickiness(ledger, at_once)
    later = step(before=server("a", contact_s=5.0), now_s=5.1, messages=[granted("c", 3)])
    match = "a voted for c 0.100 s after"
    assert_violated(elections.leader_stickiness, ledger, later, match=match)


def heard(leader: str, term: int, *, prev_log_index: int = 0) -> AppendEntries:
    return AppendEntries(
        sender=leader,
        recipient="a",
        term=term,
        prev_log_index=prev_log_index,
        prev_log_term=0,
        entries=(),
        leader_commit=0,
        lease_s=0.5,
        sent_at_s=0.0,
    )


def stands(candidate: str, term: int, *, leadership_transfer: bool = False) -> RequestVote:
    return RequestVote(
        sender=candidate,
        recipient="a",
        term=term,
        last_log_index=0,
        last_log_term=0,
        leadership_transfer=leadership_transfer,
        lease_s=0.5,
        sent_at_s=0.0,
    )


def in_term(term: int) -> Transition:
    return TermChanged(at_s=1.0, term=term)


def test_a_leader_that_was_heard_counts_though_what_it_said_was_refused() -> None:
    ledger, voter = Ledger(), server("a")
    refused = step(before=voter, now_s=5.0, inbox=[heard("b", 1, prev_log_index=9)])
    note_contact(ledger, refused)
    hasty = step(before=voter, now_s=5.9, messages=[granted("c", 2)])
    assert_violated(elections.leader_stickiness, ledger, hasty, match="a voted for c 0.900 s after")


def test_a_server_that_lived_before_counts_its_start() -> None:
    watcher, core = Invariants(), raft("a", hard_state=HardState(1, "b"))
    watcher.ledger.disks["a"] = Disk(term=1, voted_for="b")
    watcher.started("a", core, CLOCK, 5.0)
    again = msgspec.structs.replace(NOTHING, messages=(granted("b", 1),))
    watcher.stepped("a", core, again, 5.1)
    hasty = msgspec.structs.replace(NOTHING, messages=(granted("c", 2),))
    with pytest.raises(ViolationError, match="leader_stickiness"):
        watcher.stepped("a", core, hasty, 5.9)


def test_a_round_in_which_a_leader_was_heard_is_remembered() -> None:
    watcher, core = Invariants(), raft("a")
    watcher.started("a", core, CLOCK, 0.0)
    accepted = msgspec.structs.replace(ACCEPTED, term=0)
    hears = msgspec.structs.replace(NOTHING, messages=(accepted,))
    watcher.stepped("a", core, hears, 5.0, [heard("b", 0)])
    votes = msgspec.structs.replace(NOTHING, messages=(granted("c", 1),))
    with pytest.raises(ViolationError, match="leader_stickiness"):
        watcher.stepped("a", core, votes, 5.9)


def test_a_leader_of_the_past_that_was_heard_does_not_count() -> None:
    ledger, voter = Ledger(), server("a", term=2)
    note_contact(ledger, step(before=voter, term=2, now_s=5.0, inbox=[heard("b", 1)]))
    elections.leader_stickiness(ledger, step(before=voter, now_s=5.9, messages=[granted("c", 3)]))


def would_vote(candidate: str, next_term: int) -> PreVoteResponse:
    return PreVoteResponse(sender="b", recipient=candidate, term=next_term - 1, next_term=next_term, granted=True)


def candidate(term: int) -> Transition:
    return RoleChanged(at_s=1.0, term=term, role=Role.CANDIDATE)


def test_a_candidate_whom_no_majority_wanted_is_seen() -> None:
    ledger = Ledger()
    hasty = step("c", messages=[stands("c", 3)], transitions=[candidate(3)])
    note_votes(ledger, step("b", messages=[would_vote("c", 2)]))
    match = "c campaigns in term 3 with pre-votes from only c of a, b, c"
    assert_violated(elections.pre_vote_precedes_election, ledger, hasty, match=match)
    note_votes(ledger, step("b", messages=[would_vote("c", 3)]))
    elections.pre_vote_precedes_election(ledger, hasty)


def test_a_candidate_whom_a_leader_told_to_stand_need_not_have_asked() -> None:
    told = step("c", messages=[stands("c", 3, leadership_transfer=True)], transitions=[candidate(3)])
    elections.pre_vote_precedes_election(Ledger(transfer_targets={("c", 3)}), told)


def test_a_server_that_gives_a_candidate_its_term_after_it_heard_from_a_leader_is_seen() -> None:
    heeding: dict[str, Any] = {"term": 2, "transitions": [in_term(2)], "inbox": [stands("c", 2)]}
    patient = step(before=server("a", term=1, contact_s=5.0), now_s=6.0, **heeding)
    elections.no_disruptive_candidates(Ledger(), patient)
    hasty = step(before=server("a", term=1, contact_s=5.0), now_s=5.9, **heeding)
    match = r"a adopted term 2 from c 0\.900 s after its last leader contact or vote"
    assert_violated(elections.no_disruptive_candidates, Ledger(), hasty, match=match)


def test_a_leader_deposed_by_a_candidate_while_its_lease_held_is_seen() -> None:
    heeding: dict[str, Any] = {"term": 2, "transitions": [in_term(2)], "inbox": [stands("c", 2)]}
    over = server("a", term=1, role=Role.LEADER, lease_until_s=5.0)
    elections.no_disruptive_candidates(Ledger(), step(before=over, now_s=5.0, **heeding))
    leading = server("a", term=1, role=Role.LEADER, lease_until_s=5.25)
    assert_violated(
        elections.no_disruptive_candidates,
        Ledger(),
        step(before=leading, now_s=5.0, **heeding),
        match=r"a adopted term 2 from c with 0\.250 s of its lease left",
    )


@pytest.mark.parametrize(
    "told",
    [
        pytest.param([stands("c", 2), heard("d", 2)], id="its leader"),
        pytest.param([PreVoteResponse(sender="d", recipient="a", term=2, next_term=2, granted=False)], id="an answer"),
        pytest.param([], id="nobody"),
    ],
)
def test_a_term_that_came_by_another_way_is_no_candidates_doing(told: list[Message]) -> None:
    voter = server("a", term=1, contact_s=5.0)
    elections.no_disruptive_candidates(
        Ledger(), step(before=voter, term=2, now_s=5.1, transitions=[in_term(2)], inbox=[*told, stands("d", 3)])
    )


def test_a_term_that_a_server_stood_in_itself_is_its_own() -> None:
    voter = server("a", term=1, contact_s=5.0)
    itself = [in_term(2), Voted(at_s=1.0, term=2, candidate="a")]
    elections.no_disruptive_candidates(
        Ledger(), step(before=voter, term=2, now_s=5.1, transitions=itself, inbox=[stands("c", 2)])
    )


def test_the_term_of_whom_a_leader_told_to_stand_may_be_taken_at_once() -> None:
    ledger = Ledger(transfer_targets={("c", 2)})
    voter = server("a", term=1, contact_s=5.0)
    at_once = step(before=voter, term=2, now_s=5.1, transitions=[in_term(2)], inbox=[stands("c", 2)])
    elections.no_disruptive_candidates(ledger, at_once)
