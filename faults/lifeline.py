"""Nothing outlives the bench: how a child dies with it, even by kill -9, even while it is stopped.

* `ParentDeathSignal`: Linux sends a child SIGKILL when the process that forked it ends (PR_SET_PDEATHSIG). Children are
  forked by the forkserver, which ends when the last writer of a pipe is gone. A child inherits the write end of that
  pipe and closes it first; otherwise the children would keep the forkserver alive, and the forkserver the children. The
  signal survives an exec.
* `Announcement`: one small process, the reaper, reads a pipe. Only the bench keeps the pipe's write end. Each child
  announces its pid through a copy of that end before it does anything else, and then closes the copy. So the end of the
  pipe, which means that the bench is gone, comes only after every child that must die has been announced.

The signal reaches a child alone, and not what that child has started: a shell script dies, and the server that it
started lives on. So every child is announced, too. The reaper kills a program with its whole process group, and then
whoever has the bench's mark in its environment, because a server may have gone into a session of its own. What does
both, leaves the group and clears its environment, is found by nobody.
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
AGAIN_S = 0.01
VARIABLE = "BENCH_LIFELINE"
MARK = "RAFT_BENCH_LIFELINE"
"""The variable by which all that a program has started is known to be of one bench."""


class Lifeline(Protocol):
    """Handed to a child, which calls `hold` before anything else."""

    def hold(self) -> None: ...


class ParentDeathSignal:
    def hold(self) -> None:
        let_forkserver_end()
        parent = os.getppid()
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0) != 0:
            raise OSError(ctypes.get_errno(), "prctl(PR_SET_PDEATHSIG) failed")
        if os.getppid() != parent:
            os._exit(1)


def let_forkserver_end() -> None:
    """In a child of the forkserver, close the pipe end that keeps the forkserver alive. For Python 3.11 to 3.13."""
    with written_for("the forkserver of Python 3.11 to 3.13"):
        inherited: Any = forkserver._forkserver
        alive_fd: int | None = inherited._forkserver_alive_fd
    if alive_fd is not None:
        os.close(alive_fd)
        inherited._forkserver_alive_fd = None


def join_parent() -> None:
    """Have this worker process end with its parent, and by its parent alone: it leaves the process group, which Ctrl-C
    and CI servers signal. A worker that died holding a queue's lock would keep its parent waiting for ever."""
    os.setpgid(0, 0)
    if wanted() == "pdeathsig":
        ParentDeathSignal().hold()


class Announcement:
    """A child's end of the reaper's pipe."""

    def __init__(self, writer: Connection) -> None:
        self._writer = writer

    def hold(self) -> None:
        self._writer.send_bytes(b"+%d" % os.getpid())
        self._writer.close()


def reap_at_end(reader: Connection, mark: str) -> None:
    """The reaper: remembers which children were announced, and at the pipe's end kills those that are left, with all
    that they have started."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    os.setsid()
    alive: set[int] = set()
    with contextlib.suppress(EOFError):
        while True:
            word = reader.recv_bytes()
            change = alive.add if word.startswith(b"+") else alive.discard
            change(int(word[1:]))
    for pid in alive:
        with contextlib.suppress(ProcessLookupError):
            end(pid, signal.SIGKILL)
    while alive and (left := marked(MARK, mark)):
        for process in left:
            with contextlib.suppress(psutil.Error):
                process.kill()
        time.sleep(AGAIN_S)


def end(pid: int, number: signal.Signals) -> None:
    """Send this signal to a program and its whole tree, or to a child that is no program, or none yet. Raises
    ProcessLookupError."""
    # Found before the signal: once a parent has ended, nothing shows whose child a process was.
    others = [process for process in tree(pid) if process.pid != pid]
    try:
        os.killpg(pid, number)
    except ProcessLookupError:
        os.kill(pid, number)
    for process in others:
        with contextlib.suppress(ProcessLookupError, psutil.NoSuchProcess):
            if os.getpgid(process.pid) != pid:
                process.send_signal(number)


def tree(pid: int) -> list[psutil.Process]:
    """A program, the rest of its process group, and all that it has started. A shell script and the server that it
    starts are such a tree."""
    found = set(group(pid))
    with contextlib.suppress(psutil.NoSuchProcess):
        program = psutil.Process(pid)
        found |= {program, *program.children(recursive=True)}
    return list(found)


def group(pid: int) -> list[psutil.Process]:
    """The process group that this program leads, also after it has ended itself."""
    found = []
    for each in psutil.pids():
        with contextlib.suppress(OSError, psutil.NoSuchProcess):
            if os.getpgid(each) == pid:
                found.append(psutil.Process(each))
    return found


def marked(variable: str, value: str) -> list[psutil.Process]:
    """The processes that run with this in their environment."""
    found = []
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error):
            if process.environ().get(variable) == value and process.status() != psutil.STATUS_ZOMBIE:
                found.append(process)
    return found


def wanted() -> str:
    """``pdeathsig`` or ``pipe``: what BENCH_LIFELINE says, else what this system can do. Raises UserError."""
    kind = os.environ.get(VARIABLE) or ("pdeathsig" if sys.platform == "linux" else "pipe")
    if kind not in ("pdeathsig", "pipe"):
        raise UserError(f"{VARIABLE} is {kind!r}; it must be pdeathsig or pipe")
    return kind
