"""Membership: which configuration a server uses, and how a leader changes it."""

from __future__ import annotations

import math

from bench.simulated.invariants.ledger import Ledger, Step
from bench.simulated.invariants.violation import violated
from node.raft import EntryKind
from node.raft.transitions import MembershipChanged, Role


def configuration_is_the_logs(ledger: Ledger, step: Step) -> None:
    """Thesis 4.1: a server uses the latest configuration in its log, committed or not, and returns to the one before
    when the log is truncated (CCF's LogConfigurationConsistent)."""
    index, log = step.configuration_index, step.log
    if index <= log.base_index:
        return
    if index > log.last_index or log[index].kind is not EntryKind.CONFIGURATION:
        violated(
            configuration_is_the_logs,
            f"{step.name} goes by a configuration at {index} that its log has not",
            [step.name],
            index,
        )


def who_begins_to_vote_has_a_log(ledger: Ledger, step: Step) -> None:
    """Thesis 4.2.1: a server that joins votes only once it has caught up. Until then every majority that counts on it
    waits for it."""
    for change in step.effects.transitions:
        if isinstance(change, MembershipChanged) and step.role is Role.LEADER and change.index > 1:
            for name in set(change.voters) - set(step.before.voters):
                if name not in ledger.disks or not ledger.disks[name].last_index:
                    words = f"{step.name} lets {name} vote from entry {change.index} on"
                    violated(
                        who_begins_to_vote_has_a_log, f"{words}, which has no log yet", [step.name, name], change.index
                    )


def who_may_be_needed_stands(ledger: Ledger, step: Step) -> None:
    """Thesis 4.2.2: who is removed stands for election as long as that is not committed. It may be the only one with
    the entry that removes it, and nobody without that entry gets its vote."""
    if step.name in step.voters or step.configuration_index <= max(step.commit_index, ledger.commit_index):
        return
    active_faults = next(
        (voters for index, voters in reversed(ledger.configurations) if index <= step.commit_index), ()
    )
    if step.name in active_faults and step.before.raft.deadline == math.inf:
        words = f"{step.name} will not stand for election, although entry {step.configuration_index}"
        violated(
            who_may_be_needed_stands,
            f"{words}, which removes it, is not committed",
            [step.name],
            step.configuration_index,
        )


def only_voters_lead(ledger: Ledger, step: Step) -> None:
    """Thesis 4.2.2: a new leader votes in some configuration from its commit index on. This is stricter than the trace
    rule `leader_is_voter`, because a trace shows only the latest configuration."""
    if not step.begins_reign() or step.name in step.voters:
        return
    commit_index = ledger.traces.states[step.name].commit_index
    if not any(step.name in configuration.voters for configuration in ledger.configurations_since(commit_index)):
        reason = f"{step.name} was elected in term {step.term} but is not a voter"
        violated(only_voters_lead, reason, [step.name], terms=(step.term,))
