"""Reporting of intercepted file syscalls to the `SyncTracker`, which determines what a power loss discards."""

import contextlib
import errno
import mmap
import os
import stat
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from faults.disk.power_loss import SyncTracker
from faults.disk.tracked_file import WHOLE_FILE, round_up
from faults.syscalls.aio import aio_requests
from faults.syscalls.seccomp import INT_MASK, O_DSYNC, RWF_DSYNC, RWF_SYNC, UNREADABLE, Syscall, as_path

FSYNC_CALLS = ("fsync", "fdatasync", "msync")
BYPASSES = {"pwritev2": "RWF_DSYNC", "sync_file_range": "sync_file_range", "fcntl": "O_DIRECT"}
"""The calls that let data reach the disk without an fsync, each with the name that reports show."""
REFUSED = {"io_uring_setup": errno.EPERM, "ioctl": errno.EOPNOTSUPP}
"""The calls that would hide writes from the tracker, each with the error after which programs use a fallback.

The only intercepted `ioctl` is a reflink, which `cp` tries first. ext4 has none, and returns the same error.
"""
ALL_SYNC_FILE_RANGE_FLAGS = 7
PATH_CALL_KINDS: Mapping[str, str] = {
    **dict.fromkeys(("open", "openat", "openat2", "creat", "symlink", "symlinkat"), "create"),
    **dict.fromkeys(("rename", "renameat", "renameat2"), "rename"),
    **dict.fromkeys(("link", "linkat"), "link"),
    **dict.fromkeys(("unlink", "unlinkat", "rmdir"), "remove"),
    **dict.fromkeys(("mkdir", "mkdirat"), "mkdir"),
    "truncate": "truncate",
}
DESCRIPTOR_CALL_KINDS: Mapping[str, str] = {
    **dict.fromkeys(FSYNC_CALLS, "sync"),
    "ftruncate": "truncate",
    "fallocate": "allocate",
}
RENAME_EXCHANGE = 2
"""The flag by which `renameat2` swaps two names."""
MAX_FILE_BYTES = 1 << 44
"""ext4's limit of 16 TiB."""
PARTLY_TRACKED = {
    "msync": ("mmap", "a full disk does not fail such writes, and they have no crash points"),
    "io_submit": ("asynchronous I/O", "a full disk does not fail such writes, and they have no crash points"),
    "io_uring_setup": ("io_uring", "the bench refuses it, so only the program's fallback runs"),
    **{name: (f"the call {name}", "it is never delayed or failed") for name in ("sync", "syncfs")},
}
"""The calls that escape some disk faults, each with the interface and the consequence that reports show."""


class _PendingOpen(NamedTuple):
    """A file that is being opened with O_SYNC or O_DIRECT, and may not exist yet."""

    folder: int
    name: str
    is_durable: bool


