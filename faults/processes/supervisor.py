"""The supervisor: a process that holds one program and all its descendants together.

The supervisor is the program's parent and a subreaper (PR_SET_CHILD_SUBREAPER), so orphans become its children. The
program's processes are therefore exactly the supervisor's descendants, even after a double fork or `setsid`.

It kills them all when the program exits, or when its socket to the bench reaches EOF. The bench causes EOF to kill a
node, and so does the bench's death, even by kill -9. The supervisor then removes their shared memory and exits with the
program's status.
"""

import contextlib
import os
import resource
import select
import signal
import socket
from collections.abc import Iterable
from typing import NoReturn

from faults.host import host
from faults.processes import lifeline, proc
from faults.processes.shared_memory import SharedMemory

FIRST_POLL_S = 0.1
"""The initial interval between scans for shared memory."""
POLL_GROWTH = 1.1
"""The pauses grow by this factor, because programs create most of their shared memory when they start."""
MAX_POLL_S = 1.0
KILL_POLL_S = 0.05
"""The longest pause before SIGKILL is sent again, to processes that were forked meanwhile."""
PID_BYTES = 4
"""The size of the supervisor's first message, the program's pid."""
EXITED = b"x"
"""The supervisor's second message: the program has exited."""
DRAIN = b"d"
"""The bench's message that a graceful stop begins: the other processes may now outlive the program."""
CATCHABLE = signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}


def descendants(pid: int) -> list[int]:
    """Return the descendants of a process, parents before their children."""
    found = host.children(pid)
    for parent in found:  # The list grows meanwhile.
        found += host.children(parent)
    return list(dict.fromkeys(found))


def send_signal(pids: Iterable[int], number: signal.Signals) -> None:
    """Send a signal to those of the processes that still exist."""
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def fork_program(bench: socket.socket, *, shares_memory: bool) -> None:
    """Fork, and return only in the child. The parent stays its supervisor, which the socket `bench` controls.

    The child has its own process group, and default signal handlers except for the two signals that Python ignores.
    """
    lifeline.release_forkserver()
    os.setpgid(0, 0)
    signal.pthread_sigmask(signal.SIG_SETMASK, CATCHABLE)
    host.adopt_orphans()
    memory = SharedMemory() if shares_memory else None
    program = os.fork()
    if program:
        exit_code = _Supervisor(program, bench, memory).run()
        _exit_with(exit_code)
    bench.close()
    os.setpgid(0, 0)
    host.die_with_parent()
    host.allow_tracing()
    for number in CATCHABLE - {signal.SIGPIPE, signal.SIGXFSZ}:
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())


class _Supervisor:
    def __init__(self, program: int, bench: socket.socket, memory: SharedMemory | None) -> None:
        self._program = program
        self._bench = bench
        self._memory = memory
        self._exit_code: int | None = None
        self._child_exited, self._wakeup = os.pipe()
        os.set_blocking(self._wakeup, False)

    def run(self) -> int:
        """Wait for the program to end, kill its descendants, remove their shared memory, and return its exit code."""
        self._send(self._program.to_bytes(PID_BYTES))
        try:
            self._wait()
            if self._memory:
                self._memory.claim(_own_descendants, again=True)
        finally:
            while self._reap():
                send_signal(_own_descendants(), signal.SIGKILL)
                ready, _, _ = select.select([self._child_exited], [], [], KILL_POLL_S)
                if ready:
                    os.read(self._child_exited, select.PIPE_BUF)
                elif all(map(_is_left_to_tracer, _own_descendants())) and self._reap():
                    break
        if self._memory:
            self._memory.remove()
        return -signal.SIGKILL if self._exit_code is None else self._exit_code

    def _wait(self) -> None:
        """Wait until the program exits or the bench requests a kill. In a graceful stop, wait for descendants too."""
        signal.set_wakeup_fd(self._wakeup, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGCHLD})
        is_draining = False
        pause_s = FIRST_POLL_S if self._memory else MAX_POLL_S
        while self._reap():
            must_end = self._exit_code is not None and not is_draining
            # The bench sends DRAIN before SIGTERM, so the socket is read once more after the program's exit.
            timeout_s = 0 if must_end else pause_s
            ready, _, _ = select.select([self._bench.fileno(), self._child_exited], [], [], timeout_s)
            pause_s = min(POLL_GROWTH * pause_s, MAX_POLL_S)
            if self._bench.fileno() in ready:
                is_draining = self._receive() == DRAIN
                must_end = not is_draining
            if must_end:
                return
            if self._child_exited in ready:
                os.read(self._child_exited, select.PIPE_BUF)
            if self._memory:
                self._memory.claim(_own_descendants)

    def _reap(self) -> bool:
        """Reap the children that have exited, and return whether any child remains."""
        try:
            while True:
                pid, status = os.waitpid(-1, os.WNOHANG)
                if not pid:
                    return True
                if self._memory:
                    self._memory.claim_created_by({pid})
                if pid == self._program and self._exit_code is None:
                    self._exit_code = os.waitstatus_to_exitcode(status)
                    self._send(EXITED)
        except ChildProcessError:
            return False

    def _send(self, message: bytes) -> None:
        with contextlib.suppress(ConnectionError):  # The next read reports the bench's death.
            self._bench.sendall(message)

    def _receive(self) -> bytes:
        try:
            return self._bench.recv(1)
        except ConnectionResetError:  # The bench died with unread messages.
            return b""


def _own_descendants() -> list[int]:
    return descendants(os.getpid())


def _is_left_to_tracer(pid: int) -> bool:
    """Return whether a killed process only waits for its tracer to reap it, which a debugger at its prompt does not."""
    return bool(proc.tracer(pid)) and all(proc.state(thread) in proc.HALTED for thread in proc.threads(pid))


def _exit_with(code: int) -> NoReturn:
    """Exit with this status, or die of signal `-code` if it is negative."""
    if code < 0:
        number = -code
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        if number in CATCHABLE:
            signal.signal(number, signal.SIG_DFL)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, {number})
        os.kill(os.getpid(), number)
    os._exit(code)
