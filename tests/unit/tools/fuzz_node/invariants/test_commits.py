"""Invariants of committed entries."""

from __future__ import annotations

import pytest

from bench.core.errors import ViolationError
from node.raft.transitions import Role
from tests.unit.tools.fuzz_node.invariants.steps import (
    assert_violated,
    commit,
    disks,
    entries,
    members,
    server,
    step,
)
from tools.fuzz_node.invariants import Ledger, commits


def test_detects_leader_without_a_committed_entry() -> None:
    whole = step(role=Role.LEADER, term=2, log=entries(1, 1))
    short = step(role=Role.LEADER, term=2, log=entries(1))
    commits.leader_completeness(Ledger(committed=[0, 1, 1], committed_in={1: 2}), whole)
    assert_violated(
        commits.leader_completeness,
        Ledger(committed=[0, 1, 1], committed_in={1: 2}),
        short,
        match="without the committed entry 2",
    )


def test_leader_of_an_outdated_term_may_lack_later_commits() -> None:
    """Seed 29371: the votes of term 5 were delayed until term 6 had a leader."""
    ledger = Ledger(committed=[0, 1, 3], committed_in={1: 1, 3: 2})
    commits.leader_completeness(ledger, step(role=Role.LEADER, term=2, log=entries(1)))
    with pytest.raises(ViolationError, match="without the committed entry 2"):
        commits.leader_completeness(ledger, step("b", role=Role.LEADER, term=4, log=entries(1)))


def test_detects_commit_without_a_durable_majority() -> None:
    committing = step(before=server(role=Role.LEADER), transitions=[commit(1, entry_term=1, term=1)])
    commits.committed_is_on_a_majority(Ledger(disks=disks(a=[1], b=[], c=[1])), committing)
    alone = Ledger(disks=disks(a=[1], b=[], c=[2]))
    assert_violated(commits.committed_is_on_a_majority, alone, committing, match="stored on a of a, b, c")


def test_majority_uses_the_voters_at_commit_time() -> None:
    """A fourth voter counts only if the step added it before the commit."""
    ledger = Ledger(disks=disks(a=[1], b=[1], c=[], d=[]))
    counted, fourth = commit(1, entry_term=1, term=1), members(2, "abcd")
    leader = server(role=Role.LEADER)
    commits.committed_is_on_a_majority(ledger, step(before=leader, transitions=[counted, fourth]))
    late = step(before=leader, transitions=[fourth, counted])
    assert_violated(commits.committed_is_on_a_majority, ledger, late, match="a, b of a, b, c, d")
