"""Time limits for arbitrary code. They do not count the time for which the machine stalls.

A user's test or round may block or loop forever. A watchdog thread sends the main thread a signal whose handler
raises. That interrupts sleeps, waits for locks, sockets and processes, and any Python code.

Some C code, such as `os.system`, cannot be interrupted. The error is then raised when that code returns.
"""

import contextlib
import signal
import threading
from collections.abc import Callable, Iterator

from faults import stalls
from faults.keep_on_failure import handled_errors
from faults.unpatched import time

SIGNAL = signal.SIGUSR2
"""Not SIGALRM, which pytest-timeout uses."""
SIGNAL_INTERVAL_S = 1.0
GRACE_S = 30.0
"""Time allowed for cleanup after the limit."""

Limit = Callable[[], contextlib.AbstractContextManager[None]]


class TimeLimitError(BaseException):
    """A block exceeded its time limit. Like KeyboardInterrupt, it bypasses ``except Exception``."""

    def __init__(self, seconds: float) -> None:
        super().__init__(seconds)
        self.seconds = seconds

    def __str__(self) -> str:
        return f"still running after {self.seconds:g} s"


@contextlib.contextmanager
def time_limit(seconds: float) -> Iterator[None]:
    """Raise TimeLimitError in the block after `seconds`.

    A block that swallows the error is interrupted again every second, and the error is raised again when it ends. Does
    nothing outside the main thread, since signals are handled only there.
    """
    with time_limits(seconds) as limit, limit():
        yield


@contextlib.contextmanager
def time_limits(seconds: float) -> Iterator[Limit]:
    """Yield a factory of context managers, each of which raises TimeLimitError if its block exceeds `seconds`.

    The blocks must run one after another. They share a watchdog thread, whose start costs more than a short block.
    """
    if threading.current_thread() is not threading.main_thread():
        yield contextlib.nullcontext
        return
    interrupter = _Interrupter(seconds)
    watchdog = threading.Thread(target=interrupter.watch, name="time limit", daemon=True)
    previous_handler = signal.signal(SIGNAL, interrupter.on_signal)
    try:
        watchdog.start()
        yield interrupter.limit
    finally:
        interrupter.block = None
        interrupter.ended.set()
        if watchdog.is_alive():  # Ctrl-C may have interrupted its start.
            watchdog.join()
        signal.signal(SIGNAL, previous_handler)


class _TimedBlock:
    def __init__(self) -> None:
        self._began_s = time.monotonic()
        self._began_awake_s = stalls.awake_s()
        self._began_cpu_s = time.process_time()
        self.is_late = False

    def spent_s(self) -> float:
        """Return the seconds used, excluding machine freezes. CPU time counts, as a held GIL looks like a freeze."""
        busy_s = min(time.process_time() - self._began_cpu_s, time.monotonic() - self._began_s)
        return max(stalls.awake_s() - self._began_awake_s, busy_s)


class _Interrupter:
    """The watchdog loop and the signal handler that raise TimeLimitError in a block that exceeds its limit."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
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
        except (Exception, SystemExit) as error:
            if block.is_late:
                raise TimeLimitError(self._seconds).with_traceback(error.__traceback__) from error
            raise
        finally:
            self.block = None
        if block.is_late:
            raise TimeLimitError(self._seconds)

    def on_signal(self, *_: object) -> None:
        if self.block is None or not self.block.is_late:
            return
        is_unwinding = any(isinstance(error, TimeLimitError) for error in handled_errors())
        if not is_unwinding or self.block.spent_s() > self._seconds + GRACE_S:
            raise TimeLimitError(self._seconds)

    def watch(self) -> None:
        while not self.ended.is_set():
            block = self.block
            left_s = self._seconds - block.spent_s() if block else self._seconds
            if block and left_s <= 0:
                block.is_late = True
                signal.pthread_kill(threading.main_thread().ident or 0, SIGNAL)
                stalls.wait(self.ended, SIGNAL_INTERVAL_S)
            else:
                stalls.wait(self.ended, min(left_s, 2 * stalls.TICK_S))
