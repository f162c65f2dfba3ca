"""Child processes, one incarnation each: started through a preloaded forkserver, killed, stopped, continued.

The forkserver has imported what a node needs before the first node starts, so a node costs a fork. Terminals and CI
servers signal whole process groups, but the bench decides how a node dies: so each child has a group of its own, and
the forkserver blocks those signals.

A program may start others, as a shell script does. They are one node (`faults.lifeline.tree`): whatever is done to a
program is done to all of them, and who is left of its group when the program has ended is killed.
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
from multiprocessing import forkserver, resource_tracker
from multiprocessing.connection import Connection, wait
from multiprocessing.util import Finalize
from pathlib import Path
from typing import TYPE_CHECKING, Any

import psutil

from faults import lifeline
from faults.lifeline import Announcement, Lifeline, ParentDeathSignal
from faults.signals import ENDING, postponed

if TYPE_CHECKING:
    from faults.syscalls import InterceptorInstaller, SyscallInterceptor

CONTEXT = multiprocessing.get_context("forkserver")
SPAWN_LOCK = threading.RLock()
"""Held while a child is started, so that no other child inherits what is opened for it."""

STOP_DEADLINE_S = 5.0
AGAIN_S = 0.001
USUAL_FILES = 1024
"""The usual soft limit on open files. Nodes get no higher one: some programs go through all descriptors that they may
have when they start."""
NO_PROGRAM = 126
"""The exit status of what cannot be run, as in shells."""
DEAD = (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD)
HALTED = (psutil.STATUS_STOPPED, *DEAD)
FROM_TERMINALS = (signal.SIGINT, signal.SIGHUP)
"""What a terminal sends to its whole foreground group."""


def allow_open_files(number: int) -> None:
    """Raise this process's soft limit on open files to this number, or as far as its hard limit allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    most = number if hard == resource.RLIM_INFINITY else min(number, hard)
    if soft != resource.RLIM_INFINITY and soft < most:
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, hard))


def preload(modules: Sequence[str]) -> None:
    """Start the forkserver now, importing `modules`; does not wait for it."""
    # The forkserver hands its limit on to all that it starts.
    allow_open_files(USUAL_FILES)
    CONTEXT.set_forkserver_preload(["faults.processes", "faults.syscalls", *modules])
    _start_forkserver()


def launch(
    target: Callable[..., None], args: tuple[Any, ...], *, name: str, door: SyscallInterceptor | None = None
) -> ManagedProcess:
    """Run `target(*args)`, an importable function, in a child of its own that dies with this process. With a `door`, a
    new one for each child, all that the child does goes through it (`faults.syscalls`)."""
    with SPAWN_LOCK, postponed(), door.entrance() if door else contextlib.nullcontext() as entrance:
        _start_forkserver()
        held, announced = _lifeline()
        process = CONTEXT.Process(target=_child, args=(held, entrance, target, args), name=name, daemon=True)
        process.start()
        return ManagedProcess(process, announced, door)


def launch_program(
    argv: Sequence[str],
    *,
    env: Mapping[str, str],
    output: Path,
    name: str,
    door: SyscallInterceptor | None = None,
    folder: Path | None = None,
) -> ManagedProcess:
    """Run a program with this environment and the bench's mark (`faults.lifeline`), its output appended to `output`, in
    `folder` or in ours."""
    marked = {**env, lifeline.MARK: _MARK}
    return launch(_execute, (list(argv), marked, output, folder or Path.cwd()), name=name, door=door)


