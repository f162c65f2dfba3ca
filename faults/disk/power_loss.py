"""Power loss emulation: discards the data that a process has not synced.

kill -9 leaves the page cache intact, so it cannot expose a server that acknowledges before it syncs. This module
truncates append-only files to their synced length:

* Each sync records the file's length and extends a checksum. If the checksum still matches at power loss, the file is
  truncated to that length.
* A file that was overwritten in place, grew too fast to track or is unreadable is left alone: its synced
  content is unknown.
* A file that was never synced is emptied.
* A file ever written with O_SYNC, O_DSYNC, RWF_SYNC or RWF_DSYNC is left alone: an unknown part of it is durable.
* `sync` and `syncfs` sync all files. `sync_file_range` and O_DIRECT guarantee nothing.

A real power loss could produce every such result, so a lost acknowledged write is a real bug. (nats-server survives
kill -9 but loses messages here, unless it runs with `sync_interval: always`.) A server that passes may still depend on
writeback order, on an unsynced directory entry, or on a file that is left alone.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import stat
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

MAX_GROWTH_BYTES = 16 << 20
"""A file that grows by more between two syncs is not tracked, because reading it would stall the process."""
CHUNK_BYTES = 1 << 20


FS_IOC_GETVERSION = 0x80087601
FileId = tuple[int, int, bytes]
"""Device, inode and inode generation. The generation distinguishes files that reuse an inode."""


class SyncedState(NamedTuple):
    """The state of a file at its last sync."""

    length: int
    checksum: int | None
    """None if the file is not tracked."""


class DataLoss(NamedTuple):
    """The effect of a power loss on a folder."""

    lost_bytes: dict[Path, int]
    skipped: list[Path]
    """Files left intact because their synced content is unknown."""


class SyncTracker:
    """A record of the files synced by one process or, after `merge`, by successive processes."""

    def __init__(self) -> None:
        self.files: dict[FileId, SyncedState] = {}
        self.written_durably: set[FileId] = set()
        """Files with synchronous writes, such as by O_SYNC."""
        self.unknown_file_synced = False
        """Whether an unidentified file was synced. If so, no file is truncated."""

    def merge(self, newer: SyncTracker) -> None:
        self.files |= newer.files
        self.written_durably |= newer.written_durably
        self.unknown_file_synced |= newer.unknown_file_synced

    def mark_all_synced(self, folder: Path) -> None:
        for path in _files(folder):
            with contextlib.suppress(FileNotFoundError, PermissionError), path.open("rb", buffering=0) as file:
                self.record_sync(file.fileno())

    def record_sync_write(self, file: int) -> None:
        """Record that the file may receive synchronous writes. Raises OSError."""
        self.written_durably.add(_file_id(file))

    def record_sync(self, file: int | None, length: int | None = None) -> None:
        """Record a sync of a descriptor's first `length` bytes, or of an unidentified file if None. Raises OSError."""
        if file is None:
            self.unknown_file_synced = True
            return
        info = os.fstat(file)
        if not stat.S_ISREG(info.st_mode):
            return
        key, length = _file_id(file), info.st_size if length is None else min(length, info.st_size)
        previous = self.files.get(key, SyncedState(0, 0))
        if length < previous.length:
            previous = SyncedState(0, 0)
        tracked = previous.checksum is not None and length - previous.length <= MAX_GROWTH_BYTES
        self.files[key] = SyncedState(length, _checksum(file, previous, length) if tracked else None)

    def discard_unsynced(self, folder: Path) -> DataLoss:
        """Truncate the folder's files to their synced length. No process may be writing to them."""
        lost = DataLoss({}, [])
        for path in _files(folder):
            if not os.access(path, os.R_OK):
                lost.skipped.append(path)
                continue
            with path.open("rb", buffering=0) as file:
                info, key = os.fstat(file.fileno()), _file_id(file.fileno())
                tracked = not self.unknown_file_synced and key not in self.written_durably
                synced = self.files.get(key, SyncedState(0, 0)) if tracked else SyncedState(0, None)
                if (
                    synced.checksum is None
                    or _checksum(file.fileno(), SyncedState(0, 0), synced.length) != synced.checksum
                ):
                    lost.skipped.append(path)
                elif info.st_size > synced.length:
                    _truncate(path, synced.length)
                    lost.lost_bytes[path] = info.st_size - synced.length
        return lost


def _truncate(path: Path, length: int) -> None:
    """Truncate a file, even a read-only one such as a sealed log segment."""
    mode = path.stat().st_mode
    path.chmod(mode | stat.S_IWUSR)
    os.truncate(path, length)
    path.chmod(mode)


def _file_id(file: int) -> FileId:
    info, generation = os.fstat(file), bytearray(8)
    with contextlib.suppress(OSError):  # File systems without generations do not reuse inodes.
        fcntl.ioctl(file, FS_IOC_GETVERSION, generation)
    return info.st_dev, info.st_ino, bytes(generation)


def _files(folder: Path) -> Iterator[Path]:
    return (path for path in sorted(folder.rglob("*")) if path.is_file() and not path.is_symlink())


def _checksum(file: int, synced: SyncedState, length: int) -> int:
    """Return the checksum of the first `length` bytes, continuing from `synced`."""
    offset, checksum = synced.length, synced.checksum or 0
    while offset < length and (chunk := os.pread(file, min(CHUNK_BYTES, length - offset), offset)):
        offset, checksum = offset + len(chunk), zlib.crc32(chunk, checksum)
    return checksum
