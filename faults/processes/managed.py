"""Child processes that can be started, killed, paused and resumed.

A forkserver preloads the node's modules, so a start costs only a fork. Terminals and CI servers signal whole process
groups, so each child gets its own group and the forkserver blocks those signals.

A program and its descendants count as one node: signals go to all of them, and the rest is killed when the program
exits. `faults.processes.supervisor` holds them together.
"""

from __future__ import annotations

import contextlib
import gc
import os
import resource
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import psutil

from faults import freezes, locks
from faults.errors import UserError
from faults.host import host
from faults.processes import proc, supervisor
from faults.processes.debuggers import debugger_of
from faults.processes.private_multiprocessing import CONTEXT, Finalize, start_forkserver, wait
from faults.processes.signal_monitor import SignalMonitor
from faults.processes.signals import SIGNAL_EXIT_BASE, postponed
from faults.syscalls import seccomp
from faults.syscalls.interceptor import SyscallInterceptor
from faults.unpatched import existing_folder, time

CHILD_MODULES = ("faults.processes.managed", "faults.processes.syscall_probe")
"""The modules that children would otherwise import at each start."""
SPAWN_LOCK = locks.RLock()
"""Held during a start, so that no other child inherits the new child's descriptors."""

STOP_DEADLINE_S = 20.0
"""The time for a graceful stop or a pause. A leader of etcd can take 12 s to stop."""
POLL_S = 0.001
RESUME_EVERY_S = 1.0
"""The interval at which a graceful stop sends SIGCONT, because a breakpoint can stop a program on its way out."""
HELPER_AGE_S = 2.0
"""The age below which a descendant counts as a just-forked helper, which `kill -9 PID` would leave running."""
WRAPPER_EXIT_S = 2.0
"""The time in which a wrapper exits after its child, if it does."""
TREE_AGE_S = 0.5
"""The time for which polls reuse a list of descendants, which costs a read for each thread."""
DEFAULT_OPEN_FILES = 1024
"""The usual soft limit on open files. Not higher, because some programs scan all possible descriptors at startup."""
EXIT_CANNOT_EXECUTE = 126
"""The shell's exit status for a command that cannot be executed."""
_SUPERVISOR_PIDS: set[int] = set()


