"""Access to another process's file descriptors. Python lacks pidfd_getfd(2), and conda's builds also pidfd_open(2)."""

import ctypes
import os

# These numbers are the same on all architectures.
PIDFD_OPEN = 434
PIDFD_GETFD = 438

_LIBC = ctypes.PyDLL(None, use_errno=True)


def pidfd_open(pid: int) -> int:
    """Return a descriptor that refers to the process. Raises OSError."""
    descriptor: int = _LIBC.syscall(PIDFD_OPEN, pid, 0)
    if descriptor < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return descriptor
