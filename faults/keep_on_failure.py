"""Support for leaving faults active after a failure, so that the user can inspect the cluster.

An exception normally heals each fault as it unwinds the `with` blocks. This module can defer that cleanup. If the
scenario catches the exception and continues, the deferred cleanups run before its next action.
"""

import contextlib
import sys
import threading
from collections.abc import Callable, Iterator

Callback = Callable[[], None]


class KeepOnFailure:
    """The policy that decides whether a fault is healed when an exception leaves its `with` block.

    `on_error` is called once per exception, before any cleanup. If it returns True, the faults stay active.
    """

    def __init__(self, on_error: Callable[[BaseException], bool]) -> None:
        self._on_error = on_error
        self._keeps_faults = False
        self.last_error: BaseException | None = None
        self._deferred: list[tuple[BaseException, Callback]] = []
        self._thread = threading.get_ident()

    @contextlib.contextmanager
    def guard_block(self, end: Callback) -> Iterator[None]:
        """Call `end` to heal a fault after the block. Defer that if the block raises and `on_error` returns True."""
        try:
            yield
        except BaseException as error:
            try:
                if error is not self.last_error:
                    self.last_error = error
                    self._keeps_faults = self._on_error(error)
            finally:
                if self._keeps_faults:
                    self._thread = threading.get_ident()
                    self._deferred.append((error, end))
                else:
                    end()
            raise
        end()

    def run_deferred(self) -> None:
        """Heal the faults that an exception has left active, in reverse order. Call this before each scenario action.

        Does nothing while the exception is still propagating, or on another thread.
        """
        if self._deferred and threading.get_ident() == self._thread and not self._is_unwinding():
            deferred = self._deferred
            self._deferred = []
            for _, end in reversed(deferred):
                end()

    def keep_faults(self) -> None:
        """Give up healing the faults that an exception has left active. Call this at the end of the scenario."""
        self._deferred.clear()

    def _is_unwinding(self) -> bool:
        """Return whether an exception that has left faults active is still being handled."""
        deferred_ids = {id(error) for error, _ in self._deferred}
        return any(id(error) in deferred_ids for error in handled_errors())


def handled_errors() -> Iterator[BaseException]:
    """Yield the exception that is being handled, if any, and then its context chain."""
    error = sys.exception()
    while error is not None:
        yield error
        error = error.__context__
