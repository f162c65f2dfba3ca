"""A limit on how long a block of code may run, in wall-clock time, whatever the block does meanwhile.

A story is a user's own code: it may sleep for a week, wait for an event that nobody sets, or loop for ever. A second
thread watches the clock, and then sends the main thread a signal whose handler raises. So the main thread is
interrupted wherever Python can be interrupted: in a sleep, in a wait for a lock, an answer or a process, and between
any two lines.

Some C code cannot be interrupted, such as `os.system`. Then the second thread calls the `last_resort`. Nothing helps
against C code that also keeps the interpreter's lock, such as `sum(itertools.repeat(0))`.
"""

from __future__ import annotations

import contextlib
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator

SIGNAL = signal.SIGUSR2
"""Not SIGALRM, which pytest-timeout uses."""
AGAIN_S = 1.0
"""How long after one signal the next one comes, as long as the block goes on."""
GRACE_S = 30.0
"""How long nothing interrupts the block on its way out, where it stops clients and heals links; and how long the main
thread may leave signals unhandled before the last resort."""
_heard_s: list[float] = [0.0]
"""When the main thread last handled a signal of any limit, since limits may be nested."""
_last_resort: list[Callable[[], None]] = []


class TimeLimitError(BaseException):
    """The block ran for longer than it may. Like KeyboardInterrupt, this is not an `Exception`, so that code that
    handles errors of nodes or the network does not catch it."""


@contextlib.contextmanager
def last_resort(end: Callable[[], None]) -> Iterator[None]:
    """In the block, `end` is called from another thread if a time limit cannot interrupt the main one. It should save
    what there is, and end the process."""
    _last_resort.append(end)
    try:
        yield
    finally:
        _last_resort.remove(end)


@contextlib.contextmanager
def time_limit(seconds: float) -> Iterator[None]:
    """Raise TimeLimitError in the block once it has run for this long, and after the block too if it swallowed the
    error. A block that swallows it and goes on is interrupted again every second.

    Does nothing outside the main thread, since signals are handled only there.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    main = threading.main_thread().ident or 0
    reached, ended = threading.Event(), threading.Event()
    patience_ends_s = time.monotonic() + seconds + GRACE_S

    def strike() -> None:
        if ended.wait(min(seconds, threading.TIMEOUT_MAX)):
            return
        reached.set()
        began_s = time.monotonic()
        while not ended.is_set():
            signal.pthread_kill(main, SIGNAL)
            unheard_s = time.monotonic() - max(began_s, _heard_s[0])
            if not ended.wait(AGAIN_S) and _last_resort and unheard_s > GRACE_S:
                _last_resort[-1]()

    def struck(*_: object) -> None:
        _heard_s[0] = time.monotonic()
        disturbs = not is_handling(TimeLimitError) or time.monotonic() > patience_ends_s
        if reached.is_set() and not ended.is_set() and disturbs:
            raise TimeLimitError(words)

    words = f"still running after {seconds:g} s"
    watch = threading.Thread(target=strike, name="time limit", daemon=True)
    former = signal.signal(SIGNAL, struck)
    try:
        try:
            watch.start()
            yield
        finally:
            # A signal that interrupts this line is handled below, where no further one interrupts.
            ended.set()
    except (Exception, SystemExit) as other:
        if reached.is_set():
            raise TimeLimitError(words).with_traceback(other.__traceback__) from other
        raise
    finally:
        ended.set()
        watch.join()
        signal.signal(SIGNAL, former)
    if reached.is_set():
        raise TimeLimitError(words)


def is_handling(*kinds: type[BaseException]) -> bool:
    """Whether an error of one of these kinds is being handled now, or an error raised while handling one."""
    error = sys.exception()
    while error is not None and not isinstance(error, kinds):
        error = error.__context__
    return error is not None