class SyncRecorder:
    """A recorder of a program's file syscalls, from which a `SyncTracker` determines what a power loss discards."""

    def __init__(self, tracker: SyncTracker) -> None:
        self._tracker = tracker
        self._opens_by_thread: dict[int, _PendingOpen] = {}
        tracker.record_start()

    def close(self) -> None:
        """Record that the program has exited."""
        self._resolve_opens()
        while self._opens_by_thread:
            _, opening = self._opens_by_thread.popitem()
            os.close(opening.folder)
        self._tracker.record_exit()

    def record(self, call: Syscall) -> None:
        """Record how a syscall that is about to run syncs or changes files, for a later power loss."""
        self._resolve_opens()  # Before a rename, or this thread's next open.
        if call.name in PARTLY_TRACKED:
            interface, consequence = PARTLY_TRACKED[call.name]
            self._tracker.untracked[interface] = consequence
        with self._reporting_errors():
            if call.name in FSYNC_CALLS:
                for path, span in synced_files(call):
                    self._sync(path, call, span)
            elif call.name in ("sync", "syncfs"):
                self._tracker.record_sync_all()
            elif call.name in BYPASSES and _bypasses_sync(call):
                self._tracker.record_bypass(call.file, BYPASSES[call.name], is_durable=call.name == "pwritev2")
            elif call.name == "io_submit":
                self._record_aio(call)
            else:
                self._record_change(call)
                if call.name.startswith("open"):
                    self._record_open(call)

    def record_failure(self, call: Syscall) -> bool:
        """Discard unsynced data for a failing fsync. Return False if that is impossible, so the fsync must succeed."""
        self._resolve_opens()
        with self._reporting_errors():
            can_fail = [self._tracker.record_failed_sync(path, span) for path, span in synced_files(call)]
            return all(can_fail)
        return True

    def _sync(self, path: Path, call: Syscall, span: range = WHOLE_FILE) -> None:
        try:
            self._tracker.record_sync(path, span, data_only=call.name in ("fdatasync", "msync"))
        except FileNotFoundError:
            if call.name == "msync":  # The mapped file has another name by now, or none.
                self._tracker.record_sync_all()

    def _record_aio(self, call: Syscall) -> None:
        for request in aio_requests(call):
            path = call.descriptor_path(request.descriptor)
            if request.is_sync:
                self._sync(path, call)
            elif request.flags & (RWF_DSYNC | RWF_SYNC):
                self._tracker.record_bypass(path, "RWF_DSYNC", is_durable=True)

    def _record_change(self, call: Syscall) -> None:
        kind, paths = kind_and_paths(call)
        if not paths:
            return
        if kind in ("truncate", "allocate"):
            self._record_size(call, kind, paths[0])
        elif call.name == "renameat2" and call.arguments[4] & RENAME_EXCHANGE:
            self._tracker.record_name("exchange", paths)
        else:
            self._tracker.record_name(kind, paths)

    def _record_size(self, call: Syscall, kind: str, path: Path) -> None:
        if call.name == "fallocate":
            _, mode, offset, length, *_ = call.arguments
            size = offset + length
            if mode:
                kind = "reserve"
        elif call.name in ("truncate", "ftruncate"):
            size = call.arguments[1]
        else:  # An open with O_TRUNC
            size = 0
        if call.name in DESCRIPTOR_CALL_KINDS:
            path = call.file
            may_write = _allows_writing(path)
        else:
            may_write = os.access(path, os.W_OK)
        if may_write and 0 <= size < MAX_FILE_BYTES:  # Otherwise the call fails.
            self._tracker.record_size(kind, path, size, call.descriptors_folder())

    def _record_open(self, call: Syscall) -> None:
        flags = call.open_flags()
        if not flags & (O_DSYNC | os.O_DIRECT) or not flags & (os.O_WRONLY | os.O_RDWR):
            return
        if flags & os.O_TMPFILE == os.O_TMPFILE:
            raise OSError("an O_TMPFILE file has no name")
        if call.thread in self._opens_by_thread:  # The previous file was deleted or never created.
            os.close(self._opens_by_thread.pop(call.thread).folder)
        (path,) = call.named_paths()
        if flags & os.O_CREAT and flags & os.O_EXCL and os.path.lexists(path):  # The call fails.
            return
        parent = os.open(path.parent, os.O_PATH)
        self._opens_by_thread[call.thread] = _PendingOpen(parent, path.name, is_durable=bool(flags & O_DSYNC))
        self._resolve_opens()

    def _resolve_opens(self) -> None:
        """Exempt from power loss the files that were being opened with O_SYNC or O_DIRECT, once they exist."""
        for thread, (folder, name, is_durable) in list(self._opens_by_thread.items()):
            with self._reporting_errors():
                path = Path(f"/proc/self/fd/{folder}/{name}")
                interface = "O_SYNC" if is_durable else "O_DIRECT"
                self._tracker.record_bypass(path, interface, is_durable=is_durable)
                os.close(self._opens_by_thread.pop(thread).folder)

    @contextlib.contextmanager
    def _reporting_errors(self) -> Iterator[None]:
        """Catch errors from inspecting a syscall. Unless the file or process is gone, assume that a sync was missed."""
        try:
            yield
        except (FileNotFoundError, NotADirectoryError, ProcessLookupError):
            pass
        except UNREADABLE as error:
            self._tracker.record_unknown_sync(str(error))


