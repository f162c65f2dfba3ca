"""Full-disk and out-of-memory faults for a single node, implemented with resource limits.

Only soft limits change, because a lowered hard limit cannot be raised again.
"""

from __future__ import annotations

import contextlib

import psutil

from faults.lifeline import tree
from faults.nodes import NodeState

AVAILABLE = hasattr(psutil.Process, "rlimit")
"""Whether another process's limits can be changed. Only Linux has prlimit."""


def change(pid: int, previous: NodeState, state: NodeState) -> None:
    """Update the limits of a process and its descendants to match `state`."""
    for process in tree(pid):
        with contextlib.suppress(psutil.NoSuchProcess):
            if state.disk_full != previous.disk_full:
                (fill_disk if state.disk_full else free_disk)(process.pid)
            if state.memory_full != previous.memory_full:
                (exhaust_memory if state.memory_full else free_memory)(process.pid)


def fill_disk(pid: int) -> None:
    """Make all file writes of the process fail."""
    _set_limit(pid, psutil.RLIMIT_FSIZE, 0)


def free_disk(pid: int) -> None:
    _set_limit(pid, psutil.RLIMIT_FSIZE, _default_limit(psutil.RLIMIT_FSIZE))


def exhaust_memory(pid: int) -> None:
    """Make further allocations fail. Limits data, not address space, since malloc reserves far more than it uses."""
    _set_limit(pid, psutil.RLIMIT_DATA, int(psutil.Process(pid).memory_info().data))


def free_memory(pid: int) -> None:
    _set_limit(pid, psutil.RLIMIT_DATA, _default_limit(psutil.RLIMIT_DATA))


def _set_limit(pid: int, resource: int, soft: int) -> None:
    """Set a soft limit. Raises psutil.NoSuchProcess."""
    process = psutil.Process(pid)
    _, hard = process.rlimit(resource)
    process.rlimit(resource, (soft, hard))


def _default_limit(resource: int) -> int:
    """Return this process's soft limit, which its children inherit."""
    soft, _ = psutil.Process().rlimit(resource)
    return soft
