"""The time limit of a test that uses a cluster, for projects that do not set one with pytest-timeout.

A driver that waits in C code delays this limit, pytest-timeout and Ctrl-C alike. The plugin then shuts down the
driver's connections. If even that does not help, it prints all stacks and exits, which also ends the nodes.

Time in a debugger does not count (`faults.freezes`). The timers of faulthandler and pytest-timeout run on the real
clock, so the plugin postpones them.
"""

import faulthandler
import os
import signal
import sys
import threading
import warnings
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from functools import partial
from typing import Any, Protocol

import pytest

from bench.backends.live import debuggers
from bench.core.user_code.timeouts import GRACE_S, SIGNAL_INTERVAL_S, TimeLimitError, time_limit, unblocking_on
from bench.core.user_code.tracebacks import error_details, line_of
from faults import freezes, locks, python_debuggers

STDERR = 2
PYTEST_TIMEOUT = "pytest_timeout"
CLUSTER_FIXTURES = ("cluster_factory", "shared_cluster")
"""The fixtures whose teardown stops a cluster, which has time limits of its own."""
EXIT_AFTER_S = 2 * GRACE_S
"""The time after its limit at which a test that cannot be interrupted ends the process."""


class LimitedRun(Protocol):
    limit_s: float

    def disconnect_drivers(self) -> None: ...


FindRuns = Callable[[pytest.Item], Sequence[LimitedRun]]


class TimeLimits:
    """A plugin that times out a test's setup, its call, and each fixture's teardown, while a cluster runs.

    `runs_of` returns the running clusters that a test uses, and `runs_around` also those of its module.
    """

    def __init__(self, runs_of: FindRuns, runs_around: FindRuns) -> None:
        self._runs_of = runs_of
        self._runs_around = runs_around
        self._item: pytest.Item | None = None
        self._timer = ExitStack()
        self._needs_timer = False
        self._is_limited = False

    def pytest_configure(self, config: pytest.Config) -> None:
        exits = ExitStack()
        config.add_cleanup(exits.close)
        with uncaptured(config):
            stderr = exits.enter_context(os.fdopen(os.dup(STDERR), "w"))
        exits.enter_context(debuggers.announcing_on(stderr))
        if hasattr(config.hook, "pytest_timeout_cancel_timer"):
            exits.enter_context(_on_hold(_postpone_pytest_timeout))

    def pytest_keyboard_interrupt(self) -> None:
        freezes.abandon_holds()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> Generator[None, None, None]:
        with self._limited(item):
            yield

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self, item: pytest.Item) -> Generator[None, None, None]:
        with self._limited(item):
            yield

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, request: Any) -> Generator[None, object, object]:
        if request.fixturename not in CLUSTER_FIXTURES:  # Pytest has no hook around the teardown of one fixture.
            add = request.addfinalizer
            request.addfinalizer = lambda finalizer: add(partial(self._tear_down, finalizer))
        return (yield)

    def _tear_down(self, finalizer: Callable[[], object]) -> None:
        __tracebackhide__ = True
        if self._item is None or self._is_limited:
            finalizer()
            return
        try:
            with self._limited(self._item, is_teardown=True):
                finalizer()
        except TimeLimitError as error:  # It would make pytest skip the other fixtures, and leave the cluster running.
            problem = f"{line_of(error)} the teardown did not finish within {error.seconds:.4g} s"
            raise pytest.fail.Exception("\n".join([problem, *error_details(error)]), pytrace=False) from None

    @contextmanager
    def _limited(self, item: pytest.Item, *, is_teardown: bool = False) -> Iterator[None]:
        self._item = item
        self._needs_timer = True
        self._is_limited = True
        try:
            with self._timer:
                self.start(is_teardown=is_teardown)
                yield
        finally:
            self._needs_timer = False
            self._is_limited = False

    def start(self, *, is_teardown: bool = False) -> None:
        """Start the timer if the current test has a cluster, and no timer yet."""
        item = self._item
        if item is None or not self._needs_timer:
            return
        runs = self._runs_around(item) if is_teardown else self._runs_of(item)
        if not runs:
            return
        self._needs_timer = False
        with uncaptured(item.config):
            stderr = os.dup(STDERR)
        self._timer.callback(os.close, stderr)

        def unblock() -> None:
            for run in self._runs_around(item):
                run.disconnect_drivers()

        def give_up() -> None:
            faulthandler.dump_traceback(stderr)
            os._exit(pytest.ExitCode.INTERRUPTED)

        has_own_timeout = _has_own_timeout(item)
        signums = [signal.SIGINT, signal.SIGALRM] if has_own_timeout else [signal.SIGINT]
        # Trio borrows the wakeup descriptor while it runs, and restores it. Pytest resets the filters after each test.
        warnings.filterwarnings("ignore", "It looks like Trio's signal handling", RuntimeWarning)
        self._timer.enter_context(unblocking_on(signums, unblock, give_up))
        if has_own_timeout:
            self._timer.enter_context(freezes.watched())  # Its readings postpone the timer.
            self._timer.enter_context(_pytest_timeout_despite_debugger())
        if has_own_timeout and not is_teardown:  # Pytest-timeout stops its timer when a test fails.
            return
        limit_s = max(run.limit_s for run in runs)
        # Pydevd may suspend the threads that postpone this timer.
        if not python_debuggers.has_pydevd() and not _uses_faulthandler_timer(item.config):
            self._timer.enter_context(_exiting_after(limit_s + EXIT_AFTER_S, stderr))
        self._timer.enter_context(time_limit(limit_s, unblock))

    def cancel(self) -> None:
        """Stop this timer and that of pytest-timeout, because the user is inspecting the test."""
        self._needs_timer = False
        self._timer.close()
        if self._item and _has_own_timeout(self._item):
            self._item.config.hook.pytest_timeout_cancel_timer(item=self._item)


