"""Room on a disk that files take and do not use: a program may fill with zeros what it may once need. etcd does so with
64 MB at a time, twice for each member."""

from __future__ import annotations

import contextlib
import ctypes
import sys
from collections.abc import Callable
from pathlib import Path
from typing import BinaryIO

KEEP_SIZE, PUNCH_HOLE = 1, 2
"""What fallocate(2) calls them."""
ZEROS = bytes(1024 * 1024)


def punch_holes(folder: Path) -> None:
    """Free what has nothing but zeros in the files below `folder`, where the file system can. They read as before."""
    if sys.platform != "linux":
        return
    fallocate = ctypes.CDLL(None).fallocate
    fallocate.argtypes = (ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64)
    for path in folder.rglob("*"):
        if path.is_file() and not path.is_symlink() and path.stat().st_size > len(ZEROS):
            with contextlib.suppress(OSError), path.open("r+b", buffering=0) as file:
                _give_back(file, fallocate)


def _give_back(file: BinaryIO, fallocate: Callable[..., int]) -> None:
    at = 0
    while piece := file.read(len(ZEROS)):
        if piece == ZEROS[: len(piece)]:
            fallocate(file.fileno(), PUNCH_HOLE | KEEP_SIZE, at, len(piece))
        at += len(piece)
