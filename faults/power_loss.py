"""What of its files a process has made sure of, and taking the rest away: a loss of power, as far as it can be had.

kill -9 loses nothing that was written, because the kernel still has it. So it never shows a server that acknowledges
first and syncs later. What a loss of power may leave of a file is whatever was synced, and any part of what was written
after that. Here it leaves none of the latter, in each file that was only appended to.

* Each true sync of a file notes how long the file is, and goes on with a checksum over what was added. If the checksum
  still fits when the power goes, nothing of all that was written over, and the file is cut back to that length.
* If it does not fit, the file was written in place, as databases do with their pages. Nobody here knows what it was
  like when it was synced, so it is left as it is, and so is one that grows too fast to be followed.
* A file that was never synced is emptied.
* A file that was ever opened with O_SYNC or O_DSYNC, or written to by `pwritev2` with RWF_SYNC or RWF_DSYNC, is left as
  it is: what was written so is durable without a sync, and nobody here knows which part of the file that is.
* After `sync` and `syncfs` all files count as synced. `sync_file_range` and O_DIRECT promise nothing of that kind.

Whatever is left after that could have been left by a real loss of power, so a server that forgets what it acknowledged
is convicted rightly. (nats-server keeps all acknowledged messages after kill -9. After this it has lost them, unless it
runs with `sync_interval: always`.) The reverse is not true: a server that passes may still rely on an order in which
the kernel happens to write, on a name that it never synced in its folder, or on files that are left as they are.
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

FASTEST_BYTES = 16 << 20
"""A file that has grown by more between two syncs is not followed: reading it would hold up who waits for the sync."""
CHUNK_BYTES = 1 << 20


GET_GENERATION = 0x80087601
Identity = tuple[int, int, bytes]
"""Of a file: its device, its inode, and which file that inode is by now: a new file may get that of a deleted one."""


class Known(NamedTuple):
    """A file when it was last synced."""

    length: int
    checksum: int | None
    """Of all of it; None if it is not followed."""


class Lost(NamedTuple):
    """What a loss of power has done to a folder."""

    bytes_of: dict[Path, int]
    """How many each file has lost."""
    left: list[Path]
    """Files that were left as they were: written in place, or durable without a sync."""


class SyncTracker:
    """What is known of the files that one process has synced."""

    def __init__(self) -> None:
        self.files: dict[Identity, Known] = {}
        self.written_durably: set[Identity] = set()
        """Files of which some writes were durable without a sync."""
        self.others = False
        """Whether other files are durable, and nobody knows which. Then none is cut."""

    def outlived(self, newer: SyncTracker) -> None:
        """The process has ended, and another has gone on with its files."""
        self.files |= newer.files
        self.written_durably |= newer.written_durably
        self.others |= newer.others

    def settle(self, folder: Path) -> None:
        """All that is in this folder has been there for long."""
        for path in _files(folder):
            with contextlib.suppress(FileNotFoundError), path.open("rb", buffering=0) as file:
                self.note(file.fileno())

    def note_written_durably(self, file: int) -> None:
        """What is written to this open file may be durable without a sync. Raises OSError."""
        self.written_durably.add(_identity(file))

    def note(self, file: int | None) -> None:
        """This open file is being synced; None is one that nobody could see. Raises OSError."""
        if file is None:
            self.others = True
            return
        found = os.fstat(file)
        if not stat.S_ISREG(found.st_mode):
            return
        key, length = _identity(file), found.st_size
        former = self.files.get(key, Known(0, 0))
        if length < former.length:
            former = Known(0, 0)
        followed = former.checksum is not None and length - former.length <= FASTEST_BYTES
        self.files[key] = Known(length, _checksum(file, former, length) if followed else None)

    def discard_unsynced(self, folder: Path) -> Lost:
        """Take from the files in this folder what was not synced. Nobody may be writing there."""
        lost = Lost({}, [])
        for path in _files(folder):
            with path.open("r+b", buffering=0) as file:
                found, key = os.fstat(file.fileno()), _identity(file.fileno())
                followed = not self.others and key not in self.written_durably
                known = self.files.get(key, Known(0, 0)) if followed else Known(0, None)
                if known.checksum is None or _checksum(file.fileno(), Known(0, 0), known.length) != known.checksum:
                    lost.left.append(path)
                elif found.st_size > known.length:
                    file.truncate(known.length)
                    lost.bytes_of[path] = found.st_size - known.length
        return lost


def _identity(file: int) -> Identity:
    found, generation = os.fstat(file), bytearray(8)
    with contextlib.suppress(OSError):  # Where a file system counts none, it gives each file another inode.
        fcntl.ioctl(file, GET_GENERATION, generation)
    return found.st_dev, found.st_ino, bytes(generation)


def _files(folder: Path) -> Iterator[Path]:
    return (path for path in sorted(folder.rglob("*")) if path.is_file() and not path.is_symlink())


def _checksum(file: int, known: Known, length: int) -> int:
    """Of the file's first `length` bytes, of which some are `known`."""
    at, checksum = known.length, known.checksum or 0
    while at < length and (read := os.pread(file, min(CHUNK_BYTES, length - at), at)):
        at, checksum = at + len(read), zlib.crc32(read, checksum)
    return checksum
