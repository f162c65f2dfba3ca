"""The syscall interceptor, which routes an unmodified program through links and injects disk faults.

Selected system calls block (`faults.syscalls.seccomp`) until a bench thread, one per process, handles them:

* Calls on sockets are routed through the links (`socket_handler`).
* Calls on files are recorded, delayed or failed (`disk_handler`).
* Signals that the program sends to itself are recorded, to distinguish them from signals that the user sends.
* A process can be stopped at a call that changes its files (`breakpoints`).
* On request, other users' connections to the program are refused (`accepts`).
* On request, a process stops before the first instruction of each program that it executes.

This needs no root, container, LD_PRELOAD or ptrace, and covers the program's threads and children.

Limits
------
* io_uring would bypass the interceptor, so it is refused. Programs that require it, such as TigerBeetle, cannot run.
* 32-bit programs are not intercepted.
* setuid programs such as `sudo` and `ping` gain no privileges.
* When the bench exits, pending calls fail with ENOSYS just before the program is killed
  (`faults.processes.supervisor`).
"""

import contextlib
import os
import select
import signal
import socket
import struct
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from functools import partial

from faults.disk.power_loss import SyncTracker
from faults.links import Address, DatagramFilters
from faults.processes import launcher, proc
from faults.processes.supervisor import descendants
from faults.syscalls import seccomp
from faults.syscalls.accepts import AcceptGuard
from faults.syscalls.breakpoints import Breakpoint, FileWatcher
from faults.syscalls.disk_handler import DiskHandler
from faults.syscalls.full_disk import DiskSpace
from faults.syscalls.seccomp import Syscall
from faults.syscalls.socket_handler import SOCKET_CALLS, SocketHandler
from faults.unpatched import time

EXEC_CALLS = ("execve", "execveat")
HEAL_POLL_S = 0.02
"""The longest time for which a delayed call keeps waiting after its disk has healed."""
MAX_INSTALL_ERROR_BYTES = 1024


def _install(bench: socket.socket, code: bytes) -> None:
    """In the child, install the seccomp filter and send its descriptor to the bench, or send the error and exit."""
    with bench:
        try:
            listener = seccomp.install(code)
        except OSError as error:
            bench.sendall(str(error.strerror).encode())
            sys.exit(1)
        # Without the flags, this call would wait for the listener that it sends.
        rights = socket.SOL_SOCKET, socket.SCM_RIGHTS, struct.pack("i", listener)
        bench.sendmsg([b"entered"], [rights], socket.MSG_NOSIGNAL | socket.MSG_EOR)
        os.close(listener)


