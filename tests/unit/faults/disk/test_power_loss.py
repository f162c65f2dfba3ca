"""Tests for power loss emulation."""

from __future__ import annotations

import contextlib
import os
import random
import tracemalloc
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import pytest

from faults.disk import journal, power_loss
from faults.disk.data_loss import DataLoss, TornWrite
from faults.disk.power_loss import SyncTracker
from faults.disk.tracked_file import SECTOR_BYTES
from faults.processes import managed

MB = 1 << 20


def write(path: Path, content: bytes, offset: int | None = None) -> None:
    with path.open("r+b" if path.exists() else "wb") as file:
        file.seek(path.stat().st_size if offset is None else offset)
        file.write(content)


def cut_power(tracker: SyncTracker, seed: int | None = None) -> DataLoss:
    tracker.record_exit()
    return tracker.lose_power(None if seed is None else random.Random(seed))


def contents(folder: Path) -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.fixture
def data(tmp_path: Path) -> Path:
    (tmp_path / "data").mkdir()
    return tmp_path / "data"


@pytest.fixture
def log(data: Path) -> Path:
    return data / "log"


@pytest.fixture
def tracker(data: Path) -> Iterator[SyncTracker]:
    with contextlib.closing(SyncTracker(data, max_bytes=4 * MB)) as tracker:
        tracker.record_start()
        yield tracker


@pytest.fixture
def posix(tracker: SyncTracker) -> SyncTracker:
    tracker.model = "posix"
    return tracker


@pytest.fixture
def no_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(power_loss, "COPY_BURST_S", 0)
    monkeypatch.setattr(power_loss, "CATCH_UP_S", 0)


CHANGES: dict[str, tuple[Callable[[Path], object], int]] = {
    "appended": (lambda path: write(path, b"three"), 5),
    "in place": (lambda path: write(path, b"ONE", 0), 3),
    "in a hole": (lambda path: write(path, b"three", 2 * MB), 5),
    "truncated": (lambda path: os.truncate(path, 2), 3 * MB - 2),
    "rewritten": (lambda path: path.write_bytes(b"o!"), 3 * MB - 1),
    "unchanged": (lambda path: write(path, b"one", 0), 0),
}


@pytest.mark.parametrize("on_disk", [False, True])
@pytest.mark.parametrize("how", CHANGES)
def test_a_file_returns_to_its_synced_content(tracker: SyncTracker, log: Path, how: str, on_disk: bool) -> None:
    if on_disk:
        tracker.copy_to_disk(tracker.folder.parent)
    for content, offset in (b"one", 0), (b"two", 3 * MB - 3):
        write(log, content, offset)
        tracker.record_sync(log)
    synced, (change, lost_bytes) = log.read_bytes(), CHANGES[how]
    change(log)
    loss = cut_power(tracker)
    assert loss == DataLoss(files=1, lost_bytes={"log": lost_bytes} if lost_bytes else {})
    assert log.read_bytes() == synced


