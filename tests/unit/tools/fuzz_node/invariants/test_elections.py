"""Election invariants, each tested with a violating history and a similar valid one."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from bench.core.errors import ViolationError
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
from node.rounds import PeerUnreachable
from tests.unit.tools.fuzz_node.invariants.steps import CLOCK, NOTHING, assert_violated, raft, server, step
from tools.fuzz_node.invariants import Invariants, Ledger, elections
from tools.fuzz_node.invariants.ledger import Disk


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
"""The response to `append_entries("b", 1)`."""


def test_detects_vote_soon_after_leader_contact() -> None:
    ledger, voter = Ledger(), server("a")
    ledger.note_contact(step(before=voter, now_s=5.0, inbox=[append_entries("b", 1)], messages=[ACCEPTED]))
    in_time = server("a", contact_s=5.0)
    elections.leader_stickiness(ledger, step(before=in_time, now_s=6.0, messages=[granted("c", 2)]))
    too_early = step(before=voter, now_s=5.9, messages=[granted("c", 2)])
    match = r"a voted for c 0\.900 s after its last leader contact or vote"
    assert_violated(elections.leader_stickiness, ledger, too_early, match=match)
    at_once = step(before=server("a"), term=2, inbox=[append_entries("b", 1)], messages=[ACCEPTED, granted("c", 2)])
    match = r"a voted for c 0\.000 s after its last leader contact or vote"
    assert_violated(elections.leader_stickiness, ledger, at_once, match=match)


def test_message_just_after_a_lost_connection_is_not_contact() -> None:
    ledger, voter = Ledger(), server("a")
    inbox = [append_entries("b", 1), PeerUnreachable("b"), append_entries("b", 1)]
    ledger.note_contact(step(before=voter, now_s=5.0, inbox=inbox, messages=[ACCEPTED]))
    elections.leader_stickiness(ledger, step(before=voter, now_s=5.02, messages=[granted("c", 2)]))
    ledger.note_contact(step(before=voter, now_s=5.6, inbox=[append_entries("b", 1)], messages=[ACCEPTED]))
    too_early = step(before=voter, now_s=5.62, messages=[granted("c", 2)])
    match = r"a voted for c 0\.020 s after its last leader contact or vote"
    assert_violated(elections.leader_stickiness, ledger, too_early, match=match)


def test_vote_is_allowed_after_losing_a_leader_known_from_heartbeats() -> None:
    """Seed 62765: the invariant still tracked the previous leader, which had sent entries."""
    ledger, voter = Ledger(), server("a")
    ledger.note_contact(step(before=voter, now_s=5.0, inbox=[append_entries("b", 1)], messages=[ACCEPTED]))
    voter.note_leader_signal(Heartbeat(sender="c", recipient="a", term=2, lease_s=0.5, sent_at_s=0.0), 5.7)
    voter.note_leader_signal(PeerUnreachable("c"), 5.8)
    elections.leader_stickiness(ledger, step(before=voter, now_s=5.8, messages=[granted("b", 3)]))


def test_contact_counts_even_if_the_term_ends_in_the_same_step() -> None:
    ledger, voter = Ledger(), server("a")
    ledger.note_contact(step(before=voter, term=2, now_s=5.0, inbox=[append_entries("b", 1)], messages=[ACCEPTED]))
    too_early = step(before=voter, now_s=5.1, messages=[granted("c", 2)])
    match = r"a voted for c 0\.100 s after its last leader contact or vote"
    assert_violated(elections.leader_stickiness, ledger, too_early, match=match)


def test_vote_after_contact_in_one_step_is_the_last_contact() -> None:
    """Regression: after the candidate crashed, the invariant still tracked the previous leader."""
    ledger, voter = Ledger(), server("a")
    both = step(before=voter, term=2, now_s=5.0, inbox=[append_entries("b", 1)], messages=[ACCEPTED, granted("c", 2)])
    ledger.note_votes(both)
    ledger.note_contact(both)
    assert voter.contact == "c"
    assert voter.contact_s == 5.0


def test_vote_exactly_at_the_timeout_is_allowed() -> None:
    """Seed 20832: clock rounding made the vote look early."""
    in_time = step(before=server("a", contact_s=255.9353), now_s=256.9353 - 1e-9, messages=[granted("c", 2)])
    elections.leader_stickiness(Ledger(), in_time)


def test_resent_response_is_not_contact() -> None:
    """A follower resends its last response when a connection closes."""
    ledger, voter = Ledger(), server("a")
    ledger.note_contact(step(before=voter, now_s=5.0, messages=[ACCEPTED]))
    elections.leader_stickiness(ledger, step(before=voter, now_s=5.1, messages=[granted("c", 2)]))


def test_vote_for_a_transfer_target_need_not_wait() -> None:
    ledger = Ledger()
    ledger.note_votes(step("b", messages=[TimeoutNow(sender="b", recipient="c", term=1)]))
    at_once = step(before=server("a", contact_s=5.0), now_s=5.1, messages=[granted("c", 2)])
    elections.leader_stickiness(ledger, at_once)
    later = step(before=server("a", contact_s=5.0), now_s=5.1, messages=[granted("c", 3)])
    match = "a voted for c 0.100 s after"
    assert_violated(elections.leader_stickiness, ledger, later, match=match)


def append_entries(leader: str, term: int, *, prev_log_index: int = 0) -> AppendEntries:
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


def request_vote(candidate: str, term: int, *, leadership_transfer: bool = False) -> RequestVote:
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


def test_rejected_entries_count_as_contact() -> None:
    ledger, voter = Ledger(), server("a")
    refused = step(before=voter, now_s=5.0, inbox=[append_entries("b", 1, prev_log_index=9)])
    ledger.note_contact(refused)
    too_early = step(before=voter, now_s=5.9, messages=[granted("c", 2)])
    assert_violated(elections.leader_stickiness, ledger, too_early, match="a voted for c 0.900 s after")


def test_repeated_vote_after_a_restart_counts_as_contact() -> None:
    observer, core = Invariants(), raft("a", hard_state=HardState(1, "b"))
    observer.ledger.disks["a"] = Disk(term=1, voted_for="b")
    observer.started("a", core, CLOCK, 5.0)
    again = msgspec.structs.replace(NOTHING, messages=(granted("b", 1),))
    observer.stepped("a", core, again, 5.1)
    too_early = msgspec.structs.replace(NOTHING, messages=(granted("c", 2),))
    with pytest.raises(ViolationError, match="leader_stickiness"):
        observer.stepped("a", core, too_early, 5.9)


def test_observer_records_leader_contact() -> None:
    observer, core = Invariants(), raft("a")
    observer.started("a", core, CLOCK, 0.0)
    accepted = msgspec.structs.replace(ACCEPTED, term=0)
    hears = msgspec.structs.replace(NOTHING, messages=(accepted,))
    observer.stepped("a", core, hears, 5.0, [append_entries("b", 0)])
    votes = msgspec.structs.replace(NOTHING, messages=(granted("c", 1),))
    with pytest.raises(ViolationError, match="leader_stickiness"):
        observer.stepped("a", core, votes, 5.9)


def test_stale_leader_is_not_contact() -> None:
    ledger, voter = Ledger(), server("a", term=2)
    ledger.note_contact(step(before=voter, term=2, now_s=5.0, inbox=[append_entries("b", 1)]))
    elections.leader_stickiness(ledger, step(before=voter, now_s=5.9, messages=[granted("c", 3)]))


def pre_vote_granted(candidate: str, next_term: int) -> PreVoteResponse:
    return PreVoteResponse(sender="b", recipient=candidate, term=next_term - 1, next_term=next_term, granted=True)


def candidate(term: int) -> Transition:
    return RoleChanged(at_s=1.0, term=term, role=Role.CANDIDATE)


def test_detects_candidate_without_a_pre_vote_majority() -> None:
    ledger = Ledger()
    too_early = step("c", messages=[request_vote("c", 3)], transitions=[candidate(3)])
    ledger.note_votes(step("b", messages=[pre_vote_granted("c", 2)]))
    match = "c campaigns in term 3 with pre-votes from only c of a, b, c"
    assert_violated(elections.pre_vote_precedes_election, ledger, too_early, match=match)
    ledger.note_votes(step("b", messages=[pre_vote_granted("c", 3)]))
    elections.pre_vote_precedes_election(ledger, too_early)


def test_transfer_target_needs_no_pre_vote() -> None:
    transfer = step("c", messages=[request_vote("c", 3, leadership_transfer=True)], transitions=[candidate(3)])
    elections.pre_vote_precedes_election(Ledger(transfer_targets={("c", 3)}), transfer)


def test_detects_candidate_term_adopted_soon_after_leader_contact() -> None:
    adopts_term: dict[str, Any] = {"term": 2, "transitions": [in_term(2)], "inbox": [request_vote("c", 2)]}
    in_time = step(before=server("a", term=1, contact_s=5.0), now_s=6.0, **adopts_term)
    elections.no_disruptive_candidates(Ledger(), in_time)
    too_early = step(before=server("a", term=1, contact_s=5.0), now_s=5.9, **adopts_term)
    match = r"a adopted term 2 from c 0\.900 s after its last leader contact or vote"
    assert_violated(elections.no_disruptive_candidates, Ledger(), too_early, match=match)


def test_detects_leader_deposed_by_a_candidate_during_its_lease() -> None:
    adopts_term: dict[str, Any] = {"term": 2, "transitions": [in_term(2)], "inbox": [request_vote("c", 2)]}
    over = server("a", term=1, role=Role.LEADER, lease_until_s=5.0)
    elections.no_disruptive_candidates(Ledger(), step(before=over, now_s=5.0, **adopts_term))
    leading = server("a", term=1, role=Role.LEADER, lease_until_s=5.25)
    assert_violated(
        elections.no_disruptive_candidates,
        Ledger(),
        step(before=leading, now_s=5.0, **adopts_term),
        match=r"a adopted term 2 from c with 0\.250 s of its lease left",
    )


@pytest.mark.parametrize(
    "inbox",
    [
        pytest.param([request_vote("c", 2), append_entries("d", 2)], id="its leader"),
        pytest.param([PreVoteResponse(sender="d", recipient="a", term=2, next_term=2, granted=False)], id="an answer"),
        pytest.param([], id="nobody"),
    ],
)
def test_term_from_another_source_is_not_disruption(inbox: list[Message]) -> None:
    voter = server("a", term=1, contact_s=5.0)
    elections.no_disruptive_candidates(
        Ledger(), step(before=voter, term=2, now_s=5.1, transitions=[in_term(2)], inbox=[*inbox, request_vote("d", 3)])
    )


def test_own_candidacy_is_not_disruption() -> None:
    voter = server("a", term=1, contact_s=5.0)
    itself = [in_term(2), Voted(at_s=1.0, term=2, candidate="a")]
    elections.no_disruptive_candidates(
        Ledger(), step(before=voter, term=2, now_s=5.1, transitions=itself, inbox=[request_vote("c", 2)])
    )


def test_term_of_a_transfer_target_may_be_adopted_immediately() -> None:
    ledger = Ledger(transfer_targets={("c", 2)})
    voter = server("a", term=1, contact_s=5.0)
    at_once = step(before=voter, term=2, now_s=5.1, transitions=[in_term(2)], inbox=[request_vote("c", 2)])
    elections.no_disruptive_candidates(ledger, at_once)
