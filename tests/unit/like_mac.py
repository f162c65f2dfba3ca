"""An imitation of macOS. A test copies this file to sitecustomize.py, so that every interpreter runs it first.

`mypy --platform darwin` lists the names that the code uses and macOS lacks.
"""

import errno
import fcntl
import os
import platform
import select
import signal
import socket
import sys
import time
from typing import Any

import psutil

MISSING = {
    os: "O_DIRECT O_PATH O_TMPFILE fdatasync getxattr pidfd_open pipe2 posix_fadvise sched_getaffinity waitid",
    fcntl: "F_SETLEASE F_SETPIPE_SZ",
    select: "epoll",
    signal: "pidfd_send_signal sigtimedwait",
    socket: "AF_NETLINK MSG_NOSIGNAL TCP_INFO TCP_KEEPIDLE",
    time: "CLOCK_BOOTTIME",
    psutil: "RLIMIT_DATA",
}
MISSING_IN_LIBC = ("fallocate", "prctl")


def refuse_linux_features(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "ctypes.dlsym" and arguments[1] in MISSING_IN_LIBC:
        raise AttributeError(f"symbol not found: {arguments[1]}")
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith(("/proc", "/sys")):
        caller = sys._getframe(1).f_globals["__name__"]  # noqa: SLF001
        if not caller.startswith("psutil"):  # On macOS, psutil has other sources.
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), arguments[0])


if __name__ == "sitecustomize":
    for module, names in MISSING.items():
        for name in names.split():
            vars(module).pop(name, None)
    vars(platform).update(system=lambda: "Darwin", machine=lambda: "arm64")
    sys.addaudithook(refuse_linux_features)
