"""A full disk for unmodified programs: system calls that need more space in one folder fail with ENOSPC.

Overwriting allocated space, which includes space from `fallocate`, still works. So do deleting and shrinking files, but
that frees nothing for later calls.

* A write that does not fit is short: it ends at its last allocated block. So that the fault hits at once, the rest of
  a file's last block counts as free only for the first such write, and that one is cut in half if it would still fit.
* Growing a file with `truncate` needs no space. Writes through mmap and asynchronous I/O are not intercepted.
* An empty file can be created until the first call has failed. That is the usual state of a full ext4, and it exposes
  programs that rename such a file into place.
"""

import ctypes
import fcntl
import os
import stat
import struct
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from pathlib import Path

from faults.disk.tracked_file import BLOCK_BYTES
from faults.syscalls.seccomp import Call
from faults.syscalls.syscall_files import AT_FDCWD, descriptor_path, named_path, read_memory

CREATING: Mapping[str, int] = {"mkdir": 0, "symlink": 1, "link": 1, "creat": 0, "open": 0}
CREATING_AT: Mapping[str, int] = {"mkdirat": 1, "symlinkat": 2, "linkat": 3, "openat": 1, "openat2": 1}
"""The position of the new name among a call's arguments. In `CREATING_AT`, its folder's descriptor precedes it."""
WRITING: Mapping[str, int] = {
    **dict.fromkeys(("write", "pwrite64", "writev", "pwritev", "pwritev2", "sendfile", "fallocate"), 0),
    **dict.fromkeys(("copy_file_range", "splice"), 2),
}
"""The position of the written file's descriptor among a call's arguments."""
CURRENT_OFFSET = (1 << 64) - 1
RWF_APPEND = 0x10
FREEING_MODES = 0x02 | 0x08
"""FALLOC_FL_PUNCH_HOLE and FALLOC_FL_COLLAPSE_RANGE."""
IOV_MAX, PIDFD_GETFD = 1024, 438
FIEMAP, FIEMAP_HEADER, FIEMAP_EXTENT = 0xC020660B, struct.Struct("=QQ4xII4x"), struct.Struct("=Q8xQ32x")


class DiskSpace:
    """The free space in the folder `data`. Files that match a wildcard in `logs` always have space."""

    def __init__(self, data: Path, logs: Sequence[Path] = ()) -> None:
        self.is_full = False
        self._data = data.resolve()
        self._logs = [str(pattern.resolve()) for pattern in logs]
        self._has_refused = self._has_cut = False

    def refuses(self, call: Call) -> bool:
        """Return whether the call needs more space than there is."""
        if not self.is_full:
            self._has_refused = self._has_cut = False
            return False
        try:
            refuses = self._needs_space(call)
        except (OSError, OverflowError, struct.error):  # The caller is gone, or the kernel will reject the arguments.
            return False
        self._has_refused |= refuses
        return refuses

    def write_what_fits(self, call: Call) -> int:
        """Write the start of a refused write on the caller's behalf. Return its length, or 0 for ENOSPC."""
        if call.name not in ("write", "pwrite64", "writev", "pwritev", "pwritev2"):
            return 0
        try:
            offset, length = _place(call, file := descriptor_path(call, call.arguments[0]))
            end, size = offset, file.stat().st_size
            while end < offset + length and _is_allocated(file, end, step := BLOCK_BYTES - end % BLOCK_BYTES):
                end += step
            if not self._has_cut and size - size % BLOCK_BYTES <= end <= size:
                end = size + -size % BLOCK_BYTES
            if end >= offset + length:  # Records of this length cross a block sooner or later, unless they divide it.
                end = offset + length // 2 if BLOCK_BYTES % length or offset % length else offset
            self._has_cut |= end > offset
            return _write_part(call, end - offset) if end > offset else 0
        except (OSError, OverflowError):  # Some containers forbid pidfd_getfd. A write may also fail as a whole.
            return 0

    def _needs_space(self, call: Call) -> bool:
        if call.name in WRITING:
            file = descriptor_path(call, call.arguments[WRITING[call.name]])
            return self._holds(file.readlink()) and stat.S_ISREG(file.stat().st_mode) and _allocates(call, file)
        if (position := CREATING_AT.get(call.name, CREATING.get(call.name))) is None:
            return False
        if not self._holds(path := _path(call, position)):
            return False
        if not call.name.startswith(("open", "creat")):
            return not path.exists() and path.parent.exists()
        flags = os.O_CREAT if call.name == "creat" else call.arguments[position + 1]
        flags = _read_number(call, flags) if call.name == "openat2" else flags
        creates = flags & os.O_TMPFILE == os.O_TMPFILE or (flags & os.O_CREAT and not path.exists())
        return bool(creates) and self._has_refused

    def _holds(self, path: Path) -> bool:
        return path.is_relative_to(self._data) and not any(fnmatchcase(str(path), log) for log in self._logs)


