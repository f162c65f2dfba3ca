"""A stall of the process is noticed, and no deadline counts it."""

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from types import SimpleNamespace

import pytest

from bench.backends.live.waiting import wait_until
from bench.core.user_code.timeouts import TimeLimitError, time_limit
from faults import stalls

STALL_S = 3600.0
Stall = Callable[[], None]


@pytest.fixture
def stall(monkeypatch: pytest.MonkeyPatch) -> Iterator[Stall]:
    """A function that lets the machine's clocks jump, as they do for a process that was stopped."""
    jumps_s: list[float] = []

    def read_clock(*_: int) -> float:
        return time.monotonic() + sum(jumps_s)

    monkeypatch.setattr(stalls, "time", SimpleNamespace(monotonic=read_clock, clock_gettime=read_clock))
    monkeypatch.setattr(stalls, "CLOCK", stalls.Clock())
    with stalls.watched():
        yield lambda: jumps_s.append(STALL_S)


def test_a_stall_is_a_period_that_the_clock_leaves_out(stall: Stall) -> None:
    began_s = stalls.awake_s()
    stall()
    assert stalls.awake_s() - began_s < STALL_S / 2
    assert max(period.lasted_s for period in stalls.periods()) >= STALL_S


def test_a_wait_does_not_count_a_stall(stall: Stall) -> None:
    results = [None, None, "done"]

    def poll() -> str | None:
        stall()
        return results.pop(0)

    assert wait_until(poll, "the third poll", STALL_S / 2) == "done"


def test_a_time_limit_does_not_count_a_stall(stall: Stall) -> None:
    with time_limit(STALL_S / 2):
        stall()
        assert not stalls.wait(threading.Event(), 4 * stalls.TICK_S)


def test_a_time_limit_ends_code_that_only_looks_like_stalls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stalls, "awake_s", lambda: 0.0)
    monkeypatch.setattr(stalls, "wait", threading.Event.wait)

    def compute() -> None:
        while time.process_time():
            pass

    with pytest.raises(TimeLimitError), time_limit(0.05):
        compute()


def test_a_timeout_is_repeated_only_after_a_stall(stall: Stall) -> None:
    response = Future[str]()

    def receive() -> str:
        try:
            return response.result(0)
        except TimeoutError:
            stall()
            response.set_result("late")
            raise

    with pytest.raises(TimeoutError):
        stalls.retry_after_stall(lambda: response.result(0))
    assert stalls.retry_after_stall(receive) == "late"
