"""A freeze of the process is noticed, and no deadline counts it or the hold of a debugger. Some count a stall."""

import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from bench.backends.live.waiting import wait_until
from bench.core.errors import WaitTimeoutError
from bench.core.user_code.timeouts import TimeLimitError, time_limit
from faults import freezes
from faults.host import host

FREEZE_S = 3600.0
Freeze = Callable[[], None]


@pytest.fixture
def jumps(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[bool]]:
    """The jumps of the machine's clocks by `FREEZE_S`. Each is True if the heartbeat goes on during it."""
    jumps: list[bool] = []

    def read_clock(*_: int) -> float:
        return time.monotonic() + FREEZE_S * len(jumps)

    monkeypatch.setattr(freezes, "time", SimpleNamespace(monotonic=read_clock, clock_gettime=read_clock))
    monkeypatch.setattr(host.Heartbeat, "read_s", lambda _: FREEZE_S * sum(jumps))
    monkeypatch.setattr(freezes, "CLOCK", freezes.Clock())
    with freezes.watched():
        yield jumps


def jump(jumps: list[bool], *, beats: bool) -> None:
    # No reading may have the heartbeat from before the jump and the time from after it.
    with freezes.CLOCK._lock:  # noqa: SLF001
        jumps.append(beats)


@pytest.fixture
def freeze(jumps: list[bool]) -> Freeze:
    """A function that lets the clocks jump, as they do for a process that was stopped."""
    return lambda: jump(jumps, beats=False)


@pytest.fixture
def stall(jumps: list[bool]) -> Freeze:
    """A function that lets the clocks jump, as they do for a process in which a call holds the GIL."""
    return lambda: jump(jumps, beats=True)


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


def test_a_stall_counts_only_on_the_clock_of_stated_limits(stall: Freeze) -> None:
    began = freezes.read()
    stall()
    assert freezes.awake_s() - began.awake_s < FREEZE_S / 2
    assert freezes.running_s() - began.running_s > FREEZE_S / 2
    assert max(period.lasted_s for period in freezes.periods()) >= FREEZE_S


def test_only_the_stall_counts_of_a_gap_that_also_has_a_freeze(stall: Freeze, freeze: Freeze) -> None:
    began_s = freezes.running_s()
    stall()
    freeze()
    assert FREEZE_S / 2 < freezes.running_s() - began_s < 1.5 * FREEZE_S


def test_a_wait_can_count_stalls(stall: Freeze) -> None:
    with pytest.raises(WaitTimeoutError):
        wait_until(stall, "never", FREEZE_S / 2, counts_stalls=True)


def test_a_time_limit_counts_a_stall_at_the_end_of_its_block(stall: Freeze) -> None:
    with pytest.raises(TimeLimitError), time_limit(FREEZE_S / 2):
        stall()


def test_a_call_overruns_its_timeout_in_a_stall_but_not_in_a_freeze_or_hold(stall: Freeze, freeze: Freeze) -> None:
    began = freezes.read()
    freeze()
    assert not freezes.has_overrun(began, 0)
    stall()
    assert freezes.has_overrun(began, FREEZE_S / 2)
    with held():
        stall()
    assert not freezes.has_overrun(began, 0)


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
