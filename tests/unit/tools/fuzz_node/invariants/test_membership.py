"""Invariants of membership changes."""

from __future__ import annotations

from bench.checkers.traces.state import TracedNode
from node.raft import Configuration, EntryKind
from node.raft.transitions import Role
from tests.unit.tools.fuzz_node.invariants.steps import ABC, assert_violated, disks, entry, members, server, step
from tools.fuzz_node.invariants import Ledger, membership


def test_detects_configuration_missing_from_the_log() -> None:
    """Thesis 4.1: the configuration reverts when its entry is truncated."""
    follows = [entry(1, 1, kind=EntryKind.CONFIGURATION), entry(2, 1)]
    membership.configuration_is_in_log(Ledger(), step(log=follows, configuration_index=1))
    for index in (2, 3):
        stale = step(log=follows, configuration_index=index)
        assert_violated(membership.configuration_is_in_log, Ledger(), stale, match=f"a configuration at {index}")


def test_detects_new_voter_with_an_empty_log() -> None:
    leader = server(role=Role.LEADER, configuration_index=1)
    joins = step(before=leader, role=Role.LEADER, transitions=[members(2, "abcd")])
    membership.new_voter_has_log(Ledger(disks=disks(d=[1])), joins)
    for ledger in (Ledger(), Ledger(disks=disks(d=[]))):
        assert_violated(membership.new_voter_has_log, ledger, joins, match="a makes d a voter in entry 2")


def test_detects_server_that_stops_campaigning_before_its_removal_commits() -> None:
    """Thesis 4.2.2. This server has no configuration, so its election timer never fires."""
    removed = step("a", voters=("b", "c"), configuration_index=2, commit_index=1)
    ledger = Ledger(committed=[0, 1], configurations=[(1, ABC)])
    assert_violated(membership.campaigns_until_removal_commits, ledger, removed, match="a will not campaign")
    membership.campaigns_until_removal_commits(Ledger(committed=[0, 1, 1], configurations=[(1, ABC)]), removed)


def test_departing_voter_may_be_elected_but_a_non_voter_may_not() -> None:
    first = entry(1, 1, Configuration.first((name, f"{name}:1") for name in ABC).encode(), EntryKind.CONFIGURATION)
    ledger = Ledger(committed=[0, 1], configurations=[(1, ABC)], entries={(1, 1): (0, first)})
    ledger.traces.states = {name: TracedNode(name, commit_index=1) for name in "cd"}
    membership.only_voters_lead(ledger, step("c", role=Role.LEADER, voters=("a", "b")))
    assert_violated(membership.only_voters_lead, ledger, step("d", role=Role.LEADER), match="not a voter")
