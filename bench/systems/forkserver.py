"""The forkserver, from which node processes are forked. A command starts it before its own slow imports."""

from faults.processes import managed
from faults.unpatched import PRIVATE_PREFIX

PRELOADED = [
    "bench.systems.bundled.module",
    "node.__main__",
    "encodings.idna",
    f"{PRIVATE_PREFIX}multiprocessing.queues",
    f"{PRIVATE_PREFIX}multiprocessing.synchronize",
]
"""The modules that each bundled node would otherwise import. Only the forkserver imports them."""


def preload(*, node: bool = True) -> None:
    """Start the forkserver early to hide its startup time (0.3 s). With `node`, it preloads the bundled node."""
    managed.preload(PRELOADED if node else [])
