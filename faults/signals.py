"""Handling signals in another way for as long as a block lasts. Only the main thread may do so."""

from __future__ import annotations

import contextlib
import math
import signal
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager
from typing import Any, TypeVar

T = TypeVar("T")

ENDING = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
"""Ctrl-C, the end of a CI job, and a closed terminal."""
TOGETHER_S = 1.0
"""Signals within this time count as one: `timeout` signals its command and then its whole process group."""
_raised: list[int] = []
"""The signals for which `interrupting` has raised KeyboardInterrupt."""
Handler = Callable[[int, Any], Any] | signal.Handlers


@contextlib.contextmanager
def handled(numbers: Iterable[signal.Signals], handler: Handler) -> Iterator[None]:
    """These signals are handled so until the block ends."""
    former = {number: signal.signal(number, handler) for number in numbers}
    try:
        yield
    finally:
        for number, before in former.items():
            signal.signal(number, before)


def interrupting() -> AbstractContextManager[None]:
    """In the block, each signal of ENDING raises KeyboardInterrupt with its number, unless it is ignored, as SIGHUP is
    under nohup. Another signal within TOGETHER_S does not interrupt the cleanup that the first one began."""
    raised_s = -math.inf

    def interrupt(number: int, _: object) -> None:
        nonlocal raised_s
        if time.monotonic() - raised_s > TOGETHER_S:
            raised_s = time.monotonic()
            _raised.append(number)
            raise KeyboardInterrupt(number)

    return handled([number for number in ENDING if signal.getsignal(number) is not signal.SIG_IGN], interrupt)


@contextlib.contextmanager
def preserving_interrupt() -> Iterator[None]:
    """If `interrupting` raises KeyboardInterrupt in the block, the block ends with it, whatever its code makes of it: a
    story may swallow it, and what is undone on the way out may fail in turn."""
    before = len(_raised)
    try:
        yield
    finally:
        if len(_raised) > before:
            raise KeyboardInterrupt(_raised[-1])


@contextlib.contextmanager
def postponed() -> Iterator[None]:
    """Signals of ENDING that arrive in the block take effect after it. Outside the main thread, which is the one that
    handles them, this does nothing."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    arrived: list[int] = []
    try:
        with handled(ENDING, lambda number, _: arrived.append(number)):
            yield
    finally:
        for number in arrived:
            signal.raise_signal(number)