@contextlib.contextmanager
def allow_open_files(number: int) -> Iterator[None]:
    """During the block, raise the soft limit on open files to this number, or as far as the hard limit allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    limit = number if hard == resource.RLIM_INFINITY else min(number, hard)
    is_too_low = soft != resource.RLIM_INFINITY and soft < limit
    if is_too_low:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    try:
        yield
    finally:
        if is_too_low and resource.getrlimit(resource.RLIMIT_NOFILE) == (limit, hard):
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def preload(modules: Sequence[str]) -> None:
    """Start the forkserver without waiting for it, and have it import `modules`. Does nothing if it already runs."""
    CONTEXT.set_forkserver_preload([*CHILD_MODULES, *modules])
    with allow_open_files(DEFAULT_OPEN_FILES):  # Children inherit the forkserver's limit.
        start_forkserver()


@existing_folder()
def launch(
    target: Callable[..., None],
    args: tuple[Any, ...],
    *,
    name: str,
    interceptor: SyscallInterceptor | None = None,
    shares_memory: bool = True,
) -> ManagedProcess:
    """Run the importable function `target(*args)` in a child that dies with this process.

    Each child needs its own syscall `interceptor`, if any. With `shares_memory`, the shared memory that the child
    leaves behind is removed after its exit, which requires polling.
    """
    intercepting = interceptor.installer() if interceptor else contextlib.nullcontext()
    with SPAWN_LOCK, postponed(), intercepting as installer:
        preload([])
        ours, theirs = socket.socketpair()
        arguments = (theirs, shares_memory, installer, target, args)
        with theirs:
            process = CONTEXT.Process(target=_run_child, args=arguments, name=name, daemon=True)
            process.start()
        return ManagedProcess(process, ours, interceptor)


@existing_folder()
def launch_program(
    argv: Sequence[str],
    *,
    env: Mapping[str, str],
    output: Path,
    name: str,
    interceptor: SyscallInterceptor | None = None,
    folder: Path | None = None,
    shares_memory: bool = True,
    prepare: Callable[[], None] | None = None,
) -> ManagedProcess:
    """Start a program that dies with this process. It runs in `folder` if given, and appends its output to `output`.

    The child calls the importable function `prepare` before it executes the program.
    """
    arguments = (prepare, list(argv), dict(env), folder or Path.cwd(), output)
    return launch(_prepare_and_execute, arguments, name=name, interceptor=interceptor, shares_memory=shares_memory)


def run_program(
    argv: Sequence[str], *, env: Mapping[str, str], folder: Path, timeout_s: float
) -> subprocess.CompletedProcess[bytes]:
    """Run a program, capture its output, and kill leftover processes. Raises TimeoutError after `timeout_s`."""
    with tempfile.NamedTemporaryFile() as output, tempfile.NamedTemporaryFile() as errors:
        arguments = (list(argv), dict(env), folder, Path(output.name), Path(errors.name))
        process = launch(_execute, arguments, name=argv[0])
        try:
            process.join(timeout_s)
            code = process.exit_code
        finally:
            process.kill()
        if code is None:
            raise TimeoutError(f"{Path(argv[0]).name} timed out after {timeout_s:g} s")
        return subprocess.CompletedProcess(argv, code, output.read(), errors.read())


def was_launched(pid: int) -> bool:
    """Return whether the process belongs to a program that this process has launched, such as a node or Toxiproxy."""
    try:
        return not _SUPERVISOR_PIDS.isdisjoint(parent.pid for parent in psutil.Process(pid).parents())
    except psutil.Error:
        return False


class ManagedProcess:
    """A running program and all its descendant processes. It counts as alive until the last process has exited."""

    def __init__(self, process: Any, control: socket.socket, interceptor: SyscallInterceptor | None = None) -> None:
        self.interceptor = interceptor
        self._supervisor = process
        """None after `join`. Its pipes close with its last reference, so never while another thread waits on them."""
        self._supervisor_pid: int = process.pid
        self._name = process.name
        _SUPERVISOR_PIDS.add(process.pid)
        self._control = control
        self._pid_lock = locks.Lock()
        self._pid: int | None = None
        self._is_paused = False
        self._is_paused_by_user = False
        self.is_halted = False
        """Whether the bench has sent SIGSTOP, and has not resumed the program since."""
        self.hold: freezes.Hold | None = None
        """The hold of the user's debugger on the program. Its owner detects and sets it."""
        self._signal_monitor = SignalMonitor()
        self._died_s: dict[int, float] = {}
        """The time at which each descendant was first seen dead after a signal from this process."""
        self._tree: list[int] = []
        self._tree_due_s = 0.0
        self._exit_code: int | None = None
        self._exit = select.poll()
        """Ready once the supervisor has exited. Asking `multiprocessing` each time costs ten times as much."""
        self._exit.register(process.sentinel, select.POLLIN)
        # At exit, multiprocessing waits for the supervisor, which waits for EOF.
        self._close_control = Finalize(None, _close_for_all_forks, (control,), exitpriority=0)

    @property
    def pid(self) -> int:
        """The pid of the program itself."""
        with self._pid_lock:
            if self._pid is None:
                message = self._control.recv(supervisor.PID_BYTES)
                # EOF means that the supervisor failed before it started the program.
                self._pid = int.from_bytes(message) if message else self._supervisor_pid
            return self._pid

    @property
    def alive(self) -> bool:
        return self.exit_code is None

    @property
    def exit_code(self) -> int | None:
        # The status can be read from its pipe only once, and `multiprocessing` polls every child during a start.
        with SPAWN_LOCK:
            if self._exit_code is None and self._exit.poll(0):
                self._exit_code = self._supervisor.exitcode
        return self._exit_code

    @property
    def paused(self) -> bool:
        """Whether the program is stopped: by `pause`, or by a signal from elsewhere."""
        if self._is_paused_by_user:
            return self.alive and self._has_stopped_process()
        state = host.state(self.pid) if self.alive else None
        # A program that was paused during an fsync first finishes that call, and runs in the kernel to do so.
        stopping = (proc.DISK_SLEEP, proc.RUNNABLE, proc.STOPPED_BY_TRACER)
        return state == proc.STOPPED or (self._is_paused and state in stopping)

    @property
    def is_exiting(self) -> bool:
        """Whether the program has begun to exit, or this process has sent it a terminating signal."""
        return host.is_exiting(self.pid) or self._signal_monitor.sent_by_this_process(self._supervisor_pid) is not None

    def wait_while_exiting(self) -> None:
        """If the program is exiting or was sent a fatal signal, wait up to `STOP_DEADLINE_S` for the outcome."""
        deadline_s = freezes.awake_s() + STOP_DEADLINE_S
        while self.alive and self.is_exiting and freezes.awake_s() < deadline_s:
            self.kill_childless_wrapper()
            self.wait(supervisor.KILL_POLL_S)

    def kill_childless_wrapper(self) -> None:
        """Kill the program if a test has killed the child of its wrapper shell, as with `os.kill`. Call periodically.

        After ``a & b & wait``, nothing would start that child again. Any other parent handles the loss by itself.
        """
        sent = self._signal_monitor.sent_by_this_process(self._supervisor_pid)
        if sent is None or is_alive(sent.pid) or not self.alive or not is_alive(self.pid):
            return
        died_s = self._died_s.setdefault(sent.pid, freezes.awake_s())
        if freezes.awake_s() < died_s + WRAPPER_EXIT_S:
            return
        if sent.parent_is_shell:
            supervisor.send_signal([self.pid], signal.SIGKILL)
        else:
            self._signal_monitor.ignore_up_to(sent)

    def ending_signal(self, output: str) -> signal.Signals | None:
        """Return the external signal that ended the program, judging by its exit status and its `output`, or None."""
        code = self.exit_code
        assert code is not None
        if sent := self._signal_monitor.sent_by_this_process(self._supervisor_pid):
            has_died_of_it = code in (-sent.number, SIGNAL_EXIT_BASE + sent.number)
            has_handled_it = code >= 0 and sent.number is not signal.SIGKILL
            is_normal_exit = code >= 0 and code - SIGNAL_EXIT_BASE not in set(signal.Signals)
            has_followed_child = sent.pid != self.pid and is_normal_exit
            if has_died_of_it or has_handled_it or has_followed_child:
                return sent.number
        return self._signal_monitor.infer(code, output, self._own_signals(), self._signals_to_descendants())

    def _signals_to_descendants(self) -> Collection[int]:
        return self.interceptor.signals_to_descendants if self.interceptor else ()

    def _own_signals(self) -> Collection[int]:
        """Return the signals that the program may have sent itself.

        Only the bundled node runs without an interceptor, and it uses only SIGTERM, to stop after a failure.
        """
        return self.interceptor.own_signals if self.interceptor else {signal.SIGTERM}

    def pausing_signal(self) -> signal.Signals | None:
        """Return SIGSTOP or SIGCONT if the program was paused or resumed from outside the bench, otherwise None."""
        if self._is_paused_by_user:
            has_resumed = not self._has_stopped_process() and not self.is_exiting
            return signal.SIGCONT if has_resumed else None
        pids = self.recent_pids()
        if self._is_paused:
            return signal.SIGCONT if any(map(_has_resumed, pids)) else None
        if self.is_halted or signal.SIGSTOP in self._own_signals():
            return None
        if signal.SIGSTOP in self._signals_to_descendants():
            pids = [self.pid]
        return signal.SIGSTOP if proc.STOPPED in map(host.state, pids) else None

    def _has_stopped_process(self) -> bool:
        return any(host.state(pid) in (proc.STOPPED, proc.STOPPED_BY_TRACER) for pid in self.recent_pids())

    def recent_pids(self) -> list[int]:
        """Return `pids` as of at most `TREE_AGE_S` ago."""
        if time.monotonic() >= self._tree_due_s:
            self._tree = self.pids()
            self._tree_due_s = time.monotonic() + TREE_AGE_S
        return self._tree

    def pids(self) -> list[int]:
        """Return the pids of the program and all its descendants, parents first, or none once they have exited."""
        _ = self.pid  # This waits until the supervisor has forked.
        return supervisor.descendants(self._supervisor_pid) if self.alive else []

    def kill(self) -> None:
        """Send SIGKILL to the program and its descendants, wait until they are gone, and stop intercepting syscalls."""
        self.begin_kill()
        self.join()

    def begin_kill(self) -> None:
        """Make the supervisor send SIGKILL to all processes, without waiting for that."""
        with contextlib.suppress(OSError):  # The socket is closed once the processes are gone.
            self._control.shutdown(socket.SHUT_WR)

    def pause(self) -> None:
        """Send SIGSTOP to all processes and wait until they stop. Raises ProcessLookupError on an exit or a timeout."""
        if self._is_paused_by_user:
            return
        deadline = freezes.awake_s() + STOP_DEADLINE_S
        halted: list[int] = []
        while True:
            pids = self.pids()
            # Until a process has stopped it can fork, so the list has to be the same twice.
            if pids == halted and is_alive(self.pid):
                break
            if not self.alive or freezes.awake_s() > deadline:
                raise ProcessLookupError(f"{self._name} is not running, so it cannot be paused")
            supervisor.send_signal(pids, signal.SIGSTOP)
            time.sleep(POLL_S)
            halted = list(filter(_is_halted, pids))
        self._is_paused = True

    def assume_paused(self) -> None:
        """Record that the user has paused the program. Sends no SIGSTOP, which could race with the user's SIGCONT."""
        self._is_paused_by_user = True
        self._is_paused = True

    def resume(self) -> None:
        pids = self.pids()
        is_stopped_by_bench = (self._is_paused or self.is_halted) and not self._is_paused_by_user
        if not is_stopped_by_bench:  # The user's debugger would stop at the signal.
            pids = [pid for pid in pids if not debugger_of(pid)]
        self._is_paused = False
        self._is_paused_by_user = False
        self.is_halted = False
        if self.interceptor:
            self.interceptor.own_signals.discard(signal.SIGSTOP)
        # Children go first: a parent with job control would notice a stopped child.
        supervisor.send_signal(reversed(pids), signal.SIGCONT)

    def stop(
        self,
        grace_s: float = STOP_DEADLINE_S,
        request_exit: Callable[[], bool] = lambda: False,
        before_kill: Callable[[], object] = lambda: None,
    ) -> bool:
        """Send SIGTERM to all processes, and SIGKILL after `grace_s`. Return whether SIGKILL was needed.

        `request_exit` runs first. If it returns True, the program gets another `grace_s` to exit before SIGTERM.
        The time starts anew after a debugger has held the program, also in a `freezes.user_request`.
        """
        with contextlib.suppress(OSError):  # The processes may be gone.
            self._control.sendall(supervisor.DRAIN)
        exits_by_itself = request_exit()
        if exits_by_itself and self.pids():
            _wait_for(self._control, grace_s)
        supervisor.send_signal(self.pids(), signal.SIGTERM)
        deadline = freezes.awake_s() + grace_s
        while self.alive:
            if hold := self.hold:
                deadline = freezes.awake_s() + (0 if hold.is_abandoned else grace_s + RESUME_EVERY_S)
            left_s = deadline - freezes.awake_s()
            if left_s <= 0:
                break
            self.resume()
            self.wait(min(left_s, RESUME_EVERY_S))
        forced = self.alive
        if forced:
            before_kill()
        self.kill()
        return forced

    def join(self, timeout_s: float | None = None) -> None:
        """Wait up to `timeout_s`, or for ever, until all processes are gone. If they are, release their resources."""
        self.wait(timeout_s)
        if not self.alive and self._close_control.still_active():
            _ = self.pid  # It cannot be read from a closed socket.
            self._close_control()
            if self.interceptor is not None:
                self.interceptor.close()
            with SPAWN_LOCK:
                CONTEXT.active_children()  # Drops the references of `multiprocessing` to dead children.
                self._supervisor = None

    def wait(self, timeout_s: float | None) -> None:
        """Wait up to `timeout_s`, or for ever, until all processes are gone. Unlike `join`, this closes nothing."""
        process = self._supervisor
        if self.alive:
            _wait_for(process.sentinel, timeout_s)