class ManagedProcess:
    """One incarnation of a child."""

    def __init__(self, process: Any, announced: Connection, door: SyscallInterceptor | None = None) -> None:
        self.door = door
        """What its system calls go through, if they do."""
        self._process = process
        self._announced = announced
        self._reading = threading.Lock()
        """Held to look whether the process has ended. `multiprocessing` reads the exit status from a pipe, once: of two
        threads that read at once, one gets a wrong status."""
        self._reaped = False

    @property
    def pid(self) -> int:
        pid = self._process.pid
        assert isinstance(pid, int)
        return pid

    @property
    def alive(self) -> bool:
        with self._reading:
            return bool(self._process.is_alive())

    @property
    def exit_code(self) -> int | None:
        with self._reading:
            code = self._process.exitcode
        return None if code is None else int(code)

    @property
    def paused(self) -> bool:
        try:
            return self.alive and psutil.Process(self.pid).status() == psutil.STATUS_STOPPED
        except psutil.NoSuchProcess:
            return False

    def kill(self) -> None:
        """kill -9; the process is dead and reaped on return, and its group dead, even if it was stopped."""
        self._signal(signal.SIGKILL)
        self.join()

    def pause(self) -> None:
        """SIGSTOP; neither the process nor anything that it has started runs on return."""
        self._signal(signal.SIGSTOP)
        deadline = time.monotonic() + STOP_DEADLINE_S
        while not (self.paused and _all_are(HALTED, lifeline.tree(self.pid))):
            if not self.alive or time.monotonic() > deadline:
                raise ProcessLookupError(f"{self._process.name} is not running, so it cannot be paused")
            time.sleep(AGAIN_S)

    def resume(self) -> None:
        self._signal(signal.SIGCONT)

    def stop(self, grace_s: float = STOP_DEADLINE_S) -> None:
        """SIGTERM, and after `grace_s` SIGKILL."""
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
            while not _all_are(DEAD, lifeline.group(self.pid)) and time.monotonic() < deadline:
                time.sleep(AGAIN_S)
        self._announced.send_bytes(b"-%d" % self.pid)
        if self.door is not None:
            self.door.close()
        self._reaped = True

    def _wait(self, timeout_s: float | None) -> None:
        """Return once the process has ended, without reading how."""
        wait([self._process.sentinel], timeout_s)

    def _signal(self, number: signal.Signals) -> None:
        if self.alive:
            with contextlib.suppress(ProcessLookupError):
                lifeline.end(self.pid, number)


def _all_are(states: Collection[str], processes: Iterable[psutil.Process]) -> bool:
    """Whether each of these processes is in one of these states, or gone."""
    for process in processes:
        with contextlib.suppress(psutil.NoSuchProcess):
            if process.status() not in states:
                return False
    return True


def wipe(folder: Path, root: Path) -> None:
    """Delete `folder` and all in it. Raises ValueError unless it lies inside `root`."""
    if root.resolve() not in folder.resolve().parents:
        raise ValueError(f"{folder} is not inside {root}, so it is not wiped")
    if folder.exists():
        shutil.rmtree(folder)


def copy(folder: Path, to: Path, root: Path) -> None:
    """Make `to` a copy of `folder`, whatever it was before. Raises ValueError unless it lies inside `root`."""
    wipe(to, root)
    shutil.copytree(folder, to, symlinks=True)


def _child(
    held: Sequence[Lifeline], entrance: InterceptorInstaller | None, target: Callable[..., None], args: tuple[Any, ...]
) -> None:
    for each in held:
        each.hold()
    os.setpgid(0, 0)
    if entrance is not None:
        entrance.enter()
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    for number in FROM_TERMINALS:
        signal.signal(number, signal.SIG_IGN)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, ENDING)
    target(*args)


def _execute(argv: list[str], env: dict[str, str], output: Path, folder: Path) -> None:
    redirect_output(output)
    os.chdir(folder)
    # What the forkserver has open is not for strangers.
    os.closerange(3, os.sysconf("SC_OPEN_MAX"))
    try:
        os.execve(argv[0], argv, env)
    except OSError as error:
        print(f"{argv[0]} cannot be run: {error.strerror}", flush=True)
        sys.exit(NO_PROGRAM)


def redirect_output(output: Path) -> None:
    """Append this process's stdout and stderr to `output`."""
    file = os.open(output, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    os.dup2(file, 1)
    os.dup2(file, 2)
    os.close(file)


_MARK = f"{os.getpid()} {time.monotonic_ns()}"
_reaper: list[Connection] = []


def _lifeline() -> tuple[Sequence[Lifeline], Connection]:
    """What holds a child, and where to announce the child's end."""
    signals = [ParentDeathSignal()] if lifeline.wanted() == "pdeathsig" else []
    if not _reaper:
        reader, writer = CONTEXT.Pipe(duplex=False)
        process = CONTEXT.Process(target=lifeline.reap_at_end, args=(reader, _MARK), name="reaper")
        process.start()
        reader.close()
        _reaper.append(writer)
        # Before multiprocessing waits for the reaper, which waits for this.
        Finalize(None, writer.close, exitpriority=0)
    return [Announcement(_reaper[0]), *signals], _reaper[0]


def _start_forkserver() -> None:
    """Start it unless it runs, with the signals of ENDING blocked."""
    # Starting the resource tracker unblocks them in this thread, so it must run before.
    resource_tracker.ensure_running()
    former = signal.pthread_sigmask(signal.SIG_BLOCK, ENDING)
    try:
        forkserver.ensure_running()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, former)