def _allocates(call: Call, file: Path) -> bool:
    """Return whether a call of `WRITING` needs space that the file does not have."""
    if call.name == "fallocate":
        _, mode, offset, length, *_ = call.arguments
        return not mode & FREEING_MODES and not _is_allocated(file, offset, length)
    return not _is_allocated(file, *_place(call, file))


def _place(call: Call, file: Path) -> tuple[int, int]:
    """Return the offset at which the call writes, and the number of bytes."""
    (offset, length), (position, flags) = _written_range(call), _position_and_flags(file)
    if flags & os.O_APPEND or (call.name == "pwritev2" and call.arguments[5] & RWF_APPEND):
        offset = file.stat().st_size
    return position if offset == CURRENT_OFFSET else offset, length


def _write_part(call: Call, length: int) -> int:
    """Write the first bytes of the call through the caller's own descriptor, which moves its position."""
    descriptor, pointer, count, offset, _, flags = call.arguments
    buffers = _vectors(call) if "writev" in call.name else [(pointer, count)]
    data = b"".join(read_memory(call, start, min(size, length)) for start, size in buffers)[:length]
    status = Path(f"/proc/{call.thread}/status").read_text()
    process = os.pidfd_open(int(status.partition("Tgid:")[2].split()[0]))
    try:
        shared = ctypes.CDLL(None).syscall(PIDFD_GETFD, process, descriptor, 0)
    finally:
        os.close(process)
    try:
        at = offset if call.name.startswith("pwrite") and offset != CURRENT_OFFSET else -1
        return os.pwritev(shared, [data], at, flags if call.name == "pwritev2" else 0)
    finally:
        os.close(shared)


def _vectors(call: Call) -> list[tuple[int, int]]:
    """Return the pointer and the length of each buffer of a `writev`."""
    return list(struct.iter_unpack("=QQ", read_memory(call, call.arguments[1], 16 * min(call.arguments[2], IOV_MAX))))


def _written_range(call: Call) -> tuple[int, int]:
    """Return the offset, or CURRENT_OFFSET, and the number of bytes that the call writes."""
    first, second, third, fourth, fifth, _ = call.arguments
    offset = fourth if call.name.startswith("pwrite") else CURRENT_OFFSET
    if call.name == "sendfile":
        return offset, _readable_bytes(call, second, third, fourth)
    if call.name in ("copy_file_range", "splice"):
        return _read_number(call, fourth) if fourth else offset, _readable_bytes(call, first, second, fifth)
    if "writev" in call.name:
        return offset, sum(length for _, length in _vectors(call))
    return offset, third


def _readable_bytes(call: Call, descriptor: int, offset_pointer: int, length: int) -> int:
    """Return how many of `length` bytes the source of a copy has. Programs often ask for far more."""
    source = descriptor_path(call, descriptor)
    if not stat.S_ISREG((status := source.stat()).st_mode):
        return length
    offset = _read_number(call, offset_pointer) if offset_pointer else _position_and_flags(source)[0]
    return max(0, min(length, status.st_size - offset))


def _is_allocated(file: Path, offset: int, length: int) -> bool:
    """Return whether the range has disk blocks. The rest of the last block counts only in a preallocated file."""
    status, end = file.stat(), offset + length
    if length and end > status.st_size:
        end = max(end, status.st_size + -status.st_size % status.st_blksize + 1)
    with file.open("rb", buffering=0) as opened:
        while offset < end:
            # SEEK_HOLE would take preallocated space for a hole.
            request = bytearray(FIEMAP_HEADER.pack(offset, end - offset, 0, 1) + bytes(FIEMAP_EXTENT.size))
            try:
                fcntl.ioctl(opened, FIEMAP, request)
            except OSError:  # tmpfs lists no extents.
                return end <= status.st_blocks * 512
            start, extent_bytes = FIEMAP_EXTENT.unpack_from(request, FIEMAP_HEADER.size)
            if not start <= offset < start + extent_bytes:
                return False
            offset = start + extent_bytes
    return True


def _position_and_flags(descriptor: Path) -> tuple[int, int]:
    _, position, _, flags, *_ = (descriptor.parent.with_name("fdinfo") / descriptor.name).read_text().split()
    return int(position), int(flags, 8)


def _path(call: Call, position: int) -> Path:
    """Return the real path of the name that is the call's argument at `position`."""
    folder = call.arguments[position - 1] if call.name in CREATING_AT else AT_FDCWD
    return Path(os.path.realpath(named_path(call, folder, call.arguments[position])))


def _read_number(call: Call, pointer: int) -> int:
    return int.from_bytes(read_memory(call, pointer, 8), "little")
