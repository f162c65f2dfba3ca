"""Mechanisms that kill all children when the bench dies, even by kill -9 and even if they are paused.

* `ParentDeathSignal`: Linux sends SIGKILL when the parent exits (PR_SET_PDEATHSIG, which survives exec). The parent is
  the forkserver, which exits when its pipe has no writers. Each child closes its inherited write end first, or it and
  the forkserver would keep each other alive.
* `ReaperPipe`: a reaper process reads a pipe that only the bench keeps open. Each child first writes its pid to a
  copy of the write end and closes it. EOF thus means that the bench is gone and all children are registered.

The signal misses grandchildren, such as a server started by a shell script, so the reaper always runs. It kills each
child's process group, then every process with `MARK` in its environment. A process escapes only if it both leaves the
group and clears its environment.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import sys
import time
from multiprocessing import forkserver
from multiprocessing.connection import Connection
from typing import Any, Protocol

import psutil

from faults.errors import UserError
from faults.private_api import written_for

PR_SET_PDEATHSIG = 1
POLL_S = 0.01
VARIABLE = "BENCH_LIFELINE"
MARK = "RAFT_BENCH_LIFELINE"
"""The environment variable that identifies all descendants of one bench."""


class Lifeline(Protocol):
    """A mechanism that kills a child when the bench dies. The child calls `hold` at startup to enable it."""

    def arm(self) -> None: ...


class ParentDeathSignal:
    def arm(self) -> None:
        release_forkserver()
        parent = os.getppid()
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0) != 0:
            raise OSError(ctypes.get_errno(), "prctl(PR_SET_PDEATHSIG) failed")
        if os.getppid() != parent:
            os._exit(1)


def release_forkserver() -> None:
    """In a child of the forkserver, close the pipe end that keeps the forkserver alive. For Python 3.11 to 3.14."""
    with written_for("the forkserver of Python 3.11 to 3.14"):
        inherited: Any = forkserver._forkserver
        alive_fd: int | None = inherited._forkserver_alive_fd
    if alive_fd is not None:
        os.close(alive_fd)
        inherited._forkserver_alive_fd = None


def die_with_parent() -> None:
    """Make this worker die with its parent, and shield it from signals to the process group, such as Ctrl-C.

    A worker killed while it holds a queue's lock would block its parent forever.
    """
    os.setpgid(0, 0)
    if selected_mechanism() == "pdeathsig":
        ParentDeathSignal().arm()


class ReaperPipe:
    """A child's end of the reaper's pipe."""

    def __init__(self, writer: Connection) -> None:
        self._writer = writer

    def arm(self) -> None:
        self._writer.send_bytes(b"+%d" % os.getpid())
        self._writer.close()


def reap_at_end(reader: Connection, mark: str) -> None:
    """Run the reaper: track registered children, and kill them and their descendants at EOF."""
    for signum in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(signum, signal.SIG_IGN)
    os.setsid()
    alive: set[int] = set()
    with contextlib.suppress(EOFError):
        while True:
            message = reader.recv_bytes()
            change = alive.add if message.startswith(b"+") else alive.discard
            change(int(message[1:]))
    for pid in alive:
        with contextlib.suppress(ProcessLookupError):
            signal_tree(pid, signal.SIGKILL)
    while alive and (survivors := find_by_env(MARK, mark)):
        for process in survivors:
            with contextlib.suppress(psutil.Error):
                process.kill()
        time.sleep(POLL_S)


def signal_tree(pid: int, signum: signal.Signals) -> None:
    """Send a signal to a process, its group and its descendants. Raises ProcessLookupError."""
    # List descendants first: they are reparented once their parent dies.
    others = [process for process in tree(pid) if process.pid != pid]
    try:
        os.killpg(pid, signum)
    except ProcessLookupError:
        os.kill(pid, signum)
    for process in others:
        with contextlib.suppress(ProcessLookupError, psutil.NoSuchProcess):
            if os.getpgid(process.pid) != pid:
                process.send_signal(signum)


def tree(pid: int) -> list[psutil.Process]:
    """Return a process, its group and its descendants."""
    processes = set(group(pid))
    with contextlib.suppress(psutil.NoSuchProcess):
        program = psutil.Process(pid)
        processes |= {program, *program.children(recursive=True)}
    return list(processes)


def group(pid: int) -> list[psutil.Process]:
    """Return the members of process group `pid`, even if its leader has exited."""
    processes = []
    for candidate in psutil.pids():
        with contextlib.suppress(OSError, psutil.NoSuchProcess):
            if os.getpgid(candidate) == pid:
                processes.append(psutil.Process(candidate))
    return processes


def find_by_env(variable: str, value: str) -> list[psutil.Process]:
    """Return the live processes whose environment has `variable=value`."""
    processes = []
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error):
            if process.environ().get(variable) == value and process.status() != psutil.STATUS_ZOMBIE:
                processes.append(process)
    return processes


def selected_mechanism() -> str:
    """Return ``pdeathsig`` or ``pipe``, from BENCH_LIFELINE or the platform. Raises UserError."""
    kind = os.environ.get(VARIABLE) or ("pdeathsig" if sys.platform == "linux" else "pipe")
    if kind not in ("pdeathsig", "pipe"):
        raise UserError(f"{VARIABLE} is {kind!r}; it must be pdeathsig or pipe")
    return kind