def pause_all(programs: Sequence[ManagedProcess]) -> None:
    """Pause several programs as nearly at once as possible. Skips those that are dead or dying."""
    pids = [pid for program in programs for pid in program.pids()]
    for program in programs:
        program.is_halted = True
    supervisor.send_signal(pids, signal.SIGSTOP)
    for program in programs:
        with contextlib.suppress(ProcessLookupError):
            program.pause()


def pause_all_but_helpers(programs: Sequence[ManagedProcess]) -> None:
    """Freeze the programs before a kill, except for just-forked children, which would outlive a `kill -9 PID`."""
    pids = []
    for program in programs:
        program.is_halted = True
        for pid in program.pids():
            with contextlib.suppress(psutil.NoSuchProcess):
                if pid == program.pid or time.time() - psutil.Process(pid).create_time() > HELPER_AGE_S:
                    pids.append(pid)
    supervisor.send_signal(pids, signal.SIGSTOP)


def _close_for_all_forks(control: socket.socket) -> None:
    """Close the socket, also for any copy that a fork of this process holds."""
    with control, contextlib.suppress(OSError):
        control.shutdown(socket.SHUT_RDWR)


def is_alive(pid: int) -> bool:
    return host.state(pid) not in proc.DEAD


def _has_resumed(pid: int) -> bool:
    # A thread that finishes an fsync runs in the kernel, while the others have stopped.
    states = set(map(proc.state, host.threads(pid))) or {host.state(pid)}
    return proc.SLEEPING in states and states.isdisjoint(proc.HALTED)


