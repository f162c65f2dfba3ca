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
    """Thesis 4.2.3: a server that heard from a leader, or gave a vote, gives none for a heartbeat timeout by its own
    clock, unless it has reason to believe that this leader is gone. It may vote for a candidate that a leader has told
    to stand."""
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
                words = f"{step.name} voted for {message.recipient} {patient_s:.3f} s after it heard from another"
                violated(voters_keep_to_their_leader, words, [step.name, message.recipient])
            contact_s, last_vote = step.now_s, vote
        elif any(accepts(message, item) for item in step.inbox):
            contact_s = step.now_s


def candidates_have_asked(ledger: Ledger, step: Step) -> None:
    """Thesis 9.6: a server begins a term only if a majority said that it would vote for it, or if a leader told it to
    stand. Otherwise a server that nobody would elect could depose a leader: its answers to the leader have its term."""
    voters = step.before.voters
    for change in step.effects.transitions:
        if isinstance(change, MembershipChanged):
            voters = change.voters
        elif isinstance(change, RoleChanged) and change.role is Role.CANDIDATE:
            stands = step.name, change.term
            granted = {step.name, *ledger.pre_votes.get(stands, ())}
            if stands not in ledger.told_to_stand and not has_majority(granted, voters):
                words = f"{step.name} stands in term {change.term}, which only {listed(granted)} of {listed(voters)}"
                violated(candidates_have_asked, f"{words} wanted", [step.name, *voters], terms=(change.term,))


def candidates_disturb_nobody(ledger: Ledger, step: Step) -> None:
    """Thesis 4.2.3: while a leader may live, a candidate's term is not even adopted, neither by servers that heard from
    the leader within a heartbeat timeout nor by the leader itself: the term alone would depose the leader as soon as it
    hears of it. A candidate that a leader told to stand is heeded."""
    before, role = step.before, step.before.role
    for change in step.effects.transitions:
        if isinstance(change, RoleChanged):
            role = change.role
        elif isinstance(change, TermChanged) and (candidate := _heeded(ledger, step, change.term)) is not None:
            words = f"{step.name} took term {change.term} from {candidate}"
            left_s, patient_s = before.lease_until_s - step.now_s, step.now_s - before.contact_s
            if role is Role.LEADER and left_s > 0:
                violated(
                    candidates_disturb_nobody, f"{words} with {left_s:.3f} s of its lease left", [step.name, candidate]
                )
            if role is not Role.LEADER and _is_bound(before, patient_s) and not _has_reason_to_doubt(step):
                violated(
                    candidates_disturb_nobody,
                    f"{words} {patient_s:.3f} s after it heard from another",
                    [step.name, candidate],
                )


def _is_bound(server: Watched, patient_s: float) -> bool:
    """Whether a server keeps to the leader that it heard so long ago. A vote that was refused meanwhile is given in the
    instant in which that is over, and the readings of its clock are rounded."""
    return patient_s < server.raft.timing.heartbeat_timeout_s - ROUNDED_S


def _has_reason_to_doubt(step: Step) -> bool:
    """Whether it has just been told that some leader may be gone; which one, depends on what else it was told."""
    return any(isinstance(item, Lost | SteppedDown) for item in step.inbox)


def _heeded(ledger: Ledger, step: Step, term: int) -> str | None:
    """The candidate whose request, and nothing else in the round, made the server take this term; None for one that a
    leader told to stand."""
    told = [message for message in step.inbox if isinstance(message, Message) and message.term == term]
    brought = [message for message in told if not isinstance(message, PreVote)]
    heeds = all(isinstance(item, RequestVote) and (item.sender, term) not in ledger.told_to_stand for item in brought)
    own = any(
        isinstance(change, Voted) and (change.candidate, change.term) == (step.name, term)
        for change in step.effects.transitions
    )
    return brought[0].sender if brought and heeds and not own else None
