"""Child processes that can be started, killed, paused and resumed.

A forkserver preloads the node's modules, so a start costs only a fork. Terminals and CI servers signal whole process
groups, so each child gets its own group and the forkserver blocks those signals.

A program and its descendants count as one node: signals go to all of them, and the rest of the group is killed when the
program exits.
"""

from __future__ import annotations

import contextlib
import multiprocessing
import os
import resource
import shutil
import signal
import sys
import threading
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cache
from multiprocessing import forkserver, resource_tracker
from multiprocessing.connection import Connection, wait
from multiprocessing.util import Finalize
from pathlib import Path
from typing import Any

import psutil

from faults import lifeline
from faults.lifeline import Lifeline, ParentDeathSignal, ReaperPipe
from faults.signals import TERMINATION_SIGNALS, postponed
from faults.syscalls import InterceptorInstaller, SyscallInterceptor

CONTEXT = multiprocessing.get_context("forkserver")
SPAWN_LOCK = threading.RLock()
"""Held during a start, so that no other child inherits the new child's descriptors."""

STOP_DEADLINE_S = 5.0
POLL_S = 0.001
DEFAULT_OPEN_FILES = 1024
"""The usual soft limit on open files. Not higher, because some programs scan all possible descriptors at startup."""
EXIT_CANNOT_EXECUTE = 126
"""The shell's exit status for a command that cannot be executed."""
DEAD = (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD)
HALTED = (psutil.STATUS_STOPPED, *DEAD)
TTY_SIGNALS = (signal.SIGINT, signal.SIGHUP)


