"""Frequent queries to a node that may hang.

Waiting for every query to time out would make a run several times longer.
"""

from collections.abc import Callable, Hashable
from concurrent.futures import Future, wait
from typing import Any

from bench.systems.config.functions import CallError
from bench.systems.config.threads import in_thread
from faults.unpatched import time

SHORT_WAIT_S = 0.05
"""The wait for a query whose last attempt timed out. A node that has recovered usually responds within it."""


class Queries:
    """Runs status queries to one node. After a timeout, callers fail fast while a background thread retries."""

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._timeout_errors: dict[Hashable, CallError] = {}
        self._background: dict[Hashable, Future[Any]] = {}

    def run(self, key: Hashable, query: Callable[[], Any]) -> Any:
        """Return the query's result, or raise CallError. Fails fast if the last query with this key timed out."""
        error = self._timeout_errors.get(key)
        if error is None:
            return self._timed(key, query)
        if key not in self._background or self._background[key].done():
            call = in_thread(lambda: self._timed(key, query))
            self._background[key] = call
            finished, _ = wait([call], SHORT_WAIT_S)
            if finished:
                return call.result()
        raise CallError(str(error), error.response.outcome)

    def _timed(self, key: Hashable, query: Callable[[], Any]) -> Any:
        deadline_s = time.monotonic() + self._timeout_s
        has_timed_out = False
        try:
            return query()
        except CallError as error:
            has_timed_out = time.monotonic() >= deadline_s
            if has_timed_out:
                self._timeout_errors[key] = CallError(str(error), error.response.outcome)
            raise
        finally:
            if not has_timed_out:
                self._timeout_errors.pop(key, None)
