"""Time limits for arbitrary code. They do not count the time for which the machine stalls.

A user's test or round may block or loop forever. A watchdog thread sends the main thread a signal whose handler
raises. That interrupts sleeps, waits for locks, sockets and processes, and any Python code.

Some C code, such as `os.system`, cannot be interrupted. The error is then raised when that code returns.
"""

import contextlib
import signal
import threading
from collections.abc import Iterator

from faults import stalls
from faults.keep_on_failure import handled_errors
from faults.unpatched import time

SIGNAL = signal.SIGUSR2
"""Not SIGALRM, which pytest-timeout uses."""
SIGNAL_INTERVAL_S = 1.0
"""Interval between signals once the limit is reached."""
GRACE_S = 30.0
"""Time allowed for cleanup after the limit."""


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
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    reached = threading.Event()
    ended = threading.Event()
    grace_ends_s = stalls.awake_s() + seconds + GRACE_S

    def on_signal(*_: object) -> None:
        is_unwinding = any(isinstance(error, TimeLimitError) for error in handled_errors())
        may_interrupt = not is_unwinding or stalls.awake_s() > grace_ends_s
        if reached.is_set() and not ended.is_set() and may_interrupt:
            raise TimeLimitError(seconds)

    watchdog = threading.Thread(target=_watch, args=(seconds, reached, ended), name="time limit", daemon=True)
    previous_handler = signal.signal(SIGNAL, on_signal)
    try:
        try:
            watchdog.start()
            yield
        finally:
            # If a signal interrupts this line, the outer `finally` sets the event instead.
            ended.set()
    except (Exception, SystemExit) as error:
        if reached.is_set():
            raise TimeLimitError(seconds).with_traceback(error.__traceback__) from error
        raise
    finally:
        ended.set()
        if watchdog.is_alive():  # Ctrl-C may have interrupted its start.
            watchdog.join()
        signal.signal(SIGNAL, previous_handler)
    if reached.is_set():
        raise TimeLimitError(seconds)


def _ends_within(seconds: float, ended: threading.Event) -> bool:
    """Wait for `ended`. Code that holds the GIL for long looks like a stall, so its CPU time counts too."""
    began_s = time.monotonic()
    began_awake_s = stalls.awake_s()
    began_cpu_s = time.process_time()
    spent_s = 0.0
    while spent_s < seconds:
        if stalls.wait(ended, min(seconds - spent_s, 2 * stalls.TICK_S)):
            return True
        busy_s = min(time.process_time() - began_cpu_s, time.monotonic() - began_s)
        spent_s = max(stalls.awake_s() - began_awake_s, busy_s)
    return False


def _watch(seconds: float, reached: threading.Event, ended: threading.Event) -> None:
    """Set `reached` after `seconds`, and signal the main thread from then on. Returns once `ended` is set."""
    if _ends_within(seconds, ended):
        return
    reached.set()
    main_thread_id = threading.main_thread().ident or 0
    while not ended.is_set():
        signal.pthread_kill(main_thread_id, SIGNAL)
        stalls.wait(ended, SIGNAL_INTERVAL_S)
