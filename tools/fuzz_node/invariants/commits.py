"""Committed entries are on a majority of disks, and in the log of every later leader."""

from collections.abc import Iterator

from node.raft.quorum import has_majority
from node.raft.transitions import Committed, MembershipChanged, Role, RoleChanged
from tools.fuzz_node.invariants.ledger import Ledger, ServerStep
from tools.fuzz_node.invariants.violation import listed, violated


def committed_is_on_a_majority(ledger: Ledger, step: ServerStep) -> None:
    """An entry is durable on a majority of the voters when the leader commits it (QuorumLog)."""
    for commit, voters in _leader_commits(step):
        index = commit.commit_index
        term = commit.entry_term
        holders = [name for name in voters if name in ledger.disks and ledger.disks[name].holds(index, term)]
        if not has_majority(holders, voters):
            reason = (
                f"{step.name} commits entry {index} of term {term}, stored on {listed(holders)} of {listed(voters)}"
            )
            violated(committed_is_on_a_majority, reason, [step.name, *voters], index)


def _leader_commits(step: ServerStep) -> Iterator[tuple[Committed, tuple[str, ...]]]:
    """Yield each commit that the server made as leader, with the voters at that point of the step."""
    role = step.before.role
    voters = step.before.voters
    for change in step.effects.transitions:
        if isinstance(change, RoleChanged):
            role = change.role
        elif isinstance(change, MembershipChanged):
            voters = change.voters
        elif isinstance(change, Committed) and role is Role.LEADER:
            yield change, voters


def leader_completeness(ledger: Ledger, step: ServerStep) -> None:
    """A new leader has every entry committed in earlier terms (Figure 3).

    Log Matching makes it enough to check the last one. Later terms are excluded: with delayed votes, a candidate can
    win an outdated term, but its lease has expired and it commits nothing.
    """
    if step.became_leader():
        index = max((index for term, index in ledger.committed_in.items() if term < step.term), default=0)
        term = ledger.committed[index]
        if not step.log.has(index, term):
            reason = f"{step.name} leads term {step.term} without the committed entry {index} of term {term}"
            violated(leader_completeness, reason, [step.name], index)
