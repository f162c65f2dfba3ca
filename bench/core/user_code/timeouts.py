"""Time limits for arbitrary code. They count neither freezes of the machine nor time in a debugger.

A user's test or round may block or loop forever. A watchdog thread sends the main thread a signal whose handler
raises. That interrupts sleeps, waits for locks, sockets and processes, and any Python code.

Some C code, such as libpq, resumes its wait after a signal, so Python runs no handler until that code returns. The
caller may pass a function `unblock` that makes it return, for example by shutting down its socket.
"""

import contextlib
import os
import signal
import sys
import threading
from collections.abc import Callable, Collection, Iterator
from signal import signal as set_handler  # A test may still have patched it when its teardown begins.
from types import FrameType, TracebackType

from faults import freezes, python_debuggers
from faults.keep_on_failure import handled_errors

SIGNAL = signal.SIGUSR2
"""Not SIGALRM, which pytest-timeout uses."""
PROBE_SIGNAL = signal.SIGURG
"""Shows whether the main thread can run handlers. A process ignores it by default."""
PROBES = 4
"""One is not enough: a signal that arrives just before Python resumes a wait does not interrupt that wait."""
SIGNAL_INTERVAL_S = 1.0
GRACE_S = 30.0
"""Time allowed for cleanup after the limit."""
NO_SIGNAL = 0
NO_DESCRIPTOR = -1

Limit = Callable[[], contextlib.AbstractContextManager[None]]


class TimeLimitError(BaseException):
    """A block exceeded its time limit. Like KeyboardInterrupt, it bypasses ``except Exception``."""

    def __init__(self, seconds: float) -> None:
        super().__init__(seconds)
        self.seconds = seconds

    def __str__(self) -> str:
        return f"still running after {self.seconds:g} s"


@contextlib.contextmanager
def time_limit(seconds: float, unblock: Callable[[], None] | None = None) -> Iterator[None]:
    """Raise TimeLimitError in the block after `seconds`.

    A block that swallows the error is interrupted again every second, and the error is raised again when it ends. Does
    nothing outside the main thread, since signals are handled only there. Another thread calls `unblock` every second
    while C code delays the error.
    """
    with time_limits(seconds, unblock) as limit, limit():
        yield


@contextlib.contextmanager
def time_limits(seconds: float, unblock: Callable[[], None] | None = None) -> Iterator[Limit]:
    """Yield a factory of context managers, each of which raises TimeLimitError if its block exceeds `seconds`.

    The blocks must run one after another. They share a watchdog thread, whose start costs more than a short block.
    """
    if threading.current_thread() is not threading.main_thread():
        yield contextlib.nullcontext
        return
    interrupter = _Interrupter(seconds, unblock)
    watchdog = threading.Thread(target=interrupter.watch, name="time limit", daemon=True)
    previous_handler = set_handler(SIGNAL, interrupter.on_signal)
    with python_debuggers.watched():
        try:
            watchdog.start()
            yield interrupter.limit
        finally:
            interrupter.block = None
            interrupter.ended.set()
            if watchdog.is_alive():  # Ctrl-C may have interrupted its start.
                watchdog.join()
            set_handler(SIGNAL, previous_handler)


