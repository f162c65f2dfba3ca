"""A thread that runs for the duration of a block."""

import contextlib
import threading
from collections.abc import Callable, Iterator


@contextlib.contextmanager
def background_thread(name: str, run: Callable[[threading.Event], object]) -> Iterator[None]:
    """Call `run(stopping)` in a daemon thread. The end of the block sets `stopping`, and waits for the thread."""
    stopping = threading.Event()
    thread = threading.Thread(target=run, args=(stopping,), name=name, daemon=True)
    thread.start()
    try:
        yield
    finally:
        stopping.set()
        thread.join()