def _is_halted(pid: int) -> bool:
    """Return whether SIGSTOP has taken effect. If the process is in disk sleep, stop each thread and return True."""
    state = host.state(pid)
    if state != proc.DISK_SLEEP:
        return state in proc.HALTED
    # The main thread waits for a slow fsync, or for its stopped child after vfork. It may hold the signal meanwhile.
    for thread in host.threads(pid):
        seccomp.stop_thread(int(Path(thread).name))
    return True


def wipe(folder: Path, root: Path) -> None:
    """Delete `folder` recursively. Raises UserError unless it is inside `root`, or a link to a folder there."""
    target = folder.resolve()
    if root.resolve() not in target.parents:
        raise UserError(f"cannot wipe {folder}: {target} is not inside {root}; copy the files instead of linking them")
    if folder.is_symlink():
        folder.unlink()
    if target.exists():
        for parent, _, _ in os.walk(target):  # A program may have made a finished snapshot's folder read-only.
            Path(parent).chmod(0o700)
        shutil.rmtree(target)


def copy(folder: Path, to: Path, root: Path) -> None:
    """Replace `to` with a copy of `folder`. Raises UserError unless `to` is inside `root`."""
    wipe(to, root)
    shutil.copytree(folder, to, symlinks=True)


def _run_child(
    bench: socket.socket,
    shares_memory: bool,
    installer: Callable[[], None] | None,
    target: Callable[..., None],
    args: tuple[Any, ...],
) -> None:
    gc.freeze()  # A garbage collection would otherwise copy all pages that the child shares with the forkserver.
    supervisor.fork_program(bench, shares_memory=shares_memory)
    if installer is not None:
        installer()
    target(*args)


