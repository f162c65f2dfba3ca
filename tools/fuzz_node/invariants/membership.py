"""Membership: which configuration a server uses, and how a leader changes it."""

import math

from node.raft import EntryKind
from node.raft.transitions import MembershipChanged, Role
from tools.fuzz_node.invariants.ledger import Ledger, ServerStep
from tools.fuzz_node.invariants.violation import violated


def configuration_is_in_log(ledger: Ledger, step: ServerStep) -> None:
    """The active configuration is still in the log (thesis 4.1, CCF's LogConfigurationConsistent)."""
    index = step.configuration_index
    log = step.log
    if index <= log.base_index:
        return
    if index > log.last_index or log[index].kind is not EntryKind.CONFIGURATION:
        reason = f"{step.name} uses a configuration at {index} that is not in its log"
        violated(configuration_is_in_log, reason, [step.name], index)


def new_voter_has_log(ledger: Ledger, step: ServerStep) -> None:
    """No server with an empty log becomes a voter, which could stall commits (thesis 4.2.1)."""
    for change in step.effects.transitions:
        if isinstance(change, MembershipChanged) and step.role is Role.LEADER and change.index > 1:
            for name in set(change.voters) - set(step.before.voters):
                if name not in ledger.disks or not ledger.disks[name].last_index:
                    reason = f"{step.name} makes {name} a voter in entry {change.index}, but {name} has no log yet"
                    violated(new_voter_has_log, reason, [step.name, name], change.index)


def campaigns_until_removal_commits(ledger: Ledger, step: ServerStep) -> None:
    """A removed server keeps campaigning until its removal is committed (thesis 4.2.2).

    If only this server has the removal entry, it rejects all other candidates, which may still need its vote.
    """
    if step.name in step.voters or step.configuration_index <= max(step.commit_index, ledger.commit_index):
        return
    committed_voters = next(
        (voters for index, voters in reversed(ledger.configurations) if index <= step.commit_index), ()
    )
    if step.name in committed_voters and step.before.raft.deadline == math.inf:
        reason = f"{step.name} will not campaign, although entry {step.configuration_index}"
        violated(
            campaigns_until_removal_commits,
            f"{reason}, which removes it, is not committed",
            [step.name],
            step.configuration_index,
        )


def only_voters_lead(ledger: Ledger, step: ServerStep) -> None:
    """A new leader is a voter in some configuration from its commit index on (thesis 4.2.2).

    This is stricter than the trace rule `leader_is_voter`, because a trace shows only the latest configuration.
    """
    if not step.became_leader() or step.name in step.voters:
        return
    commit_index = ledger.traces.states[step.name].commit_index
    if not any(step.name in configuration.voters for configuration in ledger.configurations_since(commit_index)):
        reason = f"{step.name} was elected in term {step.term} but is not a voter"
        violated(only_voters_lead, reason, [step.name], terms=(step.term,))
