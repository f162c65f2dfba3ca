"""Helpers that build one server of a three-node cluster and send it messages."""

from __future__ import annotations

import random

from node.raft import (
    AppendEntries,
    AppendEntriesResponse,
    Configuration,
    Entry,
    EntryKind,
    FlowLimits,
    HardState,
    Log,
    PreVoteResponse,
    Raft,
    RequestVote,
    RequestVoteResponse,
    Role,
)
from tests.unit.node.raft.harness import TIMING

NOW = 100.0
MEMBERS = [("n1", "h:1"), ("n2", "h:2"), ("n3", "h:3")]


def follower(*terms: int, term: int | None = None, voted_for: str | None = None, now: float = NOW) -> Raft:
    """Return follower n1, with a configuration entry, then entries of these terms, and no recent leader contact."""
    configuration = Entry(1, 1, EntryKind.CONFIGURATION, Configuration.first(MEMBERS).encode())
    entries = [Entry(index, t, EntryKind.COMMAND, b"") for index, t in enumerate(terms, 2)]
    current = term if term is not None else max([1, *terms])
    return Raft(
        "n1",
        log=Log([configuration, *entries]),
        hard_state=HardState(current, voted_for),
        timing=TIMING,
        limits=FlowLimits(),
        rng=random.Random(1),
        now=now - 10,
    )


def ask_vote(node: Raft, *, sender: str = "n2", term: int, last: tuple[int, int], now: float = NOW) -> bool:
    """Return whether the node votes for a candidate whose last entry is (index, term)."""
    request = RequestVote(
        sender=sender,
        recipient="n1",
        term=term,
        last_log_index=last[0],
        last_log_term=last[1],
        lease_s=0.5,
        sent_at_s=now,
    )
    node.receive(request, now)
    (answer,) = node.take_effects().messages
    assert isinstance(answer, RequestVoteResponse)
    return answer.granted


def append(
    node: Raft, *, term: int, prev: tuple[int, int], terms: list[int], commit: int = 0, now: float = NOW
) -> AppendEntriesResponse:
    """Send entries of these terms after `prev`, and return the response."""
    entries = tuple(Entry(prev[0] + i, t, EntryKind.COMMAND, b"new") for i, t in enumerate(terms, 1))
    request = AppendEntries(
        sender="n2",
        recipient="n1",
        term=term,
        prev_log_index=prev[0],
        prev_log_term=prev[1],
        entries=entries,
        leader_commit=commit,
        lease_s=0.5,
        sent_at_s=7.0,
    )
    node.receive(request, now)
    (answer,) = node.take_effects().messages
    assert isinstance(answer, AppendEntriesResponse)
    return answer


def candidate(*terms: int) -> Raft:
    """Return n1 as candidate in term 2, with its vote requests still pending in its effects."""
    node = follower(*terms)
    node.campaign(NOW)
    node.take_effects()
    node.receive(PreVoteResponse(sender="n2", recipient="n1", term=1, next_term=2, granted=True), NOW)
    assert node.role == Role.CANDIDATE
    assert node.current_term == 2
    return node


def elected(*terms: int) -> Raft:
    """Return n1 as leader of term 2, elected by n2."""
    node = candidate(*terms)
    vote(node)
    return node


def vote(node: Raft, *, sender: str = "n2", granted: bool = True) -> None:
    term = node.current_term
    node.receive(RequestVoteResponse(sender=sender, recipient="n1", term=term, granted=granted, sent_at_s=NOW), NOW)


def appends(node: Raft) -> dict[str, AppendEntries]:
    """Return the node's pending AppendEntries by recipient."""
    sent = [message for message in node.take_effects().messages if isinstance(message, AppendEntries)]
    assert len(sent) == len({message.recipient for message in sent})
    return {message.recipient: message for message in sent}


def answer(node: Raft, request: AppendEntries, *, success: bool = True, conflict_index: int = 0) -> None:
    """Deliver a follower's response to the leader `node`."""
    node.receive(
        AppendEntriesResponse(
            sender=request.recipient,
            recipient=node.id,
            term=node.current_term,
            success=success,
            prev_log_index=request.prev_log_index,
            match_index=request.last_index if success else 0,
            conflict_index=conflict_index,
            sent_at_s=request.sent_at_s,
        ),
        NOW,
    )
