"""A hook that dumps asyncio tasks. A node's interpreter loads it at startup, so it must work on any Python version.

It only installs a signal handler, and then loads the `sitecustomize` that it shadows.
"""

import contextlib
import os
import signal
import sys

SIGNAL_OFFSET = 9


def on_signal(*_: object) -> None:
    """Dump the asyncio tasks. Errors are suppressed, because they would surface in the program's main thread."""
    with contextlib.suppress(Exception):
        write_tasks()


def write_tasks() -> None:
    import asyncio
    import gc
    import json

    tasks = (task for task in gc.get_objects() if issubclass(type(task), asyncio.Task) and not task.done())
    threads = [("task", frames_of(task.get_coro())) for task in tasks]
    file = os.path.join(os.environ["BENCH_STACKS"], f"{os.getpid()}.json")
    with open(f"{file}.part", "w") as stream:
        json.dump(threads, stream)
    os.rename(f"{file}.part", file)


def frames_of(coroutine: object) -> "list[tuple[str, str, int]]":
    """Return the chain of awaits, innermost first. `Task.get_stack` has only the outermost."""
    frame = getattr(coroutine, "cr_frame", None)
    if frame is None:
        return []
    awaited = getattr(coroutine, "cr_await", None)
    return [*frames_of(awaited), (frame.f_code.co_name, frame.f_code.co_filename, frame.f_lineno)]


def load_hidden_module() -> None:
    folder = os.path.dirname(__file__)
    sys.path[:] = [entry for entry in sys.path if entry != folder]
    this = sys.modules.pop(__name__)
    try:
        __import__(__name__)
    except ImportError as error:
        if error.name != __name__:
            raise
        sys.modules[__name__] = this


if __name__ == "sitecustomize":
    with contextlib.suppress(AttributeError, ValueError):  # A Mac lacks the signal, and a subinterpreter all handlers.
        signal.signal(signal.SIGRTMIN + SIGNAL_OFFSET, on_signal)
    load_hidden_module()
