"""Wall-clock time limits."""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from types import FrameType

import pytest

from bench.core.user_code.timeouts import SIGNAL, TimeLimitError, time_limit, time_limits
from faults import freezes

SHORT_S = 0.05
LONG_S = 600.0


@pytest.fixture(autouse=True)
def short_signal_interval(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.core.user_code.timeouts.SIGNAL_INTERVAL_S", SHORT_S)


def sleeps() -> None:
    time.sleep(LONG_S)


def spins() -> None:
    while True:
        pass


def waits_for_an_event() -> None:
    threading.Event().wait()


def waits_for_a_lock() -> None:
    lock = threading.Lock()
    with lock, lock:
        pass


def waits_for_a_thread() -> None:
    over = threading.Event()
    waiting = threading.Thread(target=over.wait, args=(LONG_S,))
    waiting.start()
    try:
        waiting.join()
    finally:
        over.set()


def swallows_exceptions() -> None:
    while True:
        with suppress(Exception):
            sleeps()


def swallows_it_once() -> None:
    with suppress(BaseException):
        sleeps()
    sleeps()


@pytest.mark.parametrize(
    "block",
    [sleeps, spins, waits_for_an_event, waits_for_a_lock, waits_for_a_thread, swallows_exceptions, swallows_it_once],
)
def test_endless_block_is_interrupted(block: Callable[[], None]) -> None:
    with pytest.raises(TimeLimitError, match=r"still running after 0\.05 s"), time_limit(SHORT_S):
        block()


def test_fast_block_is_not_interrupted(monkeypatch: pytest.MonkeyPatch) -> None:
    has_checked = threading.Event()
    wait = freezes.wait

    def wait_after_check(event: threading.Event, seconds: float) -> bool:
        has_checked.set()
        return wait(event, seconds)

    monkeypatch.setattr(freezes, "wait", wait_after_check)
    with time_limit(LONG_S):
        for _ in range(2):  # The watchdog's first check may have begun before the block.
            has_checked.clear()
            has_checked.wait()
        signal.raise_signal(SIGNAL)  # One that comes before the limit has no effect.


def test_each_of_several_blocks_has_its_own_limit() -> None:
    with time_limits(SHORT_S) as limit:
        for _ in range(2):
            with pytest.raises(TimeLimitError), limit():
                sleeps()
            signal.raise_signal(SIGNAL)  # One that comes after its block has no effect.


def test_exception_within_limit_propagates() -> None:
    with pytest.raises(KeyError, match="its own"), time_limit(LONG_S):
        raise KeyError("its own")


def test_swallowed_timeout_is_raised_after_the_block() -> None:
    with pytest.raises(TimeLimitError), time_limit(SHORT_S), suppress(BaseException):
        sleeps()


@pytest.mark.parametrize("error", [ValueError("out of the way"), SystemExit(0)])
def test_exception_after_limit_is_chained_to_timeout(error: BaseException) -> None:
    def fails_in_cleanup() -> None:
        try:
            sleeps()
        finally:
            raise error

    with pytest.raises(TimeLimitError) as raised, time_limit(SHORT_S):
        fails_in_cleanup()
    assert raised.value.__cause__ is error


def test_cleanup_is_not_interrupted() -> None:
    signals = threading.Semaphore(0)

    def cleans_up() -> None:
        handler = signal.getsignal(SIGNAL)
        assert callable(handler)

        def counting_handler(number: int, frame: FrameType | None) -> None:
            signals.release()
            handler(number, frame)

        try:
            sleeps()
        finally:
            signal.signal(SIGNAL, counting_handler)
            signals.acquire()

    with pytest.raises(TimeLimitError) as raised, time_limit(SHORT_S):
        cleans_up()
    assert raised.value.__context__ is None, "the block is interrupted only once"


def test_handler_and_watchdog_are_removed_afterwards() -> None:
    handler = signal.getsignal(SIGNAL)
    threads = set(threading.enumerate())
    with pytest.raises(TimeLimitError), time_limit(SHORT_S):
        sleeps()
    assert signal.getsignal(SIGNAL) == handler
    assert set(threading.enumerate()) <= threads  # The thread of an earlier test may have ended meanwhile.


def test_limit_has_no_effect_outside_main_thread() -> None:
    results: list[str] = []

    def run() -> None:
        with time_limit(0.001):
            threading.Event().wait(SHORT_S)
        results.append("finished")

    thread = threading.Thread(target=run)
    thread.start()
    thread.join()
    assert results == ["finished"]


def test_ctrl_c_while_the_limit_starts_is_still_an_interrupt(monkeypatch: pytest.MonkeyPatch) -> None:
    handler = signal.getsignal(SIGNAL)
    monkeypatch.setattr(threading.Thread, "start", lambda _: signal.raise_signal(signal.SIGINT))
    with pytest.raises(KeyboardInterrupt), time_limit(LONG_S):
        pytest.fail("the block must not run")
    assert signal.getsignal(SIGNAL) == handler