def _bypasses_sync(call: Syscall) -> bool:
    """Return whether this syscall, such as a `sync_file_range`, lets data reach the disk without an fsync."""
    _, second, third, fourth, *_ = call.arguments
    if call.name == "sync_file_range":
        return not fourth & INT_MASK & ~ALL_SYNC_FILE_RANGE_FLAGS and second + third < 1 << 63
    if call.name == "fcntl" and not third & os.O_DIRECT:
        return False
    return _allows_writing(call.file)


def _allows_writing(descriptor: Path) -> bool:
    return bool(descriptor.lstat().st_mode & stat.S_IWUSR)


def kind_and_paths(call: Syscall) -> tuple[str, list[Path]]:
    """Classify a file syscall, as in ``("rename", [old, new])``. The paths are empty if the call changes no file."""
    if call.name == "msync":
        return "sync", [path.resolve() for path, _ in synced_files(call)[:1]]
    if call.name in DESCRIPTOR_CALL_KINDS:
        return DESCRIPTOR_CALL_KINDS[call.name], [as_path(os.readlink(call.file))]  # noqa: PTH115
    if call.name in PATH_CALL_KINDS:
        return _kind_and_named_paths(call)
    return "", []


def _kind_and_named_paths(call: Syscall) -> tuple[str, list[Path]]:
    kind = PATH_CALL_KINDS[call.name]
    # Only the folder is resolved, because the file itself may be a link.
    paths = [Path(os.path.realpath(path.parent), path.name) for path in call.named_paths()]
    exists = os.path.lexists(paths[0])
    if kind == "mkdir" or call.name.startswith("symlink"):
        changes = not exists
    elif kind != "create":
        changes = exists
    else:
        flags = call.open_flags()
        if exists:
            kind = "truncate"
            changes = flags & (os.O_TRUNC | os.O_EXCL) == os.O_TRUNC
        else:
            changes = bool(flags & os.O_CREAT)
    return kind, paths if changes else []


def position_and_flags(descriptor: Path) -> tuple[int, int]:
    fdinfo = descriptor.parent.with_name("fdinfo") / descriptor.name
    _, position, _, flags, *_ = fdinfo.read_text().split()
    return int(position), int(flags, 8)


def synced_files(call: Syscall) -> list[tuple[Path, range]]:
    """Return a path to each file of an fsync, fdatasync or msync, with the bytes that it covers. Raises OSError."""
    if call.name != "msync":
        return [(call.file, WHOLE_FILE)]
    begin, length, *_ = call.arguments
    if begin % mmap.PAGESIZE:  # The kernel rejects the call.
        return []
    end = begin + round_up(length, mmap.PAGESIZE)
    files = []
    for line in os.fsdecode(Path(f"/proc/{call.thread}/maps").read_bytes()).splitlines():
        addresses, access, offset, _, inode, *name = line.split(maxsplit=5)
        first, last = (int(address, 16) for address in addresses.split("-"))
        start = max(first, begin)
        stop = min(last, end)
        if start < stop and name and "s" in access:
            path = _mapped_file(call, name[0], int(inode))
            shift = int(offset, 16) - first
            span = range(start + shift, stop + shift)
            covers_file = 0 in span and path.exists() and path.stat().st_size <= span.stop
            files.append((path, WHOLE_FILE if covers_file else span))
    return files


def _mapped_file(call: Syscall, name: str, inode: int) -> Path:
    """Return a path to a mapped file. A removed one can only be reached if the caller has kept it open."""
    if name.endswith(" (deleted)"):
        for descriptor in call.descriptors_folder().iterdir():
            with contextlib.suppress(FileNotFoundError):
                if descriptor.stat().st_ino == inode:
                    return descriptor
    return Path(f"/proc/{call.thread}/root{name}")
