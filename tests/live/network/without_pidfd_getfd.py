"""A module under a seccomp filter that fails pidfd_getfd with EPERM, as Docker's default profile does.

Usage: python -m tests.live.network.without_pidfd_getfd MODULE ARGUMENT...
"""

import ctypes
import errno
import runpy
import struct
import sys

from faults.syscalls import seccomp
from faults.syscalls.pidfd import PIDFD_GETFD

PR_SET_SECCOMP = 22
SECCOMP_MODE_FILTER = 2
SECCOMP_RET_ERRNO = 0x50000
FILTER = (
    (seccomp.LOAD, 0, 0, seccomp.NUMBER_OFFSET),
    (seccomp.JUMP_IF_EQUAL, 0, 1, PIDFD_GETFD),
    (seccomp.RETURN, 0, 0, SECCOMP_RET_ERRNO | errno.EPERM),
    (seccomp.RETURN, 0, 0, seccomp.ALLOW),
)

if __name__ == "__main__":
    code = ctypes.create_string_buffer(b"".join(seccomp.INSTRUCTION.pack(*step) for step in FILTER))
    program = struct.pack("HP", len(FILTER), ctypes.addressof(code))
    libc = ctypes.CDLL(None, use_errno=True)
    libc.prctl(seccomp.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    if libc.prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, program, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "cannot install the filter")
    del sys.argv[0]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
