"""A full disk for unmodified programs: system calls that need more space in one folder fail with ENOSPC.

Overwriting allocated space, which includes space from `fallocate`, still works. So do deleting and shrinking files, but
that frees nothing for later calls.

* A write that does not fit is short: it ends at its last allocated block. The fault should hit at once, so the rest of
  a file's last block counts as free only for the first such write. If that write would still fit, it is cut in half.
* Growing a file with `truncate` needs no space. Writes through mmap and asynchronous I/O are not intercepted.
* An empty file can be created until the first call has failed. That is the usual state of a full ext4, and it exposes
  programs that rename such a file into place.
"""

import fcntl
import os
import stat
import struct
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from pathlib import Path

from faults.disk.tracked_file import BLOCK_BYTES, STAT_BLOCK_BYTES, round_up
from faults.syscalls.pidfd import pidfd_getfd, pidfd_open
from faults.syscalls.seccomp import UNREADABLE, WRITE_CALLS, Syscall
from faults.syscalls.syscall_files import PATH_CALL_KINDS, position_and_flags

WRITING: Mapping[str, int] = {
    **dict.fromkeys((*WRITE_CALLS, "sendfile", "fallocate"), 0),
    **dict.fromkeys(("copy_file_range", "splice"), 2),
}
"""The position of the written file's descriptor among a call's arguments."""
CURRENT_OFFSET = (1 << 64) - 1
"""The offset -1 as an unsigned argument: the call writes at the descriptor's position."""
RWF_APPEND = 0x10
FREEING_MODES = 0x02 | 0x08
"""FALLOC_FL_PUNCH_HOLE and FALLOC_FL_COLLAPSE_RANGE."""
FS_IOC_FIEMAP = 0xC020660B
FIEMAP_HEADER = struct.Struct("=QQ4xII4x")
"""The offset and length of the range to list, the number of extents found, and the number that the request can take."""
FIEMAP_EXTENT = struct.Struct("=Q8xQ32x")
"""An extent's offset in the file, and its length."""


class DiskSpace:
    """An emulated disk for the folder `data` that can become full. Files matching a glob in `logs` are exempt."""

    def __init__(self, data: Path, logs: Sequence[Path] = ()) -> None:
        self.is_full = False
        self._data = data.resolve()
        self._logs = [str(pattern.resolve()) for pattern in logs]
        self._has_refused = False
        """Whether a call has failed since the disk became full."""
        self._has_short_write = False
        """Whether a write has been cut short since the disk became full."""

    def refuses(self, call: Syscall) -> bool:
        """Return whether the disk `is_full` and the call needs more space on it, so that it must fail or write less."""
        if not self.is_full:
            self._has_refused = False
            self._has_short_write = False
            return False
        try:
            refuses = self._needs_space(call)
        except UNREADABLE:
            return False
        self._has_refused |= refuses
        return refuses

    def write_what_fits(self, call: Syscall) -> int:
        """Perform the part of a write that still fits on the full disk. Return its length, or 0 for ENOSPC."""
        if call.name not in WRITE_CALLS:
            return 0
        try:
            fitting = self._fitting_bytes(call)
            if fitting <= 0:
                return 0
            self._has_short_write = True
            return _write_part(call, fitting)
        except (OSError, OverflowError, NotImplementedError):
            # Some containers forbid pidfd_getfd, and conda's Python lacks pwritev2. A write may also fail as a whole.
            return 0

    def _fitting_bytes(self, call: Syscall) -> int:
        """Return how many bytes of a write still succeed on the full disk, as a short write."""
        file = call.file
        offset, length = _write_position(call, file)
        size = file.stat().st_size
        end = offset
        while end < offset + length:
            rest_of_block = BLOCK_BYTES - end % BLOCK_BYTES
            if not _is_allocated(file, end, rest_of_block):
                break
            end += rest_of_block
        is_in_last_block = size - size % BLOCK_BYTES <= end <= size
        if is_in_last_block and not self._has_short_write:
            end = round_up(size, BLOCK_BYTES)
        if end < offset + length:
            return end - offset
        # Records of this length cross a block sooner or later, unless they divide it.
        divides_block = BLOCK_BYTES % length == 0 and offset % length == 0
        return 0 if divides_block else length // 2

    def _needs_space(self, call: Syscall) -> bool:
        if call.name in WRITING:
            file = call.descriptor_path(call.arguments[WRITING[call.name]])
            return self._is_on_disk(file.readlink()) and stat.S_ISREG(file.stat().st_mode) and _allocates(call, file)
        if PATH_CALL_KINDS.get(call.name) not in ("create", "link", "mkdir"):
            return False
        path = Path(os.path.realpath(call.named_paths()[-1]))
        if not self._is_on_disk(path):
            return False
        if call.name.startswith(("open", "creat")):
            return _creates_file(call, path) and self._has_refused
        return not path.exists() and path.parent.exists()

    def _is_on_disk(self, path: Path) -> bool:
        return path.is_relative_to(self._data) and not any(fnmatchcase(str(path), log) for log in self._logs)


