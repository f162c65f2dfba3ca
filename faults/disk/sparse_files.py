"""Hole punching for files that are preallocated with zeros. etcd preallocates 2 x 64 MB per member."""

import contextlib
import ctypes
import os
from itertools import groupby
from pathlib import Path

from faults.disk.chunk_file import CHUNK_BYTES
from faults.disk.own_files import OwnFiles, data_files
from faults.disk.tracked_file import ZEROS, data_spans
from faults.host import host

FALLOC_FL_KEEP_SIZE = 1
FALLOC_FL_PUNCH_HOLE = 2


def copy_data(source: Path, target: Path, max_bytes: int) -> None:
    """Copy a sparse file and keep its holes. Do nothing if it has more than `max_bytes` of data."""
    with source.open("rb", buffering=0) as original:
        size = os.fstat(original.fileno()).st_size
        spans = data_spans(original.fileno(), size)
        if sum(spans.values()) > max_bytes:
            return
        target.parent.mkdir(parents=True, exist_ok=True)
        with target.open("wb", buffering=0) as copy:
            copy.truncate(size)
            for offset, length in spans.items():
                os.pwrite(copy.fileno(), os.pread(original.fileno(), length, offset), offset)


def punch_holes(folder: Path) -> None:
    """Deallocate each all-zero megabyte of a node's own data files, where supported. Contents do not change."""
    if "punched_holes" in host.LACKS:
        return
    own = OwnFiles(folder.parent)
    for path, info in data_files(folder).items():
        if info.st_size > len(ZEROS) and path in own:
            with contextlib.suppress(OSError), path.open("r+b", buffering=0) as file:
                _punch_file(file.fileno())


def _punch_file(file: int) -> None:
    fallocate = ctypes.CDLL(None).fallocate
    fallocate.argtypes = (ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64)
    size = os.fstat(file).st_size
    spans = data_spans(file, size)  # Preallocated space that was never written is not among them, and is not read.

    def is_zero(offset: int) -> bool:
        return offset not in spans or ZEROS.startswith(os.pread(file, spans[offset], offset))

    for are_zero, adjacent in groupby(range(0, size, CHUNK_BYTES), is_zero):
        if are_zero:  # Each call is a transaction of the file system's journal.
            offsets = list(adjacent)
            fallocate(file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, offsets[0], len(offsets) * CHUNK_BYTES)
