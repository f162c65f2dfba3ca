"""The simulated disk's durability and faults."""

from __future__ import annotations

import random

import pytest

from bench.backends.simulated.disk import Content, DiskError, DiskWrite, SimulatedDisk
from node.raft import Configuration, Entry, EntryKind, HardState, Snapshot
from node.raft.snapshot import SnapshotMeta

SEEDS = range(40)


def entries(first: int, last: int, term: int = 1) -> tuple[Entry, ...]:
    return tuple(Entry(index, term, EntryKind.COMMAND, b"x") for index in range(first, last + 1))


def persist(disk: SimulatedDisk, *writes: DiskWrite) -> None:
    for write in writes:
        disk.begin(write)
        disk.sync()


def snapshot(index: int) -> Snapshot:
    return Snapshot(SnapshotMeta(index, 1, Configuration(), 0), b"state")


def test_synced_writes_survive_and_replace_the_log_tail() -> None:
    disk = SimulatedDisk(random.Random(1))
    persist(disk, DiskWrite(HardState(1, "a"), entries(1, 5)), DiskWrite(HardState(2, None), entries(3, 4, term=2)))
    disk.kill()
    content = disk.load()
    assert content.hard_state == HardState(2, None)
    assert [(entry.index, entry.term) for entry in content.entries] == [(1, 1), (2, 1), (3, 2), (4, 2)]


def test_interrupted_write_is_atomic() -> None:
    left = set()
    for seed in SEEDS:
        disk = SimulatedDisk(random.Random(seed))
        persist(disk, DiskWrite(HardState(1, "a"), entries(1, 2)))
        disk.begin(DiskWrite(HardState(2, "b"), entries(3, 9, term=2)))
        disk.kill()
        left.add((disk.load().hard_state, len(disk.load().entries)))
    assert left == {(HardState(1, "a"), 2), (HardState(2, "b"), 9)}


def test_disk_is_empty_until_the_first_write() -> None:
    for write in (DiskWrite(HardState(1, None), ()), DiskWrite(None, entries(1, 1)), DiskWrite(None, (), snapshot(3))):
        disk = SimulatedDisk(random.Random(1))
        assert disk.load() == Content()
        persist(disk, write)
        assert disk.load() != Content()


def test_transaction_rolls_back_a_torn_write() -> None:
    for seed in SEEDS:
        disk = SimulatedDisk(random.Random(seed))
        disk.begin(DiskWrite(HardState(2, "b"), entries(1, 9)))
        assert disk.kill(torn=True) is None
        assert disk.load().hard_state == HardState()
        assert disk.load().entries == []


def test_torn_write_without_a_transaction_leaves_a_prefix() -> None:
    parts = set()
    for seed in SEEDS:
        disk = SimulatedDisk(random.Random(seed))
        disk.transactional = False
        disk.begin(DiskWrite(HardState(2, "b"), entries(1, 9)))
        disk.kill(torn=True)
        assert disk.load().hard_state == HardState()
        parts.add(len(disk.load().entries))
    assert parts == set(range(10)), "from nothing to everything but the hard state"


def test_torn_snapshot_is_always_discarded() -> None:
    for seed in SEEDS:
        disk = SimulatedDisk(random.Random(seed))
        disk.transactional = False
        persist(disk, DiskWrite(HardState(1, "a"), entries(1, 3)))
        disk.begin(DiskWrite(None, entries(8, 9), snapshot(7)))
        assert disk.kill(torn=True) is None
        assert [entry.index for entry in disk.load().entries] == [1, 2, 3]


def test_full_disk_rejects_writes_and_keeps_its_content() -> None:
    disk = SimulatedDisk(random.Random(1))
    persist(disk, DiskWrite(HardState(1, "a"), entries(1, 2)))
    disk.full = True
    with pytest.raises(DiskError):
        disk.begin(DiskWrite(HardState(2, "b"), ()))
    with pytest.raises(DiskError):
        disk.store_snapshot(snapshot(2))
    assert disk.load().hard_state == HardState(1, "a")
    assert disk.load().snapshot is None


def test_slow_disk_adds_its_latency() -> None:
    usual, slow = SimulatedDisk(random.Random(1)), SimulatedDisk(random.Random(1))
    slow.extra_s = 0.5
    assert slow.begin(DiskWrite(HardState(1, None), ())) == pytest.approx(
        usual.begin(DiskWrite(HardState(1, None), ())) + 0.5
    )


def test_compaction_keeps_trailing_entries() -> None:
    disk = SimulatedDisk(random.Random(1))
    persist(disk, DiskWrite(HardState(1, "a"), entries(1, 9)))
    assert disk.store_snapshot(snapshot(7)) == 7
    disk.compact(5)
    content = disk.load()
    assert content.base_index == 4
    assert content.base_term == 1
    assert [entry.index for entry in content.entries] == [5, 6, 7, 8, 9]
    persist(disk, DiskWrite(None, entries(9, 10, term=2)))
    assert [entry.index for entry in disk.load().entries] == [5, 6, 7, 8, 9, 10]


def test_a_snapshot_from_the_leader_replaces_everything() -> None:
    disk = SimulatedDisk(random.Random(1))
    persist(disk, DiskWrite(HardState(1, "a"), entries(1, 3)), DiskWrite(None, entries(8, 9), snapshot(7)))
    content = disk.load()
    assert content.base_index == 7
    assert [entry.index for entry in content.entries] == [8, 9]
    assert content.snapshot == snapshot(7)
