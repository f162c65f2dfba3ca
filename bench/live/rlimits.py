"""The out-of-memory fault of a single node, implemented with a resource limit.

Only soft limits change, because a lowered hard limit cannot be raised again.
"""

import contextlib
from collections.abc import Iterable

import psutil


def limit_memory(pids: Iterable[int], *, is_full: bool) -> None:
    """Limit the processes to the memory that they have, or restore the limit that they inherited from the bench."""
    # Limit data, not address space, since malloc reserves far more than it uses.
    inherited, _ = psutil.Process().rlimit(psutil.RLIMIT_DATA)
    for pid in pids:
        with contextlib.suppress(psutil.NoSuchProcess):
            process = psutil.Process(pid)
            _, hard = process.rlimit(psutil.RLIMIT_DATA)
            soft = process.memory_info().data if is_full else inherited
            process.rlimit(psutil.RLIMIT_DATA, (soft, hard))
