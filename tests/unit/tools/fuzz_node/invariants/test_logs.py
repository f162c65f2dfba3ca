"""Invariants of the term, vote and log."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from bench.backends.simulated.disk import DiskWrite
from node.raft import Configuration, HardState, Log, Snapshot, SnapshotMeta
from node.raft.transitions import Role
from tests.unit.tools.fuzz_node.invariants.steps import (
    NOTHING,
    assert_violated,
    check_and_record,
    disks,
    entries,
    entry,
    raft,
    server,
    step,
)
from tools.fuzz_node.invariants import Ledger, logs
from tools.fuzz_node.invariants.ledger import Disk


def test_detects_unpersisted_vote() -> None:
    ledger = Ledger(disks={"a": Disk(term=1)})
    logs.state_is_persisted(ledger, step())
    voted = step(voted_for="b")
    assert_violated(
        logs.state_is_persisted, ledger, voted, match="voted for b; its disk has term 1 and a vote for nobody"
    )


def test_detects_unpersisted_entry() -> None:
    ledger = Ledger(disks=disks(a=[1]))
    ledger.disks["a"].term = 1
    logs.state_is_persisted(ledger, step(log=entries(1)))
    longer = step(log=entries(1, 1))
    assert_violated(logs.state_is_persisted, ledger, longer, match=r"entries up to 2 \(term 1\), on disk to 1")


def test_match_index_may_decrease_only_in_a_new_term() -> None:
    before = server(role=Role.LEADER, term=1, matches={"b": 4})
    logs.match_index_is_monotonic(Ledger(), step(before=before, role=Role.LEADER, term=2, matches={"b": 0}))
    back = step(before=before, role=Role.LEADER, term=1, matches={"b": 3})
    assert_violated(logs.match_index_is_monotonic, Ledger(), back, match="for b went from 4 to 3")


def test_detects_different_entries_with_one_index_and_term() -> None:
    ledger = Ledger()
    check_and_record(logs.log_matching, Ledger.note_entries, ledger, step("a", log=entries(1), stored=entries(1)))
    other = entry(1, 1, b"other")
    assert_violated(logs.log_matching, ledger, step("b", log=[other], stored=[other]), match="b has a different entry")


def test_detects_different_prefixes_of_one_entry() -> None:
    ledger = Ledger()
    check_and_record(logs.log_matching, Ledger.note_entries, ledger, step("a", log=entries(1, 3), stored=entries(1, 3)))
    late = step("b", log=entries(2, 3), stored=entries(2, 3)[1:])
    assert_violated(logs.log_matching, ledger, late, match="or just before it")


def test_detects_match_index_missing_from_the_follower_disk() -> None:
    ledger = Ledger(disks=disks(b=[1, 1]))
    new: dict[str, Any] = {
        "role": Role.LEADER,
        "term": 2,
        "log": entries(1, 2),
        "before": server("a", matches={"b": 1}),
    }
    logs.match_index_is_durable(ledger, step(matches={"b": 1}, **new))
    match = "a counts b as having entry 2 of term 2, which is not on its disk"
    assert_violated(logs.match_index_is_durable, ledger, step(matches={"b": 2}, **new), match=match)
    ledger.disks["b"].term = 3
    logs.match_index_is_durable(ledger, step(matches={"b": 2}, **new))


def test_detects_truncation_without_a_conflict() -> None:
    """A delayed message must not remove entries acknowledged since (Figure 2, step 3)."""
    ledger = Ledger(disks=disks(a=[1, 1, 1]))
    invariant = logs.only_conflicts_are_truncated
    assert_violated(invariant, ledger, "a", (entry(2, 1),), None, match="a writes entry 2 of term 1 again, and drops")
    invariant(ledger, "a", (entry(2, 2),), None)
    ledger.committed = [0, 1, 1]
    assert_violated(invariant, ledger, "a", (entry(2, 2),), None, match="a drops the committed entry 2 of term 1")


def test_detects_entries_dropped_after_a_matching_snapshot() -> None:
    """Figure 13, step 6."""
    ledger, configuration = Ledger(disks=disks(a=[1, 1, 1])), Configuration.first([("a", "a:1")])
    invariant, snapshot = logs.only_conflicts_are_truncated, Snapshot(SnapshotMeta(2, 1, configuration, 1), b"")
    assert_violated(invariant, ledger, "a", (), snapshot, match="a drops entries from 3 on for a snapshot of 2")
    invariant(ledger, "a", (entry(3, 1),), snapshot)
    invariant(ledger, "a", (), Snapshot(SnapshotMeta(2, 2, configuration, 1), b""))


def test_detects_decreasing_terms_in_a_log() -> None:
    goes_back = step(log=[entry(1, 2)], stored=[entry(1, 2)])
    logs.log_matching(Ledger(), goes_back)
    effects = msgspec.structs.replace(NOTHING, entries=(entry(1, 2), entry(2, 1)))
    goes_back.effects = effects
    assert_violated(logs.log_matching, Ledger(), goes_back, match="a has entry 2 of term 1 after an entry of term 2")


def test_detects_truncated_entries_that_reappear() -> None:
    """etcd#22442: a replaced log tail reappeared after a restart."""
    ledger = Ledger(disks=disks(a=[1, 1, 1]))
    ledger.disks["a"].save(DiskWrite(HardState(2), (entry(2, 2),)))
    logs.restart_recovers_synced_state(ledger, "a", raft("a", Log(entries(1, 2)), HardState(2)))
    ghost = raft("a", Log([*entries(1, 2), entry(3, 2)]), HardState(2))
    assert_violated(
        logs.restart_recovers_synced_state,
        ledger,
        "a",
        ghost,
        match="entries up to 3; it had synced term 2 and entries up to 2",
    )


def test_detects_vote_lost_in_a_restart() -> None:
    ledger = Ledger(disks={"a": Disk(term=2, voted_for="b")})
    logs.restart_recovers_synced_state(ledger, "a", raft("a", hard_state=HardState(2, "b")))
    forgetful = raft("a", hard_state=HardState(2))
    assert_violated(logs.restart_recovers_synced_state, ledger, "a", forgetful, match="restarted in term 2")


@pytest.mark.parametrize(("first_kept", "trailing_logs"), [(9, 0), (6, 3), (2, 9)])
def test_detects_excessive_compaction(first_kept: int, trailing_logs: int) -> None:
    ledger = Ledger(disks={"a": Disk(snapshot_index=7)})
    invariant = logs.snapshot_covers_compaction
    invariant(ledger, "a", first_kept - 1, trailing_logs)
    assert_violated(
        invariant, ledger, "a", first_kept, trailing_logs, match=f"before {first_kept}, with a snapshot of 7"
    )
