"""Reclaims the disk space that programs preallocate with zeros. etcd preallocates 2 x 64 MB per member."""

from __future__ import annotations

import contextlib
import ctypes
import sys
from collections.abc import Callable
from pathlib import Path
from typing import BinaryIO

KEEP_SIZE, PUNCH_HOLE = 1, 2
"""Flags of fallocate(2)."""
ZEROS = bytes(1024 * 1024)


def punch_holes(folder: Path) -> None:
    """Deallocate all-zero blocks in the files under `folder`, where supported. Contents do not change."""
    if sys.platform != "linux":
        return
    fallocate = ctypes.CDLL(None).fallocate
    fallocate.argtypes = (ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64)
    for path in folder.rglob("*"):
        if path.is_file() and not path.is_symlink() and path.stat().st_size > len(ZEROS):
            with contextlib.suppress(OSError), path.open("r+b", buffering=0) as file:
                _punch_file(file, fallocate)


def _punch_file(file: BinaryIO, fallocate: Callable[..., int]) -> None:
    offset = 0
    while chunk := file.read(len(ZEROS)):
        if chunk == ZEROS[: len(chunk)]:
            fallocate(file.fileno(), PUNCH_HOLE | KEEP_SIZE, offset, len(chunk))
        offset += len(chunk)
