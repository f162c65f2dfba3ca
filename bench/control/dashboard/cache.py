"""A cached value that is shared by several readers and refreshed within a CPU budget."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from typing import Generic, TypeVar

T = TypeVar("T")

CPU_BUDGET = 0.01
"""Fraction of a core that periodic refreshes may use."""


class Cache(Generic[T]):
    """The result of `compute`, kept until invalidated or for `ttl_s` (longer if `CPU_BUDGET` requires). Thread-safe."""

    def __init__(self, compute: Callable[[], T], ttl_s: float) -> None:
        self._compute = compute
        self._ttl_s = ttl_s
        self._computing = threading.Lock()
        self._changed = threading.Condition()
        self._version = 0
        self._cached: tuple[T, int] | None = None
        """The value, and the version at which its computation started."""
        self._due_s = 0.0
        self._closed = False

    def get(self) -> T:
        with self._computing:
            if self._cached is None or self._cached[1] != self._version or time.monotonic() >= self._due_s:
                version, began_s = self._version, time.thread_time()
                self._cached = self._compute(), version
                took_s = time.thread_time() - began_s
                self._due_s = time.monotonic() + max(self._ttl_s, took_s / CPU_BUDGET)
            return self._cached[0]

    def invalidate(self) -> None:
        """Discard the cached value and wake all subscribers."""
        with self._changed:
            self._version += 1
            self._changed.notify_all()

    def subscribe(self) -> Iterator[T]:
        """Yield the current value, then a new one after each expiry or invalidation, until `close`."""
        while not self._closed:
            version = self._version
            yield self.get()
            self._wait_until_stale(version)

    def _wait_until_stale(self, version: int) -> None:
        with self._changed:
            due_in_s = max(0.0, self._due_s - time.monotonic())
            self._changed.wait_for(lambda: self._closed or self._version != version, due_in_s)

    def close(self) -> None:
        with self._changed:
            self._closed = True
            self._changed.notify_all()
