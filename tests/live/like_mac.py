"""A harsh imitation of macOS. A test copies this file to sitecustomize.py, so that every interpreter runs it first.

It hides /proc and the names that macOS lacks, and allows 256 open files. Sockets follow BSD's rules, and the machine
seems to have slept. Abstract sockets stay, because other tests reserve their ports with them.

`mypy --platform darwin` lists the names that the code uses and macOS lacks.
"""

import contextlib
import errno
import fcntl
import importlib.machinery
import os
import platform
import resource
import select
import signal
import socket
import sys
import tempfile
import time
from typing import Any, NoReturn

import psutil

MISSING = {
    os: "O_DIRECT O_PATH O_TMPFILE eventfd fdatasync getxattr memfd_create pidfd_open pipe2 posix_fadvise "
    "posix_fallocate sched_getaffinity waitid",
    fcntl: "F_SETLEASE F_SETPIPE_SZ",
    select: "epoll",
    signal: "pidfd_send_signal sigtimedwait sigwaitinfo",
    socket: "AF_NETLINK MSG_NOSIGNAL SOCK_NONBLOCK TCP_INFO TCP_KEEPIDLE",
}
MISSING_IN_LIBC = ("fallocate", "prctl", "ptrace")
OPEN_FILES = 256
SLEPT_S = 5000.0
REUSE_ADDRESS = (socket.SOL_SOCKET, socket.SO_REUSEADDR)


def fail(number: int) -> NoReturn:
    raise OSError(number, os.strerror(number))


def refuse_linux_features(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "ctypes.dlsym" and arguments[1] in MISSING_IN_LIBC:
        raise AttributeError(f"symbol not found: {arguments[1]}")
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith(("/proc", "/sys")):
        caller = sys._getframe(1).f_globals["__name__"]  # noqa: SLF001
        if not caller.startswith("psutil"):  # On macOS, psutil has other sources.
            fail(errno.ENOENT)


def let_clocks_sleep(module: Any) -> None:
    """Make CLOCK_MONOTONIC differ from `time.monotonic`, which on macOS stands still while the machine sleeps."""
    read = module.clock_gettime

    def clock_gettime(clock: int) -> float:
        return float(read(clock)) + (SLEPT_S if clock == time.CLOCK_MONOTONIC else 0)

    vars(module).pop("CLOCK_BOOTTIME", None)
    vars(module).update(clock_gettime=clock_gettime)


def let_all_copies_of_time_sleep() -> None:
    importer: Any = importlib.machinery.BuiltinImporter
    execute = importer.exec_module

    def execute_and_adapt(module: Any) -> None:
        execute(module)
        if module.__name__ == "time":  # The bench loads a copy of its own.
            let_clocks_sleep(module)

    importer.exec_module = staticmethod(execute_and_adapt)
    let_clocks_sleep(time)


def follow_bsd_sockets() -> None:
    """Let no two sockets bind to one address, and let only a close wake the thread in `accept`."""
    plain: Any = socket.socket.__base__
    plain_close = socket.socket.close

    def is_listener(own: socket.socket) -> bool:
        return own.fileno() >= 0 and bool(own.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN))

    def bind(own: socket.socket, address: object) -> None:
        plain.bind(own, address)
        own.setsockopt(*REUSE_ADDRESS, 0)

    def listen(own: socket.socket, backlog: int = 128) -> None:
        own.setsockopt(*REUSE_ADDRESS, 1)
        plain.listen(own, min(backlog, 128))

    def shutdown(own: socket.socket, how: int) -> None:
        if is_listener(own):
            fail(errno.ENOTCONN)
        plain.shutdown(own, how)

    def close(own: socket.socket) -> None:
        with contextlib.suppress(OSError):
            if is_listener(own) and own.family == socket.AF_INET:
                plain.shutdown(own, socket.SHUT_RDWR)
        plain_close(own)

    for method in (bind, listen, shutdown, close):
        setattr(socket.socket, method.__name__, method)


def deny(*_: object) -> NoReturn:
    raise psutil.AccessDenied


if __name__ == "sitecustomize":
    for module, names in MISSING.items():
        for name in names.split():
            vars(module).pop(name, None)
    vars(os).update(process_cpu_count=os.cpu_count)  # On Linux, this function of Python 3.13 calls sched_getaffinity.
    vars(platform).update(system=lambda: "Darwin", machine=lambda: "arm64")
    vars(tempfile).update(_O_TMPFILE_WORKS=False)
    vars(psutil).update(net_connections=deny)  # Only root may list the sockets of all processes.
    vars(psutil).update(cpu_times=deny)  # This fails wherever psutil was imported without /proc.
    if not os.environ.get("HAS_MAC_LIMITS"):  # Children inherit what the bench has raised.
        os.environ["HAS_MAC_LIMITS"] = "1"
        resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    let_all_copies_of_time_sleep()
    follow_bsd_sockets()
    sys.addaudithook(refuse_linux_features)