@contextlib.contextmanager
def unblocking_on(signums: Collection[int], unblock: Callable[[], None], give_up: Callable[[], None]) -> Iterator[None]:
    """After one of these signals, call `unblock` every second for as long as C code delays the handlers.

    Calls `give_up` after `GRACE_S` of that. Does nothing if an event loop needs the process's only wakeup descriptor.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    ended = threading.Event()
    reader, writer = os.pipe()
    handled_probes: list[int] = []

    def is_blocked() -> bool:
        handled_probes.clear()
        for _ in range(PROBES):
            signal.pthread_kill(threading.main_thread().ident or 0, PROBE_SIGNAL)
            if ended.wait(SIGNAL_INTERVAL_S / PROBES) or handled_probes:
                return False
        return True

    def watch() -> None:
        while (signum := os.read(reader, 1)[0]) != NO_SIGNAL:
            if signum not in signums:
                continue
            deadline_s = freezes.awake_s() + GRACE_S
            while is_blocked():
                unblock()
                if freezes.awake_s() > deadline_s:
                    give_up()

    with contextlib.ExitStack() as exits:
        exits.callback(os.close, reader)
        exits.callback(os.close, writer)
        os.set_blocking(writer, False)
        previous_handler = set_handler(PROBE_SIGNAL, lambda signum, _: handled_probes.append(signum))
        exits.callback(set_handler, PROBE_SIGNAL, previous_handler or signal.SIG_DFL)
        watcher = threading.Thread(target=watch, name="blocked signals", daemon=True)
        watcher.start()
        exits.callback(watcher.join)
        exits.callback(os.write, writer, bytes([NO_SIGNAL]))
        exits.callback(ended.set)
        exits.callback(_replace_wakeup, writer, NO_DESCRIPTOR)
        _replace_wakeup(NO_DESCRIPTOR, writer)
        yield


def _replace_wakeup(old: int, new: int) -> None:
    """Set the descriptor to which Python writes the number of each signal, unless the current one is not `old`."""
    current = signal.set_wakeup_fd(new)
    if current != old:
        signal.set_wakeup_fd(current)


def _main_traceback() -> TracebackType | None:
    frame: FrameType | None = sys._current_frames()[threading.main_thread().ident or 0]  # noqa: SLF001
    traceback = None
    while frame is not None:
        traceback = TracebackType(traceback, frame, frame.f_lasti, frame.f_lineno or 0)
        frame = frame.f_back
    return traceback


class _TimedBlock:
    def __init__(self) -> None:
        self._began_s = freezes.CLOCK.read().running_s
        self.is_late = False
        self.is_signal_pending = False
        self.was_interrupted = False
        self.blocked_at: TracebackType | None = None
        """The call of C code that has delayed the first signal. The handler may then run on a later line."""

    def spent_s(self) -> float:
        """Return the seconds used, without freezes and holds. A call that holds the GIL counts."""
        return freezes.CLOCK.read().running_s - self._began_s


class _Interrupter:
    """The watchdog loop and the signal handler that raise TimeLimitError in a block that exceeds its limit."""

    def __init__(self, seconds: float, unblock: Callable[[], None] | None) -> None:
        self._seconds = seconds
        self._unblock = unblock
        self.block: _TimedBlock | None = None
        self.ended = threading.Event()

    @contextlib.contextmanager
    def limit(self) -> Iterator[None]:
        block = _TimedBlock()
        try:
            try:
                self.block = block
                yield
            finally:
                # If a signal interrupts this line, the outer `finally` ends the block instead.
                self.block = None
        except (Exception, SystemExit, TimeLimitError) as error:
            if block.blocked_at:
                raise TimeLimitError(self._seconds).with_traceback(block.blocked_at) from None
            if block.is_late and not isinstance(error, TimeLimitError):
                raise TimeLimitError(self._seconds).with_traceback(error.__traceback__) from error
            raise
        finally:
            self.block = None
        # After a call that has held the GIL, the block can end before the watchdog runs.
        if block.is_late or block.spent_s() > self._seconds:
            raise TimeLimitError(self._seconds).with_traceback(block.blocked_at)

    def on_signal(self, *_: object) -> None:
        if self.block is None or not self.block.is_late:
            return
        self.block.is_signal_pending = False
        self.block.was_interrupted = True
        is_unwinding = any(isinstance(error, TimeLimitError) for error in handled_errors())
        if not is_unwinding or self.block.spent_s() > self._seconds + GRACE_S:
            raise TimeLimitError(self._seconds)

    def watch(self) -> None:
        while not self.ended.is_set():
            python_debuggers.maintain()
            block = self.block
            left_s = self._seconds - block.spent_s() if block else self._seconds
            if freezes.is_held():
                freezes.wait(self.ended, freezes.TICK_S)
            elif block and left_s <= 0:
                if block.is_signal_pending and self._unblock:
                    if not block.was_interrupted:
                        block.blocked_at = _main_traceback()
                    self._unblock()
                block.is_late = True
                block.is_signal_pending = True
                signal.pthread_kill(threading.main_thread().ident or 0, SIGNAL)
                freezes.wait(self.ended, SIGNAL_INTERVAL_S)
            else:
                freezes.wait(self.ended, min(left_s, 2 * freezes.TICK_S))
