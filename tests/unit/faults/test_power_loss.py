"""Tests for power loss emulation."""

from __future__ import annotations

from pathlib import Path

import pytest

from faults.disk import power_loss
from faults.disk.power_loss import DataLoss, SyncTracker
from faults.processes import managed


def append(path: Path, content: bytes) -> None:
    with path.open("ab") as file:
        file.write(content)


def sync(tracker: SyncTracker, path: Path) -> None:
    with path.open("rb") as file:
        tracker.record_sync(file.fileno())


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "log"


def test_appended_file_is_truncated_to_synced_length(path: Path) -> None:
    tracker = SyncTracker()
    for content in (b"one ", b"two "):
        append(path, content)
        sync(tracker, path)
    append(path, b"three")
    assert tracker.discard_unsynced(path.parent) == DataLoss({path: 5}, [])
    assert path.read_bytes() == b"one two "


def test_unsynced_file_in_subfolder_is_emptied(path: Path) -> None:
    nested = path.parent / "below" / "log"
    nested.parent.mkdir()
    append(nested, b"one")
    assert SyncTracker().discard_unsynced(path.parent) == DataLoss({nested: 3}, [])
    assert nested.read_bytes() == b""


def test_overwritten_file_is_left_alone(path: Path) -> None:
    tracker = SyncTracker()
    append(path, b"one two ")
    sync(tracker, path)
    path.write_bytes(b"ONE two three")
    assert tracker.discard_unsynced(path.parent) == DataLoss({}, [path])
    assert path.read_bytes() == b"ONE two three"


def test_rewritten_file_is_truncated_to_new_synced_length(path: Path) -> None:
    tracker = SyncTracker()
    for content in (b"a long one", b"short"):
        path.write_bytes(content)
        sync(tracker, path)
    append(path, b"er")
    assert tracker.discard_unsynced(path.parent) == DataLoss({path: 2}, [])
    assert path.read_bytes() == b"short"


def test_reused_inode_counts_as_new_file(path: Path) -> None:
    """Regression: an unsynced journal was mistaken for its deleted predecessor and kept."""
    tracker = SyncTracker()
    append(path, b"one")
    sync(tracker, path)
    path.unlink()
    append(path, b"another")
    assert tracker.discard_unsynced(path.parent) == DataLoss({path: 7}, [])


def test_fast_growing_file_is_left_alone(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(power_loss, "MAX_GROWTH_BYTES", 4)
    tracker = SyncTracker()
    append(path, b"12345")
    sync(tracker, path)
    append(path, b"6")
    assert tracker.discard_unsynced(path.parent) == DataLoss({}, [path])


def test_synchronously_written_file_is_left_alone(path: Path) -> None:
    tracker = SyncTracker()
    append(path, b"one")
    sync(tracker, path)
    with path.open("rb") as file:
        tracker.record_sync_write(file.fileno())
    append(path, b"two")
    path.with_name("other").write_bytes(b"lost")
    assert tracker.discard_unsynced(path.parent) == DataLoss({path.with_name("other"): 4}, [path])
    assert path.read_bytes() == b"onetwo"


def test_sync_of_unknown_file_prevents_truncation(path: Path) -> None:
    tracker = SyncTracker()
    tracker.record_sync(None)
    append(path, b"one")
    assert tracker.discard_unsynced(path.parent) == DataLoss({}, [path])


def test_synced_data_survives_across_incarnations(path: Path) -> None:
    older, newer = SyncTracker(), SyncTracker()
    append(path, b"one")
    older.mark_all_synced(path.parent)
    other = path.parent / "other"
    append(other, b"two")
    sync(newer, other)
    older.merge(newer)
    assert older.discard_unsynced(path.parent) == DataLoss({}, [])


@pytest.mark.parametrize("unsynced", [b"", b"two"])
def test_read_only_file_keeps_its_synced_content_and_its_mode(path: Path, unsynced: bytes) -> None:
    tracker = SyncTracker()
    append(path, b"one")
    sync(tracker, path)
    append(path, unsynced)
    path.chmod(0o444)
    tracker.discard_unsynced(path.parent)
    assert (path.read_bytes(), path.stat().st_mode & 0o777) == (b"one", 0o444)


def test_unreadable_file_does_not_stop_a_power_loss(path: Path) -> None:
    tracker = SyncTracker()
    append(path, b"one")
    path.chmod(0o200)
    tracker.mark_all_synced(path.parent)
    assert tracker.discard_unsynced(path.parent).lost_bytes == {}


def test_read_only_folder_loses_power_and_is_wiped(tmp_path: Path) -> None:
    sealed = tmp_path / "data" / "sealed"
    sealed.mkdir(parents=True)
    append(sealed / "log", b"one")
    sealed.chmod(0o555)
    assert SyncTracker().discard_unsynced(sealed.parent).lost_bytes == {sealed / "log": 3}
    managed.wipe(sealed.parent, tmp_path)
    assert not sealed.parent.exists()