def allow_open_files(number: int) -> None:
    """Raise this process's soft limit on open files to this number, or as far as its hard limit allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    limit = number if hard == resource.RLIM_INFINITY else min(number, hard)
    if soft != resource.RLIM_INFINITY and soft < limit:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))


def preload(modules: Sequence[str]) -> None:
    """Start the forkserver now, importing `modules`; does not wait for it."""
    # Children inherit the forkserver's limit.
    allow_open_files(DEFAULT_OPEN_FILES)
    CONTEXT.set_forkserver_preload(["faults.processes", "faults.syscall_probe", *modules])
    _start_forkserver_beside_packages()


def launch(
    target: Callable[..., None], args: tuple[Any, ...], *, name: str, interceptor: SyscallInterceptor | None = None
) -> ManagedProcess:
    """Run the importable function `target(*args)` in a child that dies with this process.

    A syscall interceptor cannot be shared between children.
    """
    with SPAWN_LOCK, postponed(), interceptor.installer() if interceptor else contextlib.nullcontext() as installer:
        _start_forkserver()
        lifelines, reaper_pipe = _lifeline()
        process = CONTEXT.Process(target=_run_child, args=(lifelines, installer, target, args), name=name, daemon=True)
        process.start()
        return ManagedProcess(process, reaper_pipe, interceptor)


def launch_program(
    argv: Sequence[str],
    *,
    env: Mapping[str, str],
    output: Path,
    name: str,
    interceptor: SyscallInterceptor | None = None,
    folder: Path | None = None,
) -> ManagedProcess:
    """Run a program in `folder` (default: the current one) and append its output to `output`."""
    return launch(_execute, (list(argv), marked(env), output, folder or Path.cwd()), name=name, interceptor=interceptor)


def marked(env: Mapping[str, str]) -> dict[str, str]:
    """Add the variable by which the reaper finds a process after the bench has died."""
    return {**env, lifeline.MARK: _MARK}


class ManagedProcess:
    """One incarnation of a child."""

    def __init__(self, process: Any, reaper_pipe: Connection, interceptor: SyscallInterceptor | None = None) -> None:
        self.interceptor = interceptor
        self._process = process
        self._reaper_pipe = reaper_pipe
        self._status_lock = threading.Lock()
        """`multiprocessing` reads the exit status from a pipe once, so a concurrent reader would get a wrong status."""
        self._reaped = False

    @property
    def pid(self) -> int:
        pid = self._process.pid
        assert isinstance(pid, int)
        return pid

    @property
    def alive(self) -> bool:
        with self._status_lock:
            return bool(self._process.is_alive())

    @property
    def exit_code(self) -> int | None:
        with self._status_lock:
            code = self._process.exitcode
        return None if code is None else int(code)

    @property
    def paused(self) -> bool:
        try:
            return self.alive and psutil.Process(self.pid).status() == psutil.STATUS_STOPPED
        except psutil.NoSuchProcess:
            return False

    def kill(self) -> None:
        """Send SIGKILL and wait until the process is reaped and its group is dead."""
        self._signal(signal.SIGKILL)
        self.join()

    def pause(self) -> None:
        """Send SIGSTOP and wait until the process and its descendants have stopped."""
        self._signal(signal.SIGSTOP)
        deadline = time.monotonic() + STOP_DEADLINE_S
        while not (self.paused and _all_in_states(HALTED, lifeline.tree(self.pid))):
            if not self.alive or time.monotonic() > deadline:
                raise ProcessLookupError(f"{self._process.name} is not running, so it cannot be paused")
            time.sleep(POLL_S)

    def resume(self) -> None:
        self._signal(signal.SIGCONT)

    def stop(self, grace_s: float = STOP_DEADLINE_S) -> None:
        """Send SIGTERM, then SIGKILL after `grace_s`."""
        self._signal(signal.SIGTERM)
        self._signal(signal.SIGCONT)
        self._wait(grace_s)
        self.kill()

    def join(self, timeout_s: float | None = None) -> None:
        self._wait(timeout_s)
        if self.alive or self._reaped:
            return
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.pid, signal.SIGKILL)
            # A dying process keeps its ports and its files for a while.
            deadline = time.monotonic() + STOP_DEADLINE_S
            while not _all_in_states(DEAD, lifeline.group(self.pid)) and time.monotonic() < deadline:
                time.sleep(POLL_S)
        self._reaper_pipe.send_bytes(b"-%d" % self.pid)
        if self.interceptor is not None:
            self.interceptor.close()
        self._reaped = True

    def _wait(self, timeout_s: float | None) -> None:
        """Wait for the process to exit, without reading its status."""
        wait([self._process.sentinel], timeout_s)

    def _signal(self, number: signal.Signals) -> None:
        if self.alive:
            with contextlib.suppress(ProcessLookupError):
                lifeline.signal_tree(self.pid, number)


def _all_in_states(states: Collection[str], processes: Iterable[psutil.Process]) -> bool:
    """Return whether every process is gone or in one of these states."""
    for process in processes:
        with contextlib.suppress(psutil.NoSuchProcess):
            if process.status() not in states:
                return False
    return True


def wipe(folder: Path, root: Path) -> None:
    """Delete `folder` recursively. Raises ValueError unless it is inside `root`."""
    if root.resolve() not in folder.resolve().parents:
        raise ValueError(f"{folder} is not inside {root}, so it is not wiped")
    if folder.exists():
        for parent, _, _ in os.walk(folder):  # A program may have made a finished snapshot's folder read-only.
            Path(parent).chmod(0o700)
        shutil.rmtree(folder)


def copy(folder: Path, to: Path, root: Path) -> None:
    """Replace `to` with a copy of `folder`. Raises ValueError unless `to` is inside `root`."""
    wipe(to, root)
    shutil.copytree(folder, to, symlinks=True)


def _run_child(
    lifelines: Sequence[Lifeline],
    installer: InterceptorInstaller | None,
    target: Callable[..., None],
    args: tuple[Any, ...],
) -> None:
    for line in lifelines:
        line.arm()
    os.setpgid(0, 0)
    if installer is not None:
        installer.install()
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    for number in TTY_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, TERMINATION_SIGNALS)
    target(*args)


def _execute(argv: list[str], env: dict[str, str], output: Path, folder: Path) -> None:
    redirect_output(output)
    os.chdir(folder)
    # Do not leak the forkserver's descriptors to the program.
    os.closerange(3, os.sysconf("SC_OPEN_MAX"))
    try:
        os.execve(argv[0], argv, env)
    except OSError as error:
        print(f"{argv[0]} cannot be run: {error.strerror}", flush=True)
        sys.exit(EXIT_CANNOT_EXECUTE)


def redirect_output(output: Path) -> None:
    """Append this process's stdout and stderr to `output`."""
    file = os.open(output, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    os.dup2(file, 1)
    os.dup2(file, 2)
    os.close(file)


_MARK = f"{os.getpid()} {time.monotonic_ns()}"
_reaper: list[Connection] = []


def _lifeline() -> tuple[Sequence[Lifeline], Connection]:
    """Return a child's lifelines and the pipe to the reaper, starting the reaper if necessary."""
    signals = [ParentDeathSignal()] if lifeline.selected_mechanism() == "pdeathsig" else []
    if not _reaper:
        reader, writer = CONTEXT.Pipe(duplex=False)
        process = CONTEXT.Process(target=lifeline.reap_at_end, args=(reader, _MARK), name="reaper")
        process.start()
        reader.close()
        _reaper.append(writer)
        # Close the pipe before multiprocessing joins the reaper, which waits for EOF.
        Finalize(None, writer.close, exitpriority=0)
    return [ReaperPipe(_reaper[0]), *signals], _reaper[0]


def _start_forkserver() -> None:
    """Start the forkserver if necessary, with termination signals blocked."""
    # Start the resource tracker first, because starting it unblocks these signals in this thread.
    resource_tracker.ensure_running()
    previous = signal.pthread_sigmask(signal.SIG_BLOCK, TERMINATION_SIGNALS)
    try:
        forkserver.ensure_running()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous)


@cache
def _start_forkserver_beside_packages() -> None:
    """The forkserver imports from its working folder first, and the user's folder may have a node.py."""
    with contextlib.chdir(Path(__file__).parents[1]):
        _start_forkserver()
