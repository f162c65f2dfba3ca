"""The host on Linux."""

import contextlib
import ctypes
import errno
import os
import signal
import socket
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

import psutil

from faults.host import portable
from faults.links import Address
from faults.network import sockets
from faults.processes import proc, tracing
from faults.unpatched import time

LACKS: Mapping[str, str] = {}
O_DIRECT = os.O_DIRECT
BOOT_CLOCK = time.CLOCK_BOOTTIME
"""Unlike `time.monotonic`, this clock also advances while the machine is suspended."""

PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36
LISTS_CHILDREN = Path("/proc/thread-self/children").exists()
"""Whether the kernel has CONFIG_PROC_CHILDREN. Without it, finding children reads every process of the machine."""

state = proc.state
threads = proc.threads
is_exiting = proc.is_exiting
open_sockets = sockets.open_sockets
open_connections = sockets.open_connections
connections = sockets.connections


def cores() -> int:
    """Return the number of cores on which this process may run."""
    return len(os.sched_getaffinity(0))


def cpu_percent() -> float:
    """Return how busy all cores have been since this thread's last call, from 0 to 100."""
    return psutil.cpu_percent()


def children(pid: int) -> list[int]:
    """Return the children of all threads of a process, or nothing if it has exited."""
    if not LISTS_CHILDREN:
        return portable.children(pid)
    found: list[int] = []
    for thread in threads(pid):
        found += map(int, proc.read(f"{thread}/children").split())
    return found


def adopt_orphans() -> None:
    """Become the parent of each descendant whose own parent exits."""
    _prctl(PR_SET_CHILD_SUBREAPER, 1)


def die_with_parent() -> None:
    """Arrange that this process is killed when its parent dies, even by kill -9."""
    parent = os.getppid()
    _prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != parent:
        os._exit(1)


def allow_tracing() -> None:
    """Let any process of the same user trace this one, as on a kernel without Yama."""
    with contextlib.suppress(OSError):  # The kernel has no Yama.
        _prctl(tracing.PR_SET_PTRACER, tracing.ANY)


def _prctl(option: int, value: int) -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(option, ctypes.c_long(value), 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), f"prctl({option}) failed")


def connected_ports(_pids: Collection[int]) -> list[int]:
    """Return the local port of each open TCP connection, of at least these processes."""
    return [connection.local_port for connection in open_connections()]


@contextlib.contextmanager
def reserve(address: Address) -> Iterator[None]:
    """Hold the port until the block ends. Raises OSError if it is taken.

    A lock socket keeps other benches from choosing the port. A TCP socket, bound but not listening, keeps out programs
    that do not set SO_REUSEADDR. Nodes set it, so they can listen, and connections are refused while they are down.
    """
    with portable.claimed_name(address.port), socket.socket() as bound:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.bind(address)
        yield


def is_listening(address: Address) -> bool:
    """Return whether a program listens at `address`.

    Binds instead of connecting, because many servers log aborted connections. A port from `reserve` is bound but not
    listening, so it does not count.
    """
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(address)
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            return True
    return False
