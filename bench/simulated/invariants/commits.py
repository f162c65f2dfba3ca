"""Committed entries are on a majority of disks, and in the log of every later leader."""

from __future__ import annotations

from collections.abc import Iterator

from bench.simulated.invariants.ledger import Ledger, Step
from bench.simulated.invariants.violation import listed, violated
from node.raft.quorum import has_majority
from node.raft.transitions import Committed, MembershipChanged, Role, RoleChanged


def committed_is_on_a_majority(ledger: Ledger, step: Step) -> None:
    """QuorumLog: what a leader commits is synced on a majority of the voters it counts, itself included or not."""
    for commit, voters in _leader_commits(step):
        index, term = commit.commit_index, commit.entry_term
        holders = [name for name in voters if (disk := ledger.disks.get(name)) and disk.holds(index, term)]
        if not has_majority(holders, voters):
            words = f"{step.name} commits entry {index} of term {term} that {listed(holders)} of {listed(voters)} hold"
            violated(committed_is_on_a_majority, words, [step.name, *voters], index)


def _leader_commits(step: Step) -> Iterator[tuple[Committed, tuple[str, ...]]]:
    """What a server committed as leader, with the voters it counted. Within a round the order of changes decides."""
    role, voters = step.before.role, step.before.voters
    for change in step.effects.transitions:
        if isinstance(change, RoleChanged):
            role = change.role
        elif isinstance(change, MembershipChanged):
            voters = change.voters
        elif isinstance(change, Committed) and role is Role.LEADER:
            yield change, voters


def leader_has_what_is_committed(ledger: Ledger, step: Step) -> None:
    """Leader Completeness (Figure 3): a new leader has all that was committed in earlier terms. By Log Matching the
    last such entry stands for all before it. A candidate whose votes come late may win a term that is over, without
    what a later term has committed meanwhile; its lease is over by then, and it commits nothing."""
    if step.begins_reign():
        index = max((index for term, index in ledger.committed_in.items() if term < step.term), default=0)
        term = ledger.committed[index]
        if not step.log.has(index, term):
            words = f"{step.name} leads term {step.term} without the committed entry {index} of term {term}"
            violated(leader_has_what_is_committed, words, [step.name], index)
