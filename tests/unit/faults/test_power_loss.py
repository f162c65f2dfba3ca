"""What a loss of power leaves of files."""

from __future__ import annotations

from pathlib import Path

import pytest

from faults import power_loss
from faults.power_loss import Lost, SyncTracker


def add(path: Path, content: bytes) -> None:
    with path.open("ab") as file:
        file.write(content)


def sync(known: SyncTracker, path: Path) -> None:
    with path.open("rb") as file:
        known.note(file.fileno())


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "log"


def test_a_file_that_is_appended_to_is_cut_back_to_what_was_synced(path: Path) -> None:
    known = SyncTracker()
    for content in (b"one ", b"two "):
        add(path, content)
        sync(known, path)
    add(path, b"three")
    assert known.discard_unsynced(path.parent) == Lost({path: 5}, [])
    assert path.read_bytes() == b"one two "


def test_a_file_that_was_never_synced_is_emptied_wherever_it_is(path: Path) -> None:
    below = path.parent / "below" / "log"
    below.parent.mkdir()
    add(below, b"one")
    assert SyncTracker().discard_unsynced(path.parent) == Lost({below: 3}, [])
    assert below.read_bytes() == b""


def test_a_file_that_was_written_over_is_left(path: Path) -> None:
    known = SyncTracker()
    add(path, b"one two ")
    sync(known, path)
    path.write_bytes(b"ONE two three")
    assert known.discard_unsynced(path.parent) == Lost({}, [path])
    assert path.read_bytes() == b"ONE two three"


def test_a_file_that_was_begun_anew_is_cut_back_to_its_new_beginning(path: Path) -> None:
    known = SyncTracker()
    for content in (b"a long one", b"short"):
        path.write_bytes(content)
        sync(known, path)
    add(path, b"er")
    assert known.discard_unsynced(path.parent) == Lost({path: 2}, [])
    assert path.read_bytes() == b"short"


def test_a_file_that_has_the_inode_of_a_deleted_one_is_another(path: Path) -> None:
    """A journal that was never synced once passed for its predecessor, and was left."""
    known = SyncTracker()
    add(path, b"one")
    sync(known, path)
    path.unlink()
    add(path, b"another")
    assert known.discard_unsynced(path.parent) == Lost({path: 7}, [])


def test_a_file_that_grows_too_fast_is_left(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(power_loss, "FASTEST_BYTES", 4)
    known = SyncTracker()
    add(path, b"12345")
    sync(known, path)
    add(path, b"6")
    assert known.discard_unsynced(path.parent) == Lost({}, [path])


def test_a_file_that_is_durable_without_a_sync_is_left_whatever_was_synced(path: Path) -> None:
    known = SyncTracker()
    add(path, b"one")
    sync(known, path)
    with path.open("rb") as file:
        known.note_written_durably(file.fileno())
    add(path, b"two")
    path.with_name("other").write_bytes(b"lost")
    assert known.discard_unsynced(path.parent) == Lost({path.with_name("other"): 4}, [path])
    assert path.read_bytes() == b"onetwo"


def test_where_files_were_synced_that_nobody_saw_none_is_emptied(path: Path) -> None:
    known = SyncTracker()
    known.note(None)
    add(path, b"one")
    assert known.discard_unsynced(path.parent) == Lost({}, [path])


def test_what_was_there_before_or_a_former_process_has_synced_stays(path: Path) -> None:
    former, newer = SyncTracker(), SyncTracker()
    add(path, b"one")
    former.settle(path.parent)
    other = path.parent / "other"
    add(other, b"two")
    sync(newer, other)
    former.outlived(newer)
    assert former.discard_unsynced(path.parent) == Lost({}, [])
