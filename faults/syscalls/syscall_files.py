"""The meaning of intercepted system calls for a `SyncTracker`. Their files are looked up through /proc."""

import contextlib
import mmap
import os
import stat
import struct
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from faults.disk.power_loss import SyncTracker
from faults.disk.tracked_file import WHOLE_FILE
from faults.syscalls.seccomp import O_DSYNC, RWF_DSYNC, RWF_SYNC, Call

AT_FDCWD = -100 & 0xFFFFFFFF
PATH_MAX = 4096
IOCB = struct.Struct("=12xIH2xI")
"""The flags, operation and descriptor in a request of Linux AIO."""
IOCB_SYNCS = (2, 3)
BYPASSES = {"pwritev2": "RWF_DSYNC", "sync_file_range": "sync_file_range", "fcntl": "O_DIRECT", "ioctl": "a reflink"}
"""The calls on a descriptor after which data can be on the disk without a sync, each with its name for the user."""
BY_NAME: Mapping[str, str] = {
    **dict.fromkeys(("open", "openat", "openat2", "creat", "symlink", "symlinkat"), "create"),
    **dict.fromkeys(("rename", "renameat", "renameat2"), "rename"),
    **dict.fromkeys(("link", "linkat"), "link"),
    **dict.fromkeys(("unlink", "unlinkat", "rmdir"), "remove"),
    **dict.fromkeys(("mkdir", "mkdirat"), "mkdir"),
    "truncate": "truncate",
}
"""The kind of each system call that takes paths."""
BY_DESCRIPTOR: Mapping[str, str] = {
    **dict.fromkeys(("fsync", "fdatasync", "msync"), "sync"),
    "ftruncate": "truncate",
    "fallocate": "allocate",
}
RENAME_EXCHANGE, MAX_FILE_BYTES = 2, 1 << 44
PARTLY_FOLLOWED = {
    "msync": ("mmap", "a full disk does not fail such writes, and they have no crash points"),
    "io_submit": ("asynchronous I/O", "such writes and syncs are never delayed or failed"),
    "io_uring_setup": ("io_uring", "the bench refuses it, so only the program's fallback runs"),
    **{name: (f"the call {name}", "it is never delayed or failed") for name in ("sync", "syncfs")},
}
"""The calls that show an entry of `SyncTracker.not_followed`."""


class _Opening(NamedTuple):
    """A file that is being opened with O_SYNC or O_DIRECT, and may not exist yet."""

    folder: int
    name: str
    is_durable: bool