def _prepare_and_execute(prepare: Callable[[], None] | None, *arguments: Any) -> None:
    if prepare:
        prepare()
    _execute(*arguments)


def _execute(argv: list[str], env: dict[str, str], folder: Path, output: Path, errors: Path | None = None) -> None:
    redirect_output(output)
    if errors is not None:
        os.dup2(os.open(errors, os.O_WRONLY), 2)
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    signal.signal(signal.SIGXFSZ, signal.SIG_DFL)
    os.chdir(folder)
    # Do not leak the forkserver's descriptors to the program.
    os.closerange(3, os.sysconf("SC_OPEN_MAX"))
    try:
        os.execve(argv[0], argv, env)
    except OSError as error:
        print(f"{argv[0]} cannot be run: {error.strerror}", file=sys.stderr, flush=True)
        sys.exit(EXIT_CANNOT_EXECUTE)


def redirect_output(output: Path) -> None:
    """Append this process's stdout and stderr to `output`."""
    file = os.open(output, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    os.dup2(file, 1)
    os.dup2(file, 2)
    os.close(file)


def _wait_for(readable: socket.socket | int, timeout_s: float | None) -> None:
    """Wait until `readable` has data, or for `timeout_s`, not counting freezes and holds."""
    began_s = freezes.awake_s()
    left_s = timeout_s
    while not wait([readable], left_s) and timeout_s is not None:
        left_s = began_s + timeout_s - freezes.awake_s()
        if left_s <= 0:
            return
