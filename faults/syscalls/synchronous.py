"""The writes that wait for the disk without an fsync, and that a slow or failing disk must therefore affect.

A seccomp filter sees a descriptor's number but not its flags, and intercepting all writes would slow down every
program. So the bench opens each O_SYNC or O_DSYNC file on the program's behalf, under one of the numbers
`seccomp.SYNCHRONOUS_DESCRIPTORS`. Writes through a duplicate of such a descriptor escape, and the run notes that.
"""

import errno
import fcntl
import os
import resource
from pathlib import Path

from faults.syscalls import seccomp
from faults.syscalls.aio import IOCB_WRITES, AioRequest, aio_requests
from faults.syscalls.seccomp import O_DIRECT, O_DSYNC, RWF_DSYNC, RWF_SYNC, SYNCHRONOUS_DESCRIPTORS, Syscall
from faults.syscalls.syscall_files import kind_and_paths, position_and_flags


def is_synchronous_write(call: Syscall, data: Path) -> bool:
    """Return whether the syscall is a synchronous write, as with O_DSYNC, to a file under `data`. Raises OSError."""
    flags = call.arguments[5] if call.name == "pwritev2" else 0
    return call.name in seccomp.WRITE_CALLS and _waits_for_disk(call.file, flags, O_DSYNC, data)


def is_synchronous_duplication(call: Syscall, data: Path) -> bool:
    """Return whether the call duplicates the descriptor of an O_DSYNC file under `data`. Raises OSError."""
    is_fcntl_dup = call.name == "fcntl" and call.arguments[1] in (fcntl.F_DUPFD, fcntl.F_DUPFD_CLOEXEC)
    duplicates = is_fcntl_dup or call.name in seccomp.DUP_CALLS
    return duplicates and _waits_for_disk(call.file, 0, O_DSYNC, data)


def disk_requests(call: Syscall, data: Path) -> list[AioRequest]:
    """Return an `io_submit` call's fsyncs and direct or synchronous writes of files in `data`. Raises OSError."""
    requests = []
    for request in aio_requests(call):
        if request.is_sync or request.operation in IOCB_WRITES:
            flags = RWF_SYNC if request.is_sync else request.flags
            if _waits_for_disk(call.descriptor_path(request.descriptor), flags, O_DSYNC | O_DIRECT, data):
                requests.append(request)
    return requests


def _waits_for_disk(file: Path, write_flags: int, waiting_modes: int, data: Path) -> bool:
    if not file.readlink().is_relative_to(data) or not file.is_file():
        return False
    _, mode = position_and_flags(file)
    return bool(mode & waiting_modes or write_flags & (RWF_DSYNC | RWF_SYNC))


def waits_for_journal(call: Syscall, data: Path) -> bool:
    """Return whether the call creates or renames a file in `data`, which a slow disk can block. Raises OSError."""
    kind, paths = kind_and_paths(call)
    return kind in ("create", "rename") and any(path.is_relative_to(data) for path in paths)


def is_synchronous_open(call: Syscall, data: Path) -> bool:
    """Return whether the call opens a regular file in `data` for synchronous writes. Raises OSError."""
    flags = call.open_flags() if call.name.startswith("open") else 0
    if not flags & O_DSYNC or not flags & (os.O_WRONLY | os.O_RDWR):
        return False
    path = Path(os.path.realpath(call.named_paths()[0]))
    return path.is_relative_to(data) and (path.is_file() or not path.exists())


def open_for_caller(call: Syscall) -> int | None:
    """Open an O_SYNC file for the caller, under a descriptor whose writes are intercepted. Return that or -errno.

    Returns None if the process must run the syscall itself. Raises OSError.
    """
    folder = call.descriptors_folder()
    used = {int(path.name) for path in folder.iterdir()}
    is_crowded = len(used) > SYNCHRONOUS_DESCRIPTORS.start // 2  # Another thread might take the number meanwhile.
    is_other_user = folder.stat().st_uid != os.geteuid()
    # On an older kernel a signal restarts the call, which with O_EXCL then fails.
    if is_crowded or is_other_user or call.name == "openat2" or not seccomp.can_stop_after_call():
        return None
    limit, _ = resource.prlimit(call.thread, resource.RLIMIT_NOFILE)
    free = [number for number in SYNCHRONOUS_DESCRIPTORS if number < limit and number not in used]
    if not free:
        return None
    flags, mode, *_ = call.arguments[1:] if call.name == "open" else call.arguments[2:]
    mode &= 0o7777 & ~int(call.status_field("Umask"), 8)
    (path,) = call.named_paths()
    if not call.is_pending():  # The caller may have been killed while its call was held.
        raise ProcessLookupError("the caller has exited")
    is_new = not path.exists()
    try:
        file = os.open(path, flags, mode)
    except OSError as error:
        if error.errno == errno.EINVAL:  # A refused O_DIRECT has created the file, so a second open could get EEXIST.
            return -errno.EINVAL
        raise
    try:
        if is_new:  # The bench's own umask has applied too.
            os.fchmod(file, mode)
        return call.add_descriptor(file, flags, free[0])
    finally:
        os.close(file)
