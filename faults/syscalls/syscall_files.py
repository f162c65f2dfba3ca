"""Lookup, through /proc, of the files that an intercepted system call refers to."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from faults.syscalls.seccomp import O_DSYNC, Call

AT_FDCWD = -100 & 0xFFFFFFFF
O_TMPFILE = 0o20000000
PATH_MAX = 4096


class Name(NamedTuple):
    """A file name relative to a directory descriptor. The file may not exist yet."""

    folder: int
    name: str


def sync_open_target(call: Call) -> Name | None:
    """Return the name that the call opens, if it uses O_SYNC or O_DSYNC. Raises OSError."""
    folder, pointer, flags, *_ = call.arguments if call.name != "open" else (AT_FDCWD, *call.arguments)
    if call.name == "openat2":
        flags = int.from_bytes(_read_memory(call, flags, 8), "little")
    if not flags & O_DSYNC:
        return None
    if flags & O_TMPFILE:
        raise OSError("an O_TMPFILE file has no name")
    name = os.fsdecode(_read_memory(call, pointer, PATH_MAX).partition(b"\0")[0])
    folder &= 0xFFFFFFFF
    start = "root" if name.startswith("/") else "cwd" if folder == AT_FDCWD else f"fd/{folder}"
    parent, name = os.path.split(f"/proc/{call.thread}/{start}/{name}")
    return Name(os.open(parent, os.O_PATH), name)


def open_synced_files(call: Call) -> Iterator[int]:
    """Yield a new descriptor for each file that the call syncs or writes. Raises OSError."""
    if call.name != "msync":
        yield _open(f"/proc/{call.thread}/fd/{call.arguments[0]}")
        return
    begin, length, *_ = call.arguments
    with Path(f"/proc/{call.thread}/maps").open() as maps:
        mapped = [line.rstrip("\n").split(maxsplit=5) for line in maps]
    for span, *_, path in (fields for fields in mapped if len(fields) == 6 and fields[5].startswith("/")):
        first, last = (int(address, 16) for address in span.split("-"))
        if first < begin + length and begin < last:
            # Skip deleted files: they cannot survive a power loss.
            with contextlib.suppress(FileNotFoundError):
                yield _open(f"/proc/{call.thread}/root{path}")


def look_up(name: Name) -> int | None:
    """Open the named file, or return None if it does not exist. Raises OSError."""
    with contextlib.suppress(FileNotFoundError):
        return _open(name.name, name.folder)
    return None


def _open(path: str, folder: int | None = None) -> int:
    # Without O_NONBLOCK, opening a FIFO would wait for a writer.
    return os.open(path, os.O_RDONLY | os.O_NONBLOCK, dir_fd=folder)


def _read_memory(call: Call, pointer: int, length: int) -> bytes:
    with Path(f"/proc/{call.thread}/mem").open("rb", buffering=0) as memory:
        return os.pread(memory.fileno(), length, pointer)
