"""Access to another process's file descriptors. Python lacks pidfd_getfd(2), and conda's builds also pidfd_open(2)."""

import contextlib
import ctypes
import errno
import os
from collections.abc import Iterator

# These numbers are the same on all architectures.
PIDFD_OPEN = 434
PIDFD_GETFD = 438

_LIBC = ctypes.PyDLL(None, use_errno=True)


@contextlib.contextmanager
def pidfd_open(pid: int) -> Iterator[int]:
    """Yield a descriptor that refers to the process. Raises OSError."""
    process = _LIBC.syscall(PIDFD_OPEN, pid, 0)
    if process < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    try:
        yield process
    finally:
        _LIBC.close(process)


def pidfd_getfd(process: int, descriptor: int) -> int:
    """Return a duplicate of another process's `descriptor`, or -1 if that has just been closed. Raises OSError."""
    duplicate: int = _LIBC.syscall(PIDFD_GETFD, process, descriptor, 0)
    if duplicate < 0 and ctypes.get_errno() != errno.EBADF:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return duplicate
