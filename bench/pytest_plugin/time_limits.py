"""The time limit of a test that uses a cluster, for projects that do not set one with pytest-timeout."""

import os
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import ExitStack, contextmanager

import pytest

from bench.core.user_code.timeouts import time_limit


class TimeLimits:
    """A plugin that times out a test's setup and call phases. Each timer starts once the test has a cluster.

    `limits_of` returns the limit of each of a test's running clusters, in seconds.
    """

    def __init__(self, limits_of: Callable[[pytest.Item], Sequence[float]]) -> None:
        self._limits_of = limits_of
        self._item: pytest.Item | None = None
        self._timer = ExitStack()
        self._needs_timer = False

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> Generator[None, None, None]:
        with self._limited(item):
            yield

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self, item: pytest.Item) -> Generator[None, None, None]:
        with self._limited(item):
            yield

    def pytest_enter_pdb(self) -> None:
        self.cancel()

    @contextmanager
    def _limited(self, item: pytest.Item) -> Iterator[None]:
        self._item = item
        self._needs_timer = not _has_own_timeout(item)
        try:
            with self._timer:
                self.start()
                yield
        finally:
            self._needs_timer = False

    def start(self) -> None:
        """Start the timer if the current test has a cluster, and no timer yet."""
        if self._item and self._needs_timer and (limits_s := self._limits_of(self._item)):
            self._needs_timer = False
            self._timer.enter_context(time_limit(max(limits_s)))

    def cancel(self) -> None:
        """Stop this timer and that of pytest-timeout, because the user is inspecting the test."""
        self._needs_timer = False
        self._timer.close()
        if self._item and _has_own_timeout(self._item):
            self._item.config.hook.pytest_timeout_cancel_timer(item=self._item)


TIME_LIMITS = pytest.StashKey[TimeLimits]()


def _has_own_timeout(item: pytest.Item) -> bool:
    """Return whether pytest-timeout is active and has a value for this test, even 0."""
    config = item.config
    if not hasattr(config.hook, "pytest_timeout_cancel_timer"):
        return False
    has_option = config.getoption("timeout") is not None
    return bool(
        has_option or item.get_closest_marker("timeout") or config.getini("timeout") or os.getenv("PYTEST_TIMEOUT")
    )
