"""Context managers that change signal handling. All but `postponed` are for the main thread only."""

import contextlib
import math
import signal
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from faults.unpatched import time

TERMINATION_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
"""Sent by Ctrl-C, a cancelled CI job and a closed terminal, respectively."""
DEBOUNCE_S = 1.0
"""Signals within this time count as one: `timeout` signals its command and then its whole process group."""
REPEAT_AFTER_S = 0.05
"""The time that a finalizer gets to end, before a signal that it has swallowed is sent again."""
_raised: list[int] = []
"""The signals for which `interrupting` has raised KeyboardInterrupt."""
Handler = Callable[[int, Any], Any] | signal.Handlers
SIGNAL_EXIT_BASE = 128
"""Added to the signal number for the exit status, as shells and the JVM do. Status 1 would mean INVALID."""


@contextlib.contextmanager
def handled(signums: Iterable[signal.Signals], handler: Handler) -> Iterator[None]:
    previous = {signum: signal.signal(signum, handler) for signum in signums}
    try:
        yield
    finally:
        for signum, before in previous.items():
            signal.signal(signum, before)


@contextlib.contextmanager
def interrupting() -> Iterator[None]:
    """Raise KeyboardInterrupt(signum) on termination signals during the block.

    Ignored signals, such as SIGHUP under nohup, stay ignored. A quick second signal does not interrupt the cleanup.
    """
    raised_s = -math.inf

    def interrupt(signum: int, _: object) -> None:
        nonlocal raised_s
        if time.monotonic() - raised_s > DEBOUNCE_S:
            raised_s = time.monotonic()
            _raised.append(signum)
            raise KeyboardInterrupt(signum)

    def repeat_if_lost(unraisable: "sys.UnraisableHookArgs") -> None:
        """Send the signal again if it arrived during a `__del__`, whose exceptions Python ignores."""
        nonlocal raised_s
        if isinstance(unraisable.exc_value, KeyboardInterrupt) and _raised:
            raised_s = -math.inf
            threading.Timer(REPEAT_AFTER_S, signal.pthread_kill, (main_thread, _raised[-1])).start()
        else:
            previous_hook(unraisable)

    main_thread = threading.get_ident()
    previous_hook = sys.unraisablehook
    sys.unraisablehook = repeat_if_lost
    not_ignored = [signum for signum in TERMINATION_SIGNALS if signal.getsignal(signum) is not signal.SIG_IGN]
    try:
        with handled(not_ignored, interrupt):
            yield
    finally:
        sys.unraisablehook = previous_hook


@contextlib.contextmanager
def preserving_interrupt() -> Iterator[None]:
    """If a signal such as Ctrl-C interrupts the block, raise KeyboardInterrupt even if the block has caught it."""
    before = len(_raised)
    try:
        yield
    finally:
        if len(_raised) > before:
            raise KeyboardInterrupt(_raised[-1])


@contextlib.contextmanager
def postponed() -> Iterator[None]:
    """Defer termination signals until the block ends. Does nothing outside the main thread."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    arrived: list[int] = []
    try:
        with handled(TERMINATION_SIGNALS, lambda signum, _: arrived.append(signum)):
            yield
    finally:
        for signum in arrived:
            signal.raise_signal(signum)
