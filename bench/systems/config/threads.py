"""Daemon threads for calls that may never return. An executor's thread would block the exit of the bench if it hung.

Starting a thread costs about as much as a request, so an idle one waits a moment for the next call.
"""

import logging
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from functools import wraps
from queue import Empty, SimpleQueue
from typing import Any
from weakref import WeakSet

from faults.unpatched import reference_counted

IDLE_S = 0.5
"""The time after which an idle thread ends. Under load, the next call comes far sooner."""

_Call = tuple[Callable[[], object], Future[Any]]
_idle: list[SimpleQueue[_Call]] = []
"""The inbox of each idle thread. A caller that removes one must send it a call."""
_driver_threads = WeakSet[threading.Thread]()
"""The threads of this module. During `mute_drivers`, also those that one of them starts."""


def in_thread(function: Callable[[], object]) -> Future[Any]:
    """Run the function in an idle or new daemon thread, and return its future."""
    future: Future[Any] = Future()
    try:
        inbox = _idle.pop()
    except IndexError:
        inbox = SimpleQueue()
        threading.Thread(target=_serve, args=[inbox], name="client function", daemon=True).start()
    inbox.put((function, future))
    return future


def _serve(inbox: SimpleQueue[_Call]) -> None:
    _driver_threads.add(threading.current_thread())
    _run(*inbox.get())
    while True:
        _idle.append(inbox)
        try:
            _run(*inbox.get(timeout=IDLE_S))
        except Empty:
            try:
                _idle.remove(inbox)
            except ValueError:  # A caller has just taken this thread.
                _run(*inbox.get())
            else:
                return


def _run(function: Callable[[], object], future: Future[Any]) -> None:
    try:
        future.set_result(function())
    except BaseException as error:  # noqa: BLE001
        future.set_exception(error)
        del future  # The traceback has this frame. A cycle would keep the connection, and its threads, alive.


@reference_counted
def mute_drivers() -> Iterator[None]:
    """During the block, hide the log records of the client file's libraries from the root logger's handlers.

    A user's test may use the same library, whose logs must stay. So this filters by thread, not by logger name.
    Python does not record which thread has started another, so this wraps `Thread.start`, as tracing libraries do.
    """
    start = threading.Thread.start

    @wraps(start)
    def start_with_origin(self: threading.Thread) -> None:
        if threading.current_thread() in _driver_threads:
            _driver_threads.add(self)
        start(self)

    threading.Thread.start = start_with_origin  # type: ignore[method-assign]
    handlers = list(logging.getLogger().handlers)
    for handler in handlers:
        handler.addFilter(_is_not_from_driver)
    yield
    for handler in handlers:
        handler.removeFilter(_is_not_from_driver)
    if threading.Thread.start is start_with_origin:
        threading.Thread.start = start  # type: ignore[method-assign]


def _is_not_from_driver(_: logging.LogRecord) -> bool:
    return threading.current_thread() not in _driver_threads


def discard_library_logs() -> None:
    """Keep libraries from logging each broken connection to the terminal. Only for a process that the bench owns."""
    logging.basicConfig(handlers=[logging.NullHandler()])
