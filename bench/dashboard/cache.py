"""Something that several readers want again and again, made once for all of them, and seldom if that is dear."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from typing import Generic, TypeVar

T = TypeVar("T")

SHARE = 0.01
"""How much of a core making it anew may take, however slow the machine is."""


class Shared(Generic[T]):
    """What `make` returns, which is called when somebody reads and the last one is older than `lasts_s`, or outdated.
    Nothing is done while nobody reads. Any thread may read."""

    def __init__(self, make: Callable[[], T], lasts_s: float) -> None:
        self._make = make
        self._lasts_s = lasts_s
        self._making = threading.Lock()
        self._news = threading.Condition()
        self._changes = 0
        """How often it has become outdated."""
        self._made: tuple[T, int] | None = None
        """With what `_changes` was when it was begun."""
        self._due_s = 0.0
        self._closed = False

    def newest(self) -> T:
        with self._making:
            if self._made is None or self._made[1] != self._changes or time.monotonic() >= self._due_s:
                changes, began_s = self._changes, time.thread_time()
                self._made = self._make(), changes
                took_s = time.thread_time() - began_s
                self._due_s = time.monotonic() + max(self._lasts_s, took_s / SHARE)
            return self._made[0]

    def outdated(self) -> None:
        """Whoever reads from now on, or follows, gets a new one at once."""
        with self._news:
            self._changes += 1
            self._news.notify_all()

    def followed(self) -> Iterator[T]:
        """The newest now, and each further one when it is due or the last one is outdated, until `close`."""
        while not self._closed:
            changes = self._changes
            yield self.newest()
            self._wait_for_news(changes)

    def _wait_for_news(self, changes: int) -> None:
        with self._news:
            due_in_s = max(0.0, self._due_s - time.monotonic())
            self._news.wait_for(lambda: self._closed or self._changes != changes, due_in_s)

    def close(self) -> None:
        with self._news:
            self._closed = True
            self._news.notify_all()
