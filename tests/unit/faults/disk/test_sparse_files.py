"""Tests for hole punching."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from faults.disk.sparse_files import punch_holes
from faults.disk.tracked_file import ZEROS


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux frees parts of a file")
def test_punching_holes_frees_space_and_keeps_content(tmp_path: Path) -> None:
    content = b"written" + ZEROS * 3 + b"the end"
    file = tmp_path / "member" / "log"
    file.parent.mkdir()
    file.write_bytes(content)
    before = file.stat().st_blocks
    punch_holes(tmp_path)
    assert file.read_bytes() == content
    assert file.stat().st_blocks < before
