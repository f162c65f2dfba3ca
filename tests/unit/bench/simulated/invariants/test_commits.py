"""What is committed too early, twice, or without a majority."""

from __future__ import annotations

import pytest

from bench.core.cluster import ViolationError
from bench.simulated.invariants import Ledger, commits
from node.raft.transitions import Role
from tests.unit.bench.simulated.invariants.steps import (
    assert_violated,
    commit,
    disks,
    entries,
    members,
    server,
    step,
)


def test_a_leader_without_a_committed_entry_is_seen() -> None:
    whole = step(role=Role.LEADER, term=2, log=entries(1, 1))
    short = step(role=Role.LEADER, term=2, log=entries(1))
    commits.leader_completeness(Ledger(committed=[0, 1, 1], committed_in={1: 2}), whole)
    assert_violated(
        commits.leader_completeness,
        Ledger(committed=[0, 1, 1], committed_in={1: 2}),
        short,
        match="without the committed entry 2",
    )


def test_who_wins_a_term_that_is_over_need_not_have_what_a_later_one_committed() -> None:
    """Seed 29371: the votes of term 5 were held back until term 6 had a leader. Completeness speaks of later terms."""
    ledger = Ledger(committed=[0, 1, 3], committed_in={1: 1, 3: 2})
    commits.leader_completeness(ledger, step(role=Role.LEADER, term=2, log=entries(1)))
    with pytest.raises(ViolationError, match="without the committed entry 2"):
        commits.leader_completeness(ledger, step("b", role=Role.LEADER, term=4, log=entries(1)))


def test_a_commit_that_is_not_synced_on_a_majority_is_seen() -> None:
    committing = step(before=server(role=Role.LEADER), transitions=[commit(1, entry_term=1, term=1)])
    commits.committed_is_on_a_majority(Ledger(disks=disks(a=[1], b=[], c=[1])), committing)
    alone = Ledger(disks=disks(a=[1], b=[], c=[2]))
    assert_violated(commits.committed_is_on_a_majority, alone, committing, match="stored on a of a, b, c")


def test_a_majority_is_one_of_the_voters_in_force_when_it_was_counted() -> None:
    """A fourth voter that the same round appended afterwards does not count yet; one from before does."""
    ledger = Ledger(disks=disks(a=[1], b=[1], c=[], d=[]))
    counted, fourth = commit(1, entry_term=1, term=1), members(2, "abcd")
    leader = server(role=Role.LEADER)
    commits.committed_is_on_a_majority(ledger, step(before=leader, transitions=[counted, fourth]))
    late = step(before=leader, transitions=[fourth, counted])
    assert_violated(commits.committed_is_on_a_majority, ledger, late, match="a, b of a, b, c, d")
