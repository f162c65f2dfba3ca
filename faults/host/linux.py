"""The Linux implementation of `faults.host`."""

import contextlib
import ctypes
import errno
import os
import signal
import socket
from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import Path

import psutil

from faults.host import cgroups, heartbeat, portable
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
"""Whether the kernel has CONFIG_PROC_CHILDREN. Without it, listing children scans every process."""

Heartbeat = heartbeat.Heartbeat
state = proc.state
threads = proc.threads
is_exiting = proc.is_exiting
open_sockets = sockets.open_sockets
listeners = sockets.listeners
open_connections = sockets.open_connections


def cores() -> float:
    """Return the number of cores that this process may use, by its affinity and its quotas. It can be a fraction."""
    limits = [quota.cores for quota in cgroups.quotas().values()]
    return min([len(os.sched_getaffinity(0)), *limits])


class CpuMeter:
    """A meter for the load of the cores that this process may use. Only one thread may read it."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._read_s = clock()
        self._quotas: dict[Path, cgroups.Quota] = {}

    def read(self) -> portable.CpuLoad:
        """Return the load since the last call. The first call only begins the measurement."""
        usable = cores()
        shares = [percent / 100 for percent in psutil.cpu_percent(percpu=True)]
        affinity = os.sched_getaffinity(0)
        # Some containers list only their own cores, numbered from 0.
        own_shares = [shares[core] for core in affinity] if max(affinity) < len(shares) else shares
        spare = min(usable, len(own_shares) - sum(own_shares))
        # The load average is the whole machine's, so it includes the threads on busy cores that are not ours.
        per_core = os.getloadavg()[0] / max(usable, sum(shares))

        now_s = self._clock()
        quotas = cgroups.quotas()
        for group, quota in quotas.items():
            if earlier := self._quotas.get(group):
                used = (quota.used_s - earlier.used_s) / (now_s - self._read_s)
                throttled = (quota.throttled_s - earlier.throttled_s) / (now_s - self._read_s)
                spare = min(spare, max(0, quota.cores - used))
                per_core = max(per_core, (used + throttled) / quota.cores)  # The load average omits throttled threads.
        self._read_s = now_s
        self._quotas = quotas
        return portable.CpuLoad(1 - spare / usable, per_core)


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
    """Let the user's debugger attach to this process, even if the kernel's Yama module restricts ptrace."""
    with contextlib.suppress(OSError):  # The kernel has no Yama.
        _prctl(tracing.PR_SET_PTRACER, tracing.PR_SET_PTRACER_ANY)


def _prctl(option: int, value: int) -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(option, ctypes.c_long(value), 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), f"prctl({option}) failed")


def connected_ports(_pids: Collection[int]) -> list[int]:
    """Return the local port of each open IPv4 TCP connection on the machine. Only the portable host needs `_pids`."""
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
    """Return whether a program listens for TCP connections at `address`.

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