class SyscallInterceptor:
    """A handler of a program's syscalls, from start to exit, that redirects connections and injects disk faults.

    `dial` and `datagram_filters` are for its `SocketHandler`, and `synced` and `space` for its `DiskHandler`. `watcher`
    can suspend the program at a file syscall. `faults.processes.managed` installs and closes the interceptor.
    """

    def __init__(
        self,
        dial: Mapping[Address, Address],
        synced: SyncTracker | None = None,
        space: DiskSpace | None = None,
        watcher: FileWatcher | None = None,
        datagram_filters: DatagramFilters | None = None,
        guard: AcceptGuard | None = None,
    ) -> None:
        self._guard = guard
        self.sockets = SocketHandler(dial, datagram_filters or {})
        self.disk = DiskHandler(synced, space)
        self.stops_after_exec = False
        """Whether each exec ends with SIGSTOP. That needs `seccomp.can_stop_after_call`, and a caller that resumes."""
        self.install_error: str | None = None
        self.own_signals: set[int] = set()
        """The `seccomp.STOP_SIGNALS` that may have reached the program from its own processes, or from a breakpoint."""
        self.signals_to_descendants: set[int] = set()
        """The signals that went to a descendant of their sender. Many servers stop their workers that way."""
        self._bench_socket, self._child_socket = socket.socketpair()
        self._thread = threading.Thread(target=self._serve, name="interceptor", daemon=True)
        self._watcher = watcher
        self._at_breakpoint: dict[int, tuple[Breakpoint, Syscall]] = {}
        """The breakpoint and the held call of each thread that is about to stop."""

    @contextlib.contextmanager
    def installer(self) -> Iterator[Callable[[], None]]:
        """Yield a function that a child calls to have its syscalls intercepted. Start that child within the block."""
        self.disk.open()
        self._thread.start()
        try:
            code = seccomp.build_filter(
                allocations=self.disk.space is not None,
                datagrams=bool(self.sockets.datagram_filters),
                accepts=self._guard is not None,
            )
            yield partial(_install, self._child_socket, code)
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Stop handling syscalls, once the process has died. Surviving descendants can no longer connect or fsync."""
        # Wakes the thread, whether it waits for the installation or for a call.
        with contextlib.suppress(OSError):
            self._child_socket.shutdown(socket.SHUT_RDWR)
        self._child_socket.close()
        self._thread.join()
        self.disk.close()

    def _serve(self) -> None:
        with self._bench_socket:
            message, received, _, _ = socket.recv_fds(self._bench_socket, MAX_INSTALL_ERROR_BYTES, 1)
            if not received:
                self.install_error = message.decode() or None
                return
            listener = received[0]
            try:
                self._handle_calls(listener)
            finally:
                os.close(listener)

    def _handle_calls(self, listener: int) -> None:
        seccomp.enable_sync_wakeups(listener)
        poller = select.poll()
        poller.register(listener, select.POLLIN)
        poller.register(self._bench_socket, select.POLLIN)
        while True:
            ready = dict(poller.poll(self._next_release_ms()))
            is_closed = self._bench_socket.fileno() in ready
            has_hung_up = ready.get(listener, select.POLLIN) != select.POLLIN
            if is_closed or has_hung_up:
                return
            if ready and (call := seccomp.receive(listener)):
                self._dispatch(call)
            self._release_due()

    def _dispatch(self, call: Syscall) -> None:
        self.disk.aio_errors.restore(call)
        if call.name in EXEC_CALLS:
            if self.stops_after_exec:
                seccomp.stop_thread(call.thread)
            call.respond()
        elif self._guard and call.name in seccomp.ACCEPT_CALLS:
            self._guard.handle(call)
        elif call.name in seccomp.SIGNAL_CALLS:
            self._note_signal(call)
            call.respond()
        elif point := self._breakpoint_of(call):
            self._at_breakpoint[call.thread] = (point, call)
        else:
            self._handle(call)

    def _note_signal(self, call: Syscall) -> None:
        if os.fsencode(launcher.__file__) in proc.read(f"{call.thread}/cmdline"):
            return  # The launcher only re-raises the signal that has killed one of its programs.
        number = call.arguments[seccomp.SIGNAL_CALLS[call.name]]
        if call.name == "kill" and call.arguments[0] in descendants(call.thread):
            self.signals_to_descendants.add(number)
        else:
            self.own_signals.add(number)

    def _next_release_ms(self) -> float | None:
        """Return the milliseconds until a syscall's wait for a breakpoint or slow disk ends, or None if none waits."""
        if not self._at_breakpoint and not self.disk.delayed:
            return None
        deadlines_s = [point.due_s for point, _ in self._at_breakpoint.values()]
        deadlines_s += [due_s for due_s, _ in self.disk.delayed.values()]
        deadlines_s.append(time.monotonic() + HEAL_POLL_S)
        return max(0.0, min(deadlines_s) - time.monotonic()) * 1000

    def _breakpoint_of(self, call: Syscall) -> Breakpoint | None:
        """Return the breakpoint at which the call must stop, or None. A restarted call gets the same one again."""
        if call.thread in self._at_breakpoint:
            point, _ = self._at_breakpoint[call.thread]
            return point
        return self._watcher.breakpoint_at(call) if self._watcher else None

    def _handle(self, call: Syscall) -> None:
        if self.disk.is_too_full_for(call):
            self.disk.refuse(call)
        elif call.name in SOCKET_CALLS:
            self.sockets.handle(call)
        else:
            self.disk.handle(call)

    def _release_due(self) -> None:
        now_s = time.monotonic()
        for thread, (point, call) in list(self._at_breakpoint.items()):
            if point.due_s <= now_s:
                del self._at_breakpoint[thread]
                if not call.is_pending():
                    continue
                self.own_signals.add(signal.SIGSTOP)
                runs_now = point.stop(call)
                if runs_now:
                    self._handle(call)
        self.disk.release_due(now_s)
