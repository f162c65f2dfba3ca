"""Which files a waiting system call is about (`faults.seccomp`), looked up through /proc while its caller waits."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from faults.seccomp import O_DSYNC, Call

AT_FDCWD = -100 & 0xFFFFFFFF
O_TMPFILE = 0o20000000
LONGEST_PATH = 4096


class Name(NamedTuple):
    """A name in an open folder. A file of this name may not exist yet."""

    folder: int
    name: str


def written_durably(call: Call) -> Name | None:
    """The name that this call opens with O_SYNC or O_DSYNC; None if it opens without. Raises OSError."""
    folder, at, flags, *_ = call.arguments if call.name != "open" else (AT_FDCWD, *call.arguments)
    if call.name == "openat2":
        flags = int.from_bytes(_memory(call, flags, 8), "little")
    if not flags & O_DSYNC:
        return None
    if flags & O_TMPFILE:
        raise OSError("it gets a name later, or never")
    name = os.fsdecode(_memory(call, at, LONGEST_PATH).partition(b"\0")[0])
    folder &= 0xFFFFFFFF
    start = "root" if name.startswith("/") else "cwd" if folder == AT_FDCWD else f"fd/{folder}"
    parent, name = os.path.split(f"/proc/{call.thread}/{start}/{name}")
    return Name(os.open(parent, os.O_PATH), name)


def saved(call: Call) -> Iterator[int]:
    """Open each file that this call makes durable, or writes to. Raises OSError."""
    if call.name != "msync":
        yield _open(f"/proc/{call.thread}/fd/{call.arguments[0]}")
        return
    begin, length, *_ = call.arguments
    with Path(f"/proc/{call.thread}/maps").open() as maps:
        mapped = [line.rstrip("\n").split(maxsplit=5) for line in maps]
    for span, *_, path in (fields for fields in mapped if len(fields) == 6 and fields[5].startswith("/")):
        first, last = (int(address, 16) for address in span.split("-"))
        if first < begin + length and begin < last:
            # A deleted file is lost in any case.
            with contextlib.suppress(FileNotFoundError):
                yield _open(f"/proc/{call.thread}/root{path}")


def look_up(name: Name) -> int | None:
    """Open the file of this name; None if there is none. Raises OSError."""
    with contextlib.suppress(FileNotFoundError):
        return _open(name.name, name.folder)
    return None


def _open(path: str, folder: int | None = None) -> int:
    # Not to wait for the other end of a pipe.
    return os.open(path, os.O_RDONLY | os.O_NONBLOCK, dir_fd=folder)


def _memory(call: Call, at: int, length: int) -> bytes:
    with Path(f"/proc/{call.thread}/mem").open("rb", buffering=0) as memory:
        return os.pread(memory.fileno(), length, at)
