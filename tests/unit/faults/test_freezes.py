"""A freeze of the process is noticed, and no deadline counts it or the hold of a debugger."""

import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from bench.backends.live.waiting import wait_until
from bench.core.user_code.timeouts import TimeLimitError, time_limit
from faults import freezes

FREEZE_S = 3600.0
Freeze = Callable[[], None]


@pytest.fixture
def freeze(monkeypatch: pytest.MonkeyPatch) -> Iterator[Freeze]:
    """A function that lets the machine's clocks jump, as they do for a process that was stopped."""
    jumps_s: list[float] = []

    def read_clock(*_: int) -> float:
        return time.monotonic() + sum(jumps_s)

    monkeypatch.setattr(freezes, "time", SimpleNamespace(monotonic=read_clock, clock_gettime=read_clock))
    monkeypatch.setattr(freezes, "CLOCK", freezes.Clock())
    with freezes.watched():
        yield lambda: jumps_s.append(FREEZE_S)


def test_a_freeze_is_a_period_that_the_clock_leaves_out(freeze: Freeze) -> None:
    began_s = freezes.awake_s()
    freeze()
    assert freezes.awake_s() - began_s < FREEZE_S / 2
    assert max(period.lasted_s for period in freezes.periods()) >= FREEZE_S


def test_a_wait_does_not_count_a_freeze(freeze: Freeze) -> None:
    results = [None, None, "done"]

    def poll() -> str | None:
        freeze()
        return results.pop(0)

    assert wait_until(poll, "the third poll", FREEZE_S / 2) == "done"


def test_a_time_limit_does_not_count_a_freeze(freeze: Freeze) -> None:
    with time_limit(FREEZE_S / 2):
        freeze()
        assert not freezes.wait(threading.Event(), 4 * freezes.TICK_S)


def test_a_time_limit_ends_code_that_only_looks_like_freezes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(freezes, "awake_s", lambda: 0.0)
    monkeypatch.setattr(freezes, "wait", threading.Event.wait)

    def compute() -> None:
        while time.process_time():
            pass

    with pytest.raises(TimeLimitError), time_limit(0.05):
        compute()


def test_a_timeout_is_repeated_only_after_a_freeze(freeze: Freeze) -> None:
    response = Future[str]()

    def receive() -> str:
        try:
            return response.result(0)
        except TimeoutError:
            freeze()
            response.set_result("late")
            raise

    with pytest.raises(TimeoutError):
        freezes.retry_after_freeze(lambda: response.result(0))
    assert freezes.retry_after_freeze(receive) == "late"


@contextmanager
def held(name: str = "n1") -> Iterator[None]:
    hold = freezes.Hold(name)
    freezes.CLOCK.begin(hold)
    try:
        yield
    finally:
        freezes.CLOCK.end(hold)


def test_overlapping_holds_are_one_period_that_the_clock_leaves_out(freeze: Freeze) -> None:
    began_s = freezes.awake_s()
    with held("n1"), held("the test"):
        freeze()
    assert freezes.awake_s() - began_s < FREEZE_S / 2
    assert [period.held for period in freezes.periods() if period.lasted_s >= FREEZE_S] == [("n1", "the test")]


def test_the_clock_runs_for_a_request_of_the_user(freeze: Freeze) -> None:
    with held():
        with freezes.user_request():
            began_s = freezes.awake_s()
            freeze()
            assert freezes.awake_s() - began_s >= FREEZE_S
            assert not freezes.is_held()
        assert freezes.is_held()


def test_a_timeout_is_repeated_after_each_hold(freeze: Freeze) -> None:
    results = [None, None, "late"]

    def receive() -> str:
        if result := results.pop(0):
            return result
        with held():
            freeze()
        raise TimeoutError

    assert freezes.retry_after_freeze(receive) == "late"


def test_a_time_limit_does_not_count_the_cpu_time_of_a_hold() -> None:
    with time_limit(0.3), held():
        until_s = time.process_time() + 0.5
        while time.process_time() < until_s:
            pass


def test_a_trace_function_is_no_hold() -> None:
    previous = sys.gettrace()
    sys.settrace(lambda *_: None)
    try:
        with pytest.raises(TimeLimitError), time_limit(0.05):
            threading.Event().wait()
    finally:
        sys.settrace(previous)
