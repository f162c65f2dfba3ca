"""Limits on what a running node may have: a disk and a memory that are full for its processes alone.

Only soft limits are moved, never hard ones, so that what was taken away can be given back.
"""

from __future__ import annotations

import contextlib

import psutil

from faults.lifeline import tree
from faults.nodes import NodeState

AVAILABLE = hasattr(psutil.Process, "rlimit")
"""Whether another process's limits can be moved here: only Linux has prlimit."""


def change(pid: int, former: NodeState, state: NodeState) -> None:
    """Take room away from a program and all that it has started, or give it back."""
    for process in tree(pid):
        with contextlib.suppress(psutil.NoSuchProcess):
            if state.disk_full != former.disk_full:
                (fill_disk if state.disk_full else free_disk)(process.pid)
            if state.memory_full != former.memory_full:
                (exhaust_memory if state.memory_full else free_memory)(process.pid)


def fill_disk(pid: int) -> None:
    """Whatever the process writes to a file fails from now on."""
    _limit(pid, psutil.RLIMIT_FSIZE, 0)


def free_disk(pid: int) -> None:
    _limit(pid, psutil.RLIMIT_FSIZE, _usual(psutil.RLIMIT_FSIZE))


def exhaust_memory(pid: int) -> None:
    """The process gets no more memory. Its address space is not limited: malloc reserves far more of that than it
    uses."""
    _limit(pid, psutil.RLIMIT_DATA, int(psutil.Process(pid).memory_info().data))


def free_memory(pid: int) -> None:
    _limit(pid, psutil.RLIMIT_DATA, _usual(psutil.RLIMIT_DATA))


def _limit(pid: int, resource: int, soft: int) -> None:
    """Raises psutil.NoSuchProcess."""
    process = psutil.Process(pid)
    _, hard = process.rlimit(resource)
    process.rlimit(resource, (soft, hard))


def _usual(resource: int) -> int:
    """This process's own limit, with which its children begin too."""
    soft, _ = psutil.Process().rlimit(resource)
    return soft
