"""The POSIX implementation of `faults.host`, based on psutil. `faults.host.linux` documents the interface."""

import contextlib
import errno
import fcntl
import os
import socket
import tempfile
import threading
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import psutil

from faults.links import Address
from faults.network.sockets import OpenSocket, SocketAddress, TcpEntry
from faults.processes import proc
from faults.unpatched import time

NEEDS_LINUX = "needs Linux; use the container (see docs/guides/install.md)"
LACKS: Mapping[str, str] = {
    "interceptor": f"that {NEEDS_LINUX}",
    "clock_jump": f"moving a clock {NEEDS_LINUX}",
    "packet_drops": f"dropping packets {NEEDS_LINUX}",
    "stacks": f"reading stacks {NEEDS_LINUX}",
    "punched_holes": f"freeing a file's blocks of zeros {NEEDS_LINUX}",
    "byte_counts": "No bytes are counted either, so even an idle connection counts as affected by a fault",
}
O_DIRECT = 0
BOOT_CLOCK = time.CLOCK_MONOTONIC

STATES = {psutil.STATUS_STOPPED: proc.STOPPED, psutil.STATUS_ZOMBIE: proc.ZOMBIE}
CONNECT_TIMEOUT_S = 1.0
PARENT_POLL_S = 0.5


class CpuLoad(NamedTuple):
    """The load of the cores that this process may use."""

    busy: float
    """The share of their time that was not available for more work, from 0 to 1."""
    per_core: float
    """The average number of threads that competed for each of them."""


def cores() -> float:
    return os.cpu_count() or 1


class CpuMeter:
    """A meter that estimates the CPU load from the load average, which every POSIX system has."""

    def read(self) -> CpuLoad:
        per_core = os.getloadavg()[0] / cores()
        return CpuLoad(min(1.0, per_core), per_core)


class Heartbeat:
    """A measure of the time in which this process runs. This one counts CPU time, so it misses a call that sleeps."""

    def __init__(self, interval_s: float) -> None:
        self.interval_s = interval_s

    def start(self) -> None:
        """Begin to measure, unless that has begun. Only the readings of one measurement can be compared."""

    def stop(self) -> None:
        """End the measurement."""

    def read_s(self) -> float:
        """Return the seconds that the process has run, since an arbitrary time."""
        return time.process_time()


def state(pid: int) -> str:
    try:
        return STATES.get(psutil.Process(pid).status(), proc.SLEEPING)
    except psutil.NoSuchProcess:
        return proc.GONE


def threads(_pid: int) -> list[str]:
    return []


def is_exiting(pid: int) -> bool:
    return state(pid) in proc.DEAD


def children(pid: int) -> list[int]:
    with contextlib.suppress(FileNotFoundError, ProcessLookupError, psutil.NoSuchProcess):
        return [child.pid for child in psutil.Process(pid).children()]
    return []


def adopt_orphans() -> None:
    """Do nothing. Only Linux can adopt orphaned processes, and the bundled node and Toxiproxy leave none."""


def die_with_parent() -> None:
    """Make this process exit when its parent dies. A thread polls for that, so it stops working after an exec."""
    parent = os.getppid()

    def exit_once_orphaned() -> None:
        while os.getppid() == parent:
            time.sleep(PARENT_POLL_S)
        os._exit(1)

    threading.Thread(target=exit_once_orphaned, name="lifeline", daemon=True).start()


def allow_tracing() -> None:
    """Do nothing. On Linux, this lifts the ptrace restriction that keeps debuggers from attaching."""


def open_sockets(pids: Iterable[int], protocols: Collection[str]) -> Iterator[OpenSocket]:
    for pid in pids if "TCP" in protocols else ():
        with contextlib.suppress(psutil.Error, ProcessLookupError):  # It has exited.
            for tcp in psutil.Process(pid).net_connections("tcp4"):
                if tcp.laddr:
                    remote = SocketAddress("TCP", *tcp.raddr) if tcp.raddr else None
                    yield OpenSocket(pid, SocketAddress("TCP", *tcp.laddr), remote)


def listeners(pid: int) -> list[SocketAddress]:
    return [local for _, local, remote in open_sockets([pid], ["TCP"]) if remote is None]


def connected_ports(pids: Collection[int]) -> list[int]:
    return [local.port for _, local, remote in open_sockets(pids, ["TCP"]) if remote]


def open_connections(_families: Iterable[int] = (), *, local_ports: Collection[int] = ()) -> Iterator[TcpEntry]:
    """Yield nothing, because only Linux reports byte counters for connections."""
    return iter(())


@contextlib.contextmanager
def reserve(address: Address) -> Iterator[None]:
    """Lock the port during the block, or raise OSError if it is taken. On BSD, a bound socket would block the node."""
    folder = Path(tempfile.gettempdir(), f"raft-bench-ports-{os.getuid()}")
    folder.mkdir(mode=0o700, exist_ok=True)
    claim = os.open(folder / str(address.port), os.O_CREAT | os.O_NOFOLLOW, 0o600)
    try:
        fcntl.flock(claim, fcntl.LOCK_EX | fcntl.LOCK_NB)
        with claimed_name(address.port):
            socket.create_server(address).close()
            yield
    finally:
        os.close(claim)


@contextlib.contextmanager
def claimed_name(port: int) -> Iterator[None]:
    """Lock the port number by binding an abstract Unix socket, if supported. Raises OSError if it is already locked.

    The lock is scoped to the network namespace, like a port. `linux` takes it too, so both can run side by side.
    A bundled node that is started by hand looks for this name, and skips the port.
    """
    with socket.socket(socket.AF_UNIX) as claim:
        try:
            claim.bind(f"\0raft-bench-port-{port}")
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                raise
        yield


def is_listening(address: Address) -> bool:
    """Return whether a connection to `address` succeeds. Probing with a bind could make a server's own bind fail."""
    with socket.socket() as probe:
        probe.settimeout(CONNECT_TIMEOUT_S)
        return probe.connect_ex(address) == 0
