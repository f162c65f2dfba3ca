"""Invariants for pre-votes and leader stickiness. Both depend on messages, which traces do not record."""

from node.raft import Message, PreVote, RequestVote, RequestVoteResponse, SteppedDown
from node.raft.quorum import has_majority
from node.raft.transitions import MembershipChanged, Role, RoleChanged, TermChanged, Voted
from node.rounds import PeerUnreachable
from tools.fuzz_node.invariants.ledger import Ledger, ServerState, ServerStep, accepts
from tools.fuzz_node.invariants.violation import listed, violated

EPSILON_S = 1e-6
"""The allowance for rounding. A deferred vote is granted exactly when the timeout expires."""


def leader_stickiness(ledger: Ledger, step: ServerStep) -> None:
    """A server grants no vote within a heartbeat timeout of leader contact or a vote (thesis 4.2.3).

    A leadership transfer, a lost peer or a SteppedDown message lifts the restriction.
    """
    if _leader_may_be_gone(step):
        return
    before = step.before
    contact_s = before.contact_s
    last_vote = before.last_vote
    for message in step.effects.messages:
        if isinstance(message, RequestVoteResponse) and message.granted:
            elapsed_s = step.now_s - contact_s
            vote = (message.recipient, message.term)
            is_exempt = vote in ledger.transfer_targets or vote == last_vote
            if _within_timeout(before, elapsed_s) and not is_exempt:
                reason = (
                    f"{step.name} voted for {message.recipient} {elapsed_s:.3f} s after its last leader contact or vote"
                )
                violated(leader_stickiness, reason, [step.name, message.recipient])
            contact_s = step.now_s
            last_vote = vote
        elif any(accepts(message, item) for item in step.inbox):
            contact_s = step.now_s


def pre_vote_precedes_election(ledger: Ledger, step: ServerStep) -> None:
    """A server campaigns only after winning a pre-vote or receiving TimeoutNow (thesis 9.6).

    Otherwise an unelectable server could depose the leader by responding with a higher term.
    """
    voters = step.before.voters
    for change in step.effects.transitions:
        if isinstance(change, MembershipChanged):
            voters = change.voters
        elif isinstance(change, RoleChanged) and change.role is Role.CANDIDATE:
            candidacy = step.name, change.term
            granted = {step.name, *ledger.pre_votes.get(candidacy, ())}
            if candidacy not in ledger.transfer_targets and not has_majority(granted, voters):
                reason = f"{step.name} campaigns in term {change.term} with pre-votes from only {listed(granted)}"
                violated(
                    pre_vote_precedes_election,
                    f"{reason} of {listed(voters)}",
                    [step.name, *voters],
                    terms=(change.term,),
                )


def no_disruptive_candidates(ledger: Ledger, step: ServerStep) -> None:
    """Neither an active leader nor its followers adopt a candidate's term (thesis 4.2.3).

    The higher term alone would depose the leader. Leadership transfers are exempt.
    """
    before = step.before
    role = before.role
    for change in step.effects.transitions:
        if isinstance(change, RoleChanged):
            role = change.role
        elif isinstance(change, TermChanged):
            candidate = _disruptive_candidate(ledger, step, change.term)
            if candidate is None:
                continue
            reason = f"{step.name} adopted term {change.term} from {candidate}"
            left_s = before.lease_until_s - step.now_s
            elapsed_s = step.now_s - before.contact_s
            if role is Role.LEADER and left_s > 0:
                violated(
                    no_disruptive_candidates,
                    f"{reason} with {left_s:.3f} s of its lease left",
                    [step.name, candidate],
                )
            if role is not Role.LEADER and _within_timeout(before, elapsed_s) and not _leader_may_be_gone(step):
                violated(
                    no_disruptive_candidates,
                    f"{reason} {elapsed_s:.3f} s after its last leader contact or vote",
                    [step.name, candidate],
                )


def _within_timeout(server: ServerState, elapsed_s: float) -> bool:
    return elapsed_s < server.raft.timing.heartbeat_timeout_s - EPSILON_S


def _leader_may_be_gone(step: ServerStep) -> bool:
    return any(isinstance(item, PeerUnreachable | SteppedDown) for item in step.inbox)


def _disruptive_candidate(ledger: Ledger, step: ServerStep, term: int) -> str | None:
    """Return the candidate whose RequestVote alone caused this term change, ignoring leadership transfers."""
    in_term = [message for message in step.inbox if isinstance(message, Message) and message.term == term]
    causes = [message for message in in_term if not isinstance(message, PreVote)]
    disruptive = all(
        isinstance(item, RequestVote) and (item.sender, term) not in ledger.transfer_targets for item in causes
    )
    voted_for_self = any(
        isinstance(change, Voted) and (change.candidate, change.term) == (step.name, term)
        for change in step.effects.transitions
    )
    return causes[0].sender if causes and disruptive and not voted_for_self else None