class SyncRecorder:
    """Reports the calls of one incarnation to a tracker, each before it runs."""

    def __init__(self, tracker: SyncTracker) -> None:
        self._tracker = tracker
        self._opening: dict[int, _Opening] = {}
        """Keyed by thread."""
        tracker.record_start()

    def close(self) -> None:
        """Record the exit of the incarnation."""
        self._resolve_opens()
        while self._opening:
            os.close(self._opening.popitem()[1].folder)
        self._tracker.record_exit()

    def record(self, call: Call) -> None:
        """Record a call that is about to run."""
        self._resolve_opens()  # Before a rename, or this thread's next open.
        if gap := PARTLY_FOLLOWED.get(call.name):
            self._tracker.not_followed.update([gap])
        with self._following():
            if call.name in ("fsync", "fdatasync", "msync"):
                for path, span in synced_files(call):
                    self._sync(path, call, span)
            elif call.name in ("sync", "syncfs"):
                self._tracker.record_sync_all()
            elif call.name in BYPASSES and (call.name != "fcntl" or call.arguments[2] & os.O_DIRECT):
                path = descriptor_path(call, call.arguments[0])
                self._tracker.record_bypass(path, BYPASSES[call.name], is_durable=call.name == "pwritev2")
            elif call.name == "io_submit":
                self._record_aio(call)
            else:
                self._record_change(call)
                if call.name.startswith("open"):
                    self._record_open(call)

    def record_failure(self, call: Call) -> bool:
        """Record a sync that is about to fail. Return False if it must succeed, and the next one fail instead."""
        self._resolve_opens()
        with self._following():
            return all([self._tracker.record_failed_sync(*file) for file in synced_files(call)])  # noqa: C419
        return True

    def _sync(self, path: Path, call: Call, span: range = WHOLE_FILE) -> None:
        try:
            self._tracker.record_sync(path, span, data_only=call.name in ("fdatasync", "msync"))
        except FileNotFoundError:
            if call.name == "msync":  # The mapped file has another name by now, or none.
                self._tracker.record_sync_all()

    def _record_aio(self, call: Call) -> None:
        _, count, pointers, *_ = call.arguments
        for (pointer,) in struct.iter_unpack("=Q", read_memory(call, pointers, 8 * min(count, 1 << 16))):
            flags, operation, descriptor = IOCB.unpack(read_memory(call, pointer, IOCB.size))
            if operation in IOCB_SYNCS:
                self._sync(descriptor_path(call, descriptor), call)
            elif flags & (RWF_DSYNC | RWF_SYNC):
                self._tracker.record_bypass(descriptor_path(call, descriptor), "RWF_DSYNC", is_durable=True)

    def _record_change(self, call: Call) -> None:
        (kind, paths), (first, second, third, fourth, fifth, _) = kind_and_paths(call), call.arguments
        if paths and kind in ("truncate", "allocate"):
            path = descriptor_path(call, first) if call.name in BY_DESCRIPTOR else paths[0]
            size = {"truncate": second, "ftruncate": second, "fallocate": third + fourth}.get(call.name, 0)
            kind = "reserve" if call.name == "fallocate" and second else kind
            may_write = path.lstat().st_mode & stat.S_IWUSR if call.name in BY_DESCRIPTOR else os.access(path, os.W_OK)
            if may_write and 0 <= size < MAX_FILE_BYTES:  # Otherwise the call fails.
                self._tracker.record_size(kind, path, size, descriptor_path(call, 0).parent)
        elif paths:
            self._tracker.record_name(
                "exchange" if call.name == "renameat2" and fifth & RENAME_EXCHANGE else kind, paths
            )

    def _record_open(self, call: Call) -> None:
        folder, pointer, flags, *_ = call.arguments if call.name != "open" else (AT_FDCWD, *call.arguments)
        if call.name == "openat2":
            flags = int.from_bytes(read_memory(call, flags, 8), "little")
        if not flags & (O_DSYNC | os.O_DIRECT) or not flags & (os.O_WRONLY | os.O_RDWR):
            return
        if flags & os.O_TMPFILE == os.O_TMPFILE:
            raise OSError("an O_TMPFILE file has no name")
        if call.thread in self._opening:  # The previous file was deleted or never created.
            os.close(self._opening.pop(call.thread).folder)
        path = named_path(call, folder, pointer)
        self._opening[call.thread] = _Opening(os.open(path.parent, os.O_PATH), path.name, bool(flags & O_DSYNC))
        self._resolve_opens()

    def _resolve_opens(self) -> None:
        """Record the files that have come to exist since their open."""
        for thread, (folder, name, is_durable) in list(self._opening.items()):
            with self._following():
                path, interface = Path(f"/proc/self/fd/{folder}/{name}"), "O_SYNC" if is_durable else "O_DIRECT"
                self._tracker.record_bypass(path, interface, is_durable=is_durable)
                os.close(self._opening.pop(thread).folder)

    @contextlib.contextmanager
    def _following(self) -> Iterator[None]:
        """Report errors in following a call to the tracker, unless the file or the process does not exist."""
        try:
            yield
        except (FileNotFoundError, NotADirectoryError, ProcessLookupError):
            pass
        except (OSError, OverflowError, struct.error) as error:
            self._tracker.record_unknown_sync(str(error))


