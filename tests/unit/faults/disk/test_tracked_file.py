"""The return of one file to its synced content."""

from __future__ import annotations

import os
from pathlib import Path

from faults.disk.tracked_file import SECTOR_BYTES, TrackedFile


def test_a_hole_before_a_surviving_sector_counts_as_lost(tmp_path: Path) -> None:
    (path := tmp_path / "log").write_bytes(b"a" * 100)
    file = TrackedFile(path)
    file.record_sync(path.stat())
    file.copy(max_bytes=1000)
    path.write_bytes(b"a" * 3 * SECTOR_BYTES)
    lost_bytes = file.revert(lambda sectors: sectors[-1:])
    os.close(file.descriptor)
    assert lost_bytes == path.read_bytes().count(0) == 2 * SECTOR_BYTES - 100
