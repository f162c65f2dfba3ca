"""`Lock` and `RLock`, which a `with` statement releases even if a signal handler raises, as for Ctrl-C or a time limit.

Python 3.14 may run a handler between `__enter__` and the block, and then never calls `__exit__` (CPython issue 148874).
The main thread would keep the lock, and the cleanup would wait for ever. Other versions get the locks of `threading`.
"""

import _thread
import contextlib
import sys
import threading

if sys.version_info[:2] == (3, 14):

    class RLock(_thread.RLock):
        """Inherits `__exit__`, because a handler could also run at the start of a method that is written in Python."""

        def __enter__(self) -> bool:
            try:
                return self.acquire()
            except BaseException:
                with contextlib.suppress(RuntimeError):  # The handler has interrupted the wait for the lock.
                    self.release()
                raise

    Lock = RLock  # Only a reentrant lock knows whether this thread holds it.
else:
    Lock = threading.Lock  # noqa: TID251
    RLock = threading.RLock  # noqa: TID251
