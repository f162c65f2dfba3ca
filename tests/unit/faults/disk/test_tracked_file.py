"""The return of one file to its synced content."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from faults.disk.chunk_file import CHUNK_BYTES
from faults.disk.tracked_file import BLOCK_BYTES, SECTOR_BYTES, WHOLE_FILE, TrackedFile


def test_a_hole_before_a_surviving_sector_counts_as_lost(tmp_path: Path) -> None:
    (path := tmp_path / "log").write_bytes(b"a" * 100)
    file = TrackedFile(path)
    file.record_sync(path.stat())
    file.copy(max_bytes=1000)
    path.write_bytes(b"a" * 3 * SECTOR_BYTES)
    lost_bytes = file.revert(lambda sectors: sectors[-1:])
    os.close(file.descriptor)
    assert lost_bytes == path.read_bytes().count(0) == 2 * SECTOR_BYTES - 100


@pytest.mark.parametrize(
    ("offset", "span", "is_new"),
    [
        (BLOCK_BYTES - 1, WHOLE_FILE, False),
        (BLOCK_BYTES, WHOLE_FILE, True),
        (BLOCK_BYTES, range(BLOCK_BYTES), False),
        (CHUNK_BYTES + 99, WHOLE_FILE, True),
    ],
)
def test_only_a_write_to_an_empty_block_allocates(tmp_path: Path, offset: int, span: range, is_new: bool) -> None:
    (path := tmp_path / "log").write_bytes(b"a".ljust(CHUNK_BYTES + 100, b"\0"))
    file = TrackedFile(path)
    file.may_be_preallocated = True
    file.record_sync(path.stat())
    file.copy(max_bytes=2 * CHUNK_BYTES)
    with path.open("r+b") as log:
        os.pwrite(log.fileno(), b"b", offset)
    has_new_blocks = file.has_new_blocks(path.stat(), span)
    os.close(file.descriptor)
    assert has_new_blocks is is_new