def _creates_file(call: Syscall, path: Path) -> bool:
    flags = call.open_flags()
    if flags & os.O_TMPFILE == os.O_TMPFILE:
        return True
    return bool(flags & os.O_CREAT) and not path.exists()


def _allocates(call: Syscall, file: Path) -> bool:
    """Return whether a write or `fallocate` needs disk blocks that the file does not have yet."""
    if call.name == "fallocate":
        _, mode, offset, length, *_ = call.arguments
        return not mode & FREEING_MODES and not _is_allocated(file, offset, length)
    return not _is_allocated(file, *_write_position(call, file))


def _write_position(call: Syscall, file: Path) -> tuple[int, int]:
    """Return the actual offset at which the call writes to `file`, also for an append, and the number of bytes."""
    offset, length = _written_range(call)
    position, flags = position_and_flags(file)
    if flags & os.O_APPEND or (call.name == "pwritev2" and call.arguments[5] & RWF_APPEND):
        return file.stat().st_size, length
    if offset == CURRENT_OFFSET:
        return position, length
    return offset, length


def _write_part(call: Syscall, length: int) -> int:
    """Perform the first `length` bytes of the intercepted write on the caller's own descriptor. Return the count."""
    descriptor, pointer, count, offset, _, flags = call.arguments
    buffers = call.read_vectors(pointer, count) if "writev" in call.name else [(pointer, count)]
    data = b"".join(call.read_memory(start, min(size, length)) for start, size in buffers)[:length]
    has_offset = call.name.startswith("pwrite") and offset != CURRENT_OFFSET
    with pidfd_open(int(call.status_field("Tgid"))) as process:
        shared = pidfd_getfd(process, descriptor)
    try:
        if call.name == "pwritev2" and flags:
            return os.pwritev(shared, [data], offset if has_offset else -1, flags)
        return os.pwrite(shared, data, offset) if has_offset else os.write(shared, data)
    finally:
        os.close(shared)


def _written_range(call: Syscall) -> tuple[int, int]:
    """Return the offset, or CURRENT_OFFSET, and the number of bytes that the call writes."""
    first, second, third, fourth, fifth, _ = call.arguments
    offset = fourth if call.name.startswith("pwrite") else CURRENT_OFFSET
    if call.name == "sendfile":
        return offset, _readable_bytes(call, second, third, fourth)
    if call.name in ("copy_file_range", "splice"):
        if fourth:
            offset = call.read_number(fourth)
        return offset, _readable_bytes(call, first, second, fifth)
    if "writev" in call.name:
        return offset, sum(length for _, length in call.read_vectors(second, third))
    return offset, third


def _readable_bytes(call: Syscall, descriptor: int, offset_pointer: int, length: int) -> int:
    """Return how many of `length` bytes the source of a copy has left. Programs often ask for far more."""
    source = call.descriptor_path(descriptor)
    status = source.stat()
    if not stat.S_ISREG(status.st_mode):
        return length
    if offset_pointer:
        offset = call.read_number(offset_pointer)
    else:
        offset, _ = position_and_flags(source)
    return max(0, min(length, status.st_size - offset))


def _is_allocated(file: Path, offset: int, length: int) -> bool:
    """Return whether the range has disk blocks. The rest of the last block counts only in a preallocated file."""
    status = file.stat()
    end = offset + length
    if length and end > status.st_size:
        end = max(end, round_up(status.st_size, status.st_blksize) + 1)
    with file.open("rb", buffering=0) as opened:
        while offset < end:
            # SEEK_HOLE would take preallocated space for a hole.
            request = bytearray(FIEMAP_HEADER.pack(offset, end - offset, 0, 1) + bytes(FIEMAP_EXTENT.size))
            try:
                fcntl.ioctl(opened, FS_IOC_FIEMAP, request)
            except OSError:  # tmpfs lists no extents.
                return end <= status.st_blocks * STAT_BLOCK_BYTES
            start, extent_bytes = FIEMAP_EXTENT.unpack_from(request, FIEMAP_HEADER.size)
            if not start <= offset < start + extent_bytes:
                return False
            offset = start + extent_bytes
    return True
