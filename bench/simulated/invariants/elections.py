"""Pre-votes and leader stickiness. Both depend on messages, which traces do not record."""

from __future__ import annotations

from bench.simulated.invariants.ledger import Ledger, Step, Watched, accepts
from bench.simulated.invariants.violation import listed, violated
from node.raft import Message, PreVote, RequestVote, RequestVoteResponse, SteppedDown
from node.raft.quorum import has_majority
from node.raft.transitions import MembershipChanged, Role, RoleChanged, TermChanged, Voted
from node.server import Lost

ROUNDED_S = 1e-6


def voters_keep_to_their_leader(ledger: Ledger, step: Step) -> None:
    """Check that a server grants no vote within a heartbeat timeout of leader contact or a vote (thesis 4.2.3).

    The exceptions are a leadership transfer and a sign that the leader is gone.
    """
    if _has_reason_to_doubt(step):
        return
    before = step.before
    contact_s, last_vote = before.contact_s, before.last_vote
    for message in step.effects.messages:
        if isinstance(message, RequestVoteResponse) and message.granted:
            patient_s = step.now_s - contact_s
            vote = (message.recipient, message.term)
            told, again = vote in ledger.told_to_stand, vote == last_vote
            if _is_bound(before, patient_s) and not (told or again):
                words = (
                    f"{step.name} voted for {message.recipient} {patient_s:.3f} s after its last leader contact or vote"
                )
                violated(voters_keep_to_their_leader, words, [step.name, message.recipient])
            contact_s, last_vote = step.now_s, vote
        elif any(accepts(message, item) for item in step.inbox):
            contact_s = step.now_s


def candidates_have_asked(ledger: Ledger, step: Step) -> None:
    """Check that a server campaigns only after winning a pre-vote or receiving TimeoutNow (thesis 9.6).

    Otherwise an unelectable server could depose the leader by responding with a higher term.
    """
    voters = step.before.voters
    for change in step.effects.transitions:
        if isinstance(change, MembershipChanged):
            voters = change.voters
        elif isinstance(change, RoleChanged) and change.role is Role.CANDIDATE:
            stands = step.name, change.term
            granted = {step.name, *ledger.pre_votes.get(stands, ())}
            if stands not in ledger.told_to_stand and not has_majority(granted, voters):
                words = f"{step.name} campaigns in term {change.term} with pre-votes from only {listed(granted)}"
                violated(
                    candidates_have_asked, f"{words} of {listed(voters)}", [step.name, *voters], terms=(change.term,)
                )


def candidates_disturb_nobody(ledger: Ledger, step: Step) -> None:
    """Check that neither an active leader nor its followers adopt a candidate's term (thesis 4.2.3).

    The higher term alone would depose the leader. Leadership transfers are exempt.
    """
    before, role = step.before, step.before.role
    for change in step.effects.transitions:
        if isinstance(change, RoleChanged):
            role = change.role
        elif isinstance(change, TermChanged) and (candidate := _heeded(ledger, step, change.term)) is not None:
            words = f"{step.name} adopted term {change.term} from {candidate}"
            left_s, patient_s = before.lease_until_s - step.now_s, step.now_s - before.contact_s
            if role is Role.LEADER and left_s > 0:
                violated(
                    candidates_disturb_nobody, f"{words} with {left_s:.3f} s of its lease left", [step.name, candidate]
                )
            if role is not Role.LEADER and _is_bound(before, patient_s) and not _has_reason_to_doubt(step):
                violated(
                    candidates_disturb_nobody,
                    f"{words} {patient_s:.3f} s after its last leader contact or vote",
                    [step.name, candidate],
                )


def _is_bound(server: Watched, patient_s: float) -> bool:
    """Return whether the heartbeat timeout is still running.

    A deferred vote is granted exactly when the timeout expires, so this allows for rounding.
    """
    return patient_s < server.raft.timing.heartbeat_timeout_s - ROUNDED_S


def _has_reason_to_doubt(step: Step) -> bool:
    """Return whether the step's input suggests that a leader is gone."""
    return any(isinstance(item, Lost | SteppedDown) for item in step.inbox)


def _heeded(ledger: Ledger, step: Step, term: int) -> str | None:
    """Return the candidate whose RequestVote alone caused this term change, ignoring leadership transfers."""
    told = [message for message in step.inbox if isinstance(message, Message) and message.term == term]
    brought = [message for message in told if not isinstance(message, PreVote)]
    heeds = all(isinstance(item, RequestVote) and (item.sender, term) not in ledger.told_to_stand for item in brought)
    own = any(
        isinstance(change, Voted) and (change.candidate, change.term) == (step.name, term)
        for change in step.effects.transitions
    )
    return brought[0].sender if brought and heeds and not own else None
