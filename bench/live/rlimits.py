"""Full-disk and out-of-memory faults for a single node, implemented with resource limits.

Only soft limits change, because a lowered hard limit cannot be raised again.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable

import psutil

from faults.nodes import NodeState

AVAILABLE = hasattr(psutil.Process, "rlimit")
"""Whether another process's limits can be changed. Only Linux has prlimit."""


def change(pids: Iterable[int], previous: NodeState, state: NodeState) -> None:
    """Update the limits of a node's processes to match `state`."""
    for pid in pids:
        with contextlib.suppress(psutil.NoSuchProcess):
            process = psutil.Process(pid)
            if state.disk_full != previous.disk_full:
                _set_limit(process, psutil.RLIMIT_FSIZE, 0 if state.disk_full else None)
            if state.memory_full != previous.memory_full:
                # Limit data, not address space, since malloc reserves far more than it uses.
                _set_limit(process, psutil.RLIMIT_DATA, process.memory_info().data if state.memory_full else None)


def _set_limit(process: psutil.Process, resource: int, soft: int | None) -> None:
    """Set a soft limit. None restores the one inherited from the bench. Raises psutil.NoSuchProcess."""
    inherited, _ = psutil.Process().rlimit(resource)
    _, hard = process.rlimit(resource)
    process.rlimit(resource, (inherited if soft is None else soft, hard))
