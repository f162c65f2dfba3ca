"""Breakpoints at the file syscalls of an unmodified program: its process stops just before or just after a call.

The call first waits for `HOLD_S`, as if its thread had lost its core. The program's other threads can then acknowledge
more writes, which a faulty recovery loses. The process stays stopped until it gets SIGCONT or SIGKILL.
"""

import os
import threading
from collections.abc import Callable
from functools import lru_cache
from pathlib import Path

from faults import freezes, locks
from faults.disk.file_syscalls import FileSyscall
from faults.processes import proc
from faults.syscalls import seccomp
from faults.syscalls.seccomp import UNREADABLE, Syscall
from faults.syscalls.syscall_files import kind_and_paths
from faults.unpatched import time

HOLD_S = 0.25
"""The time for which the program's other threads run on before the process stops."""
GIVE_UP_S = 4 * HOLD_S
"""If the interceptor has not stopped the caller by then, the caller has died or given up the call."""
STOP_DEADLINE_S = 10.0
"""The longest time that the call itself may take."""
POLL_S = 0.002


class Breakpoint:
    """A request to suspend a process just before one syscall, or just `after` it, so that a fault can begin there.

    With `holds`, the syscall first waits for `HOLD_S` while the other threads run on. `after` needs Linux 5.19.
    """

    def __init__(self, *, after: bool, holds: bool = True) -> None:
        self.after = after
        self.due_s = time.monotonic()
        if holds:
            self.due_s += HOLD_S
        self._thread = 0
        self._is_decided = threading.Event()
        self._lock = locks.Lock()

    def stop(self, call: Syscall) -> bool:
        """Suspend the process at this syscall, unless the breakpoint has expired. Return whether to run the call."""
        with self._lock:
            if self._is_decided.is_set():
                return True
            self._thread = call.thread
            seccomp.stop_thread(call.thread)
            self._is_decided.set()
        if not self.after:
            call.respond(seccomp.RESTART)
        return self.after

    def wait(self) -> bool:
        """Wait until the process stops at the breakpoint. Return False if it died or its syscall was interrupted."""
        self._is_decided.wait(GIVE_UP_S)
        with self._lock:
            self._is_decided.set()
        freezes.poll(lambda: proc.state(self._thread) in proc.HALTED, STOP_DEADLINE_S, POLL_S)
        return proc.state(self._thread) not in proc.DEAD


class FileWatcher:
    """A hook that passes a node's file syscalls in `data` to the callback `on_call`, which can suspend it at one."""

    def __init__(self, data: Path) -> None:
        self.on_call: Callable[[FileSyscall], Breakpoint | None] | None = None
        """Runs in the interceptor's thread before each call, and returns a breakpoint to stop at it."""
        self._data = str(data.resolve())

    def breakpoint_at(self, call: Syscall) -> Breakpoint | None:
        on_call = self.on_call  # Another thread may change it.
        if on_call is None:
            return None
        try:
            kind, paths = kind_and_paths(call)
        except UNREADABLE:
            return None
        relative = tuple(_relative(str(path), self._data) for path in paths)
        if all(f"{name}/".startswith("../") for name in relative):
            return None
        return on_call(FileSyscall(kind, relative))


@lru_cache(maxsize=1024)
def _relative(path: str, folder: str) -> str:
    """Return `os.path.relpath`, cached because it is slow and the same few files recur."""
    return os.path.relpath(path, folder)