TIME_LIMITS = pytest.StashKey[TimeLimits]()


@contextmanager
def _on_hold(postpone: Callable[[float], None]) -> Iterator[None]:
    freezes.CLOCK.hold_listeners.append(postpone)
    try:
        yield
    finally:
        freezes.CLOCK.hold_listeners.remove(postpone)


@contextmanager
def _exiting_after(seconds: float, stderr: int) -> Iterator[None]:
    """Print all stacks and exit if the block outlasts `seconds`. Unlike a thread, this timer needs no GIL."""
    due_s = freezes.CLOCK.read().running_s + seconds
    lock = locks.RLock()
    has_ended = False

    def start_timer(_held_s: float = 0.0) -> None:
        left_s = max(due_s - freezes.CLOCK.read().running_s, SIGNAL_INTERVAL_S)
        with lock:
            if not has_ended:
                faulthandler.dump_traceback_later(left_s, file=stderr, exit=True)

    start_timer()
    try:
        with _on_hold(start_timer):
            yield
    finally:
        with lock:
            has_ended = True
            faulthandler.cancel_dump_traceback_later()


def _postpone_pytest_timeout(seconds: float) -> None:
    """Add `seconds` to the timer of pytest-timeout, which is an alarm or a thread."""
    left_s, _ = signal.getitimer(signal.ITIMER_REAL)
    if left_s and getattr(signal.getsignal(signal.SIGALRM), "__module__", "") == PYTEST_TIMEOUT:
        signal.setitimer(signal.ITIMER_REAL, left_s + seconds)
    for timer in threading.enumerate():
        if isinstance(timer, threading.Timer) and timer.name.startswith(PYTEST_TIMEOUT):
            if not isinstance(timer.function, _PostponedCall):
                timer.function = _PostponedCall(timer.function, timer.finished)
            timer.function.delay_s += seconds


class _PostponedCall:
    """The function of a `threading.Timer`, with a further delay that may grow until it has passed."""

    def __init__(self, function: Callable[..., object], cancelled: threading.Event) -> None:
        self.delay_s = 0.0
        self._function = function
        self._cancelled = cancelled

    def __call__(self, *arguments: object) -> None:
        waited_s = 0.0
        while (left_s := self.delay_s - waited_s) > 0 or freezes.is_held():
            pause_s = max(left_s, freezes.TICK_S)
            if self._cancelled.wait(pause_s):
                return
            waited_s += pause_s
        self._function(*arguments)


@contextmanager
def _pytest_timeout_despite_debugger() -> Iterator[None]:
    """Keep pytest-timeout active under pdb and pydevd. It would turn itself off for good, and end no later hang."""
    plugin: Any = sys.modules.get(PYTEST_TIMEOUT)
    is_debugging = getattr(plugin, "is_debugging", None)

    def has_other_debugger(*arguments: object) -> bool:
        is_known = python_debuggers.has_pydevd() or getattr(plugin, "SUPPRESS_TIMEOUT", False)  # Set by pdb.
        return not is_known and bool(is_debugging and is_debugging(*arguments))

    with pytest.MonkeyPatch.context() as patch, python_debuggers.watched():
        if is_debugging:
            patch.setattr(plugin, "is_debugging", has_other_debugger)
        yield


def _has_own_timeout(item: pytest.Item) -> bool:
    """Return whether pytest-timeout is active and has a value for this test, even 0."""
    config = item.config
    if not hasattr(config.hook, "pytest_timeout_cancel_timer"):
        return False
    has_option = config.getoption("timeout") is not None
    return bool(
        has_option or item.get_closest_marker("timeout") or config.getini("timeout") or os.getenv("PYTEST_TIMEOUT")
    )


def _uses_faulthandler_timer(config: pytest.Config) -> bool:
    return config.pluginmanager.has_plugin("faulthandler") and float(config.getini("faulthandler_timeout") or 0) > 0


def uncaptured(config: pytest.Config) -> AbstractContextManager[None]:
    capture = config.pluginmanager.getplugin("capturemanager")
    return capture.global_and_fixture_disabled() if capture else nullcontext()