def test_copies_on_the_disk_take_no_memory(tracker: SyncTracker, log: Path, tmp_path: Path) -> None:
    tracker.copy_to_disk(tmp_path)
    tracker.expect_power_loss()
    tracemalloc.start()
    for letter in b"abcabc":
        write(log, bytes([letter]) * (MB // 2))
        tracker.record_sync(log)
    memory_bytes, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert memory_bytes < MB
    synced = log.read_bytes()
    log.write_bytes(bytes(3 * MB))
    assert cut_power(tracker).lost_bytes == {"log": 3 * MB}
    assert log.read_bytes() == synced


def test_a_file_that_was_never_synced_is_emptied_even_in_place_of_a_synced_one(tracker: SyncTracker, log: Path) -> None:
    write(log, b"one")
    tracker.record_sync(log)
    log.unlink()
    write(log, b"another")
    assert cut_power(tracker).lost_bytes == {"log": 7}
    assert log.read_bytes() == b""


def test_unsynced_data_outlives_a_restart_and_is_then_lost(tracker: SyncTracker, log: Path) -> None:
    write(log, b"one")
    tracker.record_exit()
    tracker.record_start()
    assert cut_power(tracker).lost_bytes == {"log": 3}


def test_changes_while_the_node_is_down_count_as_synced(tracker: SyncTracker, log: Path) -> None:
    tracker.record_exit()
    write(log, b"restored")
    tracker.record_start()
    write(log, b" lost")
    cut_power(tracker)
    write(log, b" repaired")
    tracker.lose_power()
    assert log.read_bytes() == b"restored repaired"


def test_a_folder_that_the_node_does_not_use_is_reported(tracker: SyncTracker, log: Path) -> None:
    write(log, b"of the first start")
    tracker.assume_synced()
    assert not tracker.was_written()
    write(log, b"more")
    assert tracker.was_written()


def test_a_torn_write_keeps_whole_sectors_of_the_first_half(tracker: SyncTracker, log: Path) -> None:
    sizes = set()
    for seed in range(40):
        log.write_bytes(b"s" * 100)
        tracker.record_sync(log)
        write(log, b"u" * 3 * SECTOR_BYTES)
        cut_power(tracker, seed)
        kept = log.read_bytes().rstrip(b"\0")
        assert kept.rstrip(b"u") == b"s" * 100
        sizes.add(len(kept))
    assert sizes == {100, SECTOR_BYTES, 2 * SECTOR_BYTES}


def test_a_torn_write_says_how_much_of_it_has_survived(tracker: SyncTracker, log: Path) -> None:
    for seed in range(20):
        log.write_bytes(b"s" * 100)
        tracker.record_sync(log)
        write(log, b"u" * 3 * SECTOR_BYTES)
        loss = cut_power(tracker, seed)
        left = log.read_bytes()
        torn = TornWrite(100, 3 * SECTOR_BYTES, left.count(b"u"), len(left))
        assert loss.torn == ({log.name: torn} if len(left) > 100 else {})


@pytest.mark.parametrize("seed", range(8))
def test_a_node_that_syncs_nothing_loses_everything(tracker: SyncTracker, log: Path, seed: int) -> None:
    write(log, b"x" * 8 * SECTOR_BYTES)
    cut_power(tracker, seed)
    assert log.read_bytes() == b""


@pytest.mark.parametrize("seed", range(8))
def test_scattered_changes_are_not_torn(tracker: SyncTracker, log: Path, seed: int) -> None:
    log.touch()
    tracker.record_sync(log)
    for offset in range(0, 8 * SECTOR_BYTES, 2 * SECTOR_BYTES):
        write(log, b"page", offset)
    cut_power(tracker, seed)
    assert log.read_bytes() == b""


def test_a_read_only_file_in_a_read_only_folder_loses_power(tracker: SyncTracker, data: Path) -> None:
    (sealed := data / "sealed").mkdir()
    write(sealed / "log", b"one")
    (sealed / "log").chmod(0o444)
    sealed.chmod(0o555)
    assert cut_power(tracker).lost_bytes == {"sealed/log": 3}
    assert (sealed / "log").stat().st_mode & 0o777 == 0o444
    managed.wipe(data, data.parent)
    assert not data.exists()


# Files whose synced content is unknown


def test_an_unidentified_sync_protects_all_files(tracker: SyncTracker, log: Path) -> None:
    write(log, b"one")
    tracker.record_unknown_sync("permission denied")
    assert "permission denied" in cut_power(tracker).skipped["log"]
    assert log.read_bytes() == b"one"


@pytest.mark.parametrize("unsynced", [b"", b"more"])
def test_a_file_that_is_too_large_is_named_and_left_alone(tracker: SyncTracker, log: Path, unsynced: bytes) -> None:
    write(log, b"x" * 5 * MB)
    tracker.record_sync(log)
    write(log, unsynced)
    loss = cut_power(tracker)
    assert loss.too_large == ["log"]
    assert loss.lost_bytes == {}
    assert bool(loss.skipped) == bool(unsynced)


def test_removed_files_free_their_memory_and_descriptors(tracker: SyncTracker, log: Path) -> None:
    before = psutil.Process().num_fds()
    for _ in range(20):
        log.unlink(missing_ok=True)
        write(log, b"x" * MB)
        tracker.record_sync(log)
    assert psutil.Process().num_fds() < before + 4
    assert cut_power(tracker).too_large == []


@pytest.mark.usefixtures("no_budget")
class TestBeyondTheBudget:
    @pytest.fixture(autouse=True)
    def behind(self, no_budget: None, tracker: SyncTracker, log: Path) -> None:
        write(log, b"x" * MB)
        tracker.record_sync(log)
        os.utime(log, ns=(1, 1))
        tracker.record_sync(log)

    def test_an_overwritten_file_is_skipped(self, tracker: SyncTracker, log: Path) -> None:
        write(log, b"y", 0)
        assert list(cut_power(tracker).skipped) == ["log"]
        assert log.read_bytes() == b"y".ljust(MB, b"x")

    def test_an_append_is_lost(self, tracker: SyncTracker, log: Path) -> None:
        write(log, b"y")
        assert cut_power(tracker).lost_bytes == {"log": 1}

    def test_an_expected_power_loss_is_exact(self, tracker: SyncTracker, log: Path) -> None:
        tracker.expect_power_loss()
        write(log, b"y", 0)
        assert cut_power(tracker).lost_bytes == {"log": 1}

    def test_a_failure_waits_for_the_next_sync(self, tracker: SyncTracker, log: Path) -> None:
        assert [tracker.record_failed_sync(log), tracker.record_failed_sync(log)] == [False, True]


# Failed syncs


def test_a_second_sync_does_not_bring_back_the_data_of_a_failed_one(tracker: SyncTracker, log: Path) -> None:
    for content, sync in (
        (b"one", tracker.record_sync),
        (b"two", tracker.record_failed_sync),
        (b"3", tracker.record_sync),
    ):
        write(log, content)
        sync(log)
    cut_power(tracker)
    assert log.read_bytes() == b"one\0\0\0" + b"3"


def test_data_that_is_written_again_after_a_failed_sync_survives(tracker: SyncTracker, log: Path) -> None:
    for sync in tracker.record_failed_sync, tracker.record_sync:
        write(log, b"one", 0)
        sync(log)
    cut_power(tracker)
    assert log.read_bytes() == b"one"


def test_a_node_that_exits_after_a_failed_sync_finds_the_synced_content(tracker: SyncTracker, log: Path) -> None:
    for sync in tracker.record_sync, tracker.record_failed_sync:
        write(log, b"one")
        sync(log)
    tracker.record_exit()
    assert log.read_bytes() == b"one"


# Names


def replace(tracker: SyncTracker, path: Path, content: bytes) -> None:
    write(new := path.with_name("new"), content)
    tracker.record_sync(new)
    tracker.record_name("rename", [new, path])
    new.rename(path)


@pytest.mark.parametrize("unseen", ["timer", "O_SYNC", "unknown sync", None])
def test_ext4_keeps_a_rename_that_an_unseen_commit_may_cover(
    tracker: SyncTracker, log: Path, unseen: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    replace(tracker, log, b"new")
    if unseen == "timer":
        monkeypatch.setattr(journal, "COMMIT_NS", 0)
    elif unseen == "O_SYNC":
        tracker.record_bypass(log, unseen, is_durable=True)
    elif unseen:
        tracker.record_unknown_sync("permission denied")
    assert cut_power(tracker).undone == ([] if unseen else ["log", "new"])


def test_a_commit_just_before_an_allocation_runs_keeps_its_size(tracker: SyncTracker, log: Path, data: Path) -> None:
    log.touch()
    tracker.record_size("allocate", log, 16384, data)
    tracker.record_sync(data)
    os.truncate(log, 16384)
    tracker.record_sync(log, range(4096), data_only=True)
    cut_power(tracker)
    assert log.stat().st_size == 16384


def test_a_truncation_that_a_kill_prevented_loses_nothing(tracker: SyncTracker, log: Path, data: Path) -> None:
    write(log, b"synced")
    tracker.record_sync(log)
    tracker.record_size("truncate", log, 2, data)
    tracker.record_exit()
    tracker.record_sync(data)
    cut_power(tracker)
    assert log.read_bytes() == b"synced"


def test_a_truncation_that_cannot_be_undone_keeps_earlier_renames(tracker: SyncTracker, log: Path, data: Path) -> None:
    write(log, b"x" * 5 * MB)
    tracker.record_sync(log)
    replace(tracker, data / "snapshot", b"all")
    tracker.record_size("truncate", log, 0, data)
    os.truncate(log, 0)
    cut_power(tracker)
    assert contents(data) == {"log": b"", "snapshot": b"all"}


def test_a_sync_of_everything_covers_a_file_that_later_moves_in(tracker: SyncTracker, log: Path, data: Path) -> None:
    write(outside := data.with_name("outside"), b"one")
    tracker.record_sync(outside)
    write(outside, b"two")
    tracker.record_sync_all()
    tracker.record_name("rename", [outside, log])
    outside.rename(log)
    cut_power(tracker)
    assert log.read_bytes() == b"onetwo"


@pytest.mark.parametrize("syncs_folder", [False, True])
def test_posix_undoes_changes_of_names_unless_their_folder_was_synced(
    posix: SyncTracker, data: Path, syncs_folder: bool
) -> None:
    (data / "old").mkdir()
    for name in "log", "old/removed":
        write(data / name, b"old")
    posix.assume_synced()
    before = contents(data)
    write(data / "old/removed", b" unsynced")
    managed.wipe(data / "old", data)
    for content in b"newer", b"newest":
        replace(posix, data / "log", content)
    replace(posix, data / "created", b"new")
    if syncs_folder:
        posix.record_sync(data)
    after = contents(data)
    assert cut_power(posix).undone == ([] if syncs_folder else ["created", "log", "old", "old/removed"])
    assert contents(data) == (after if syncs_folder else before)


def test_posix_leaves_one_name_of_a_file_that_moved_to_a_synced_folder(posix: SyncTracker, data: Path) -> None:
    (data / "done").mkdir()
    write(data / "log", b"one")
    posix.assume_synced()
    (data / "log").rename(data / "done/log")
    posix.record_sync(data / "done")
    cut_power(posix)
    assert contents(data) == {"done/log": b"one"}


def test_posix_can_keep_a_later_block_without_an_earlier_one(posix: SyncTracker, log: Path) -> None:
    results = set()
    for seed in range(20):
        log.write_bytes(b"a" * 8192)
        posix.record_start()
        write(log, b"b" * 8192, 0)
        cut_power(posix, seed)
        results.add(log.read_bytes()[::4096])
    assert results == {b"aa", b"ab", b"ba"}


def test_data_behind_a_link_out_of_the_folder_is_reported_as_skipped(tmp_path: Path) -> None:
    data, outside = tmp_path / "inside", tmp_path / "outside"
    for folder in data, outside:
        folder.mkdir()
    (data / "wal").symlink_to(outside)
    (data / "program").symlink_to(os.__file__)
    tracker = SyncTracker(data)
    (outside / "log").write_bytes(b"never synced")
    assert list(tracker.lose_power().skipped) == ["wal"]