def kind_and_paths(call: Call) -> tuple[str, list[Path]]:
    """Return the kind of the call and the real paths of its files, or no paths if it changes nothing."""
    if call.name in BY_DESCRIPTOR:
        files = (
            [path for path, _ in synced_files(call)]
            if call.name == "msync"
            else [descriptor_path(call, call.arguments[0])]
        )
        return BY_DESCRIPTOR[call.name], [file.resolve() for file in files[:1]]
    if (kind := BY_NAME.get(call.name)) is None:
        return "", []
    has_folders = call.name.endswith(("at", "at2")) and call.name != "creat"
    first, second, third, fourth, *_ = call.arguments[call.name.startswith("symlink") :]
    names = [(first, second), (third, fourth)] if has_folders else [(AT_FDCWD, first), (AT_FDCWD, second)]
    given = (named_path(call, *name) for name in names[: 2 if kind in ("rename", "link") else 1])
    paths = [Path(os.path.realpath(path.parent), path.name) for path in given]  # The file itself may be a link.
    exists = os.path.lexists(paths[0])
    if kind != "create":
        return kind, paths if exists != (kind == "mkdir") else []
    if call.name.startswith("symlink"):
        return kind, [] if exists else paths
    flags = os.O_CREAT | os.O_TRUNC if call.name == "creat" else third if has_folders else second
    flags = int.from_bytes(read_memory(call, flags, 8), "little") if call.name == "openat2" else flags
    if exists:
        return "truncate", paths if flags & (os.O_TRUNC | os.O_EXCL) == os.O_TRUNC else []
    return kind, paths if flags & os.O_CREAT else []


def descriptor_path(call: Call, descriptor: int) -> Path:
    """Return a path that leads to the caller's open file."""
    return Path(f"/proc/{call.thread}/fd/{descriptor & 0xFFFFFFFF}")


def named_path(call: Call, folder: int, pointer: int) -> Path:
    """Return a path for the name at `pointer`, relative to the caller's descriptor `folder`. Raises OSError."""
    name = os.fsdecode(read_memory(call, pointer, PATH_MAX).partition(b"\0")[0])
    if name.startswith("/proc/self/"):
        return Path(name.replace("self", str(call.thread), 1))
    folder &= 0xFFFFFFFF
    start = "root" if name.startswith("/") else "cwd" if folder == AT_FDCWD else f"fd/{folder}"
    return Path(f"/proc/{call.thread}/{start}/{name}")


def synced_files(call: Call) -> list[tuple[Path, range]]:
    """Return a path to each file of an fsync, fdatasync or msync, with the bytes that it covers. Raises OSError."""
    if call.name != "msync":
        return [(descriptor_path(call, call.arguments[0]), WHOLE_FILE)]
    begin, length, *_ = call.arguments
    files, end = [], begin + length + -length % mmap.PAGESIZE
    if begin % mmap.PAGESIZE:  # The kernel rejects the call.
        return []
    for line in os.fsdecode(Path(f"/proc/{call.thread}/maps").read_bytes()).splitlines():
        addresses, access, offset, _, inode, *name = line.split(maxsplit=5)
        first, last = (int(address, 16) for address in addresses.split("-"))
        if max(first, begin) < min(last, end) and name and "s" in access:
            path, shift = _mapped_file(call, name[0], int(inode)), int(offset, 16) - first
            span = range(max(first, begin) + shift, min(last, end) + shift)
            files.append(
                (path, WHOLE_FILE if 0 in span and path.exists() and path.stat().st_size <= span.stop else span)
            )
    return files


def _mapped_file(call: Call, name: str, inode: int) -> Path:
    """Return a path to a mapped file. A removed one can only be reached if the caller has kept it open."""
    for descriptor in descriptor_path(call, 0).parent.iterdir() if name.endswith(" (deleted)") else ():
        with contextlib.suppress(FileNotFoundError):
            if descriptor.stat().st_ino == inode:
                return descriptor
    return Path(f"/proc/{call.thread}/root{name}")


def read_memory(call: Call, pointer: int, length: int) -> bytes:
    """Return up to `length` bytes of the caller's memory. Raises OSError."""
    with Path(f"/proc/{call.thread}/mem").open("rb", buffering=0) as memory:
        data = os.pread(memory.fileno(), length, pointer)
    if length and not data:
        raise ProcessLookupError("the caller has exited")
    return data
