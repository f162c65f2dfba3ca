"""Helpers for tests of live clusters."""

from __future__ import annotations

import gc
import itertools
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import psutil
import pytest

from bench.backends.live.backend import LiveCluster
from bench.backends.live.waiting import wait_until
from bench.core.case import Plan
from bench.core.errors import WaitTimeoutError
from bench.runs import store
from bench.runs.manifest import Manifest, RunKind
from faults import freezes
from faults.processes.private_multiprocessing import CONTEXT

TOYS = Path(__file__).with_name("toys")
MAX_LEADERS = 4


@contextmanager
def unopened(planned: Plan, folder: Path, toxiproxy: Path) -> Iterator[LiveCluster]:
    """Yield a cluster that records into `folder` and has not been started."""
    with store.Recording(folder, Manifest(kind=RunKind.UP, name="test", backend="live", plan=planned)) as recording:
        yield LiveCluster(planned, recording, server=toxiproxy)


def under_one_leader(leadership: Callable[[], tuple[str, int] | None], steps: Callable[[str], None]) -> None:
    """Call `steps` with the leader's name, and again if an assertion or wait fails and that leadership has ended.

    On a busy machine a correct leader can lose its lease at any time. `leadership` returns the leader and its term.
    """
    for remaining in reversed(range(MAX_LEADERS)):
        before = wait_until(leadership, "a leader")
        try:
            steps(before[0])
        except (AssertionError, WaitTimeoutError):
            if not remaining or leadership() == before:
                raise
        else:
            return


def leadership_of(cluster: LiveCluster) -> Callable[[], tuple[str, int] | None]:
    """Return the argument of `under_one_leader` for this cluster."""
    return lambda: (leader.name, leader.term) if (leader := cluster.backend.leader()) else None


def time_out_when(is_stuck: Callable[[], object], monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the bench's waits time out as soon as `is_stuck` holds.

    A short deadline would do the same on an idle machine. On a busy one, it would pass before the cluster is stuck.
    """
    skips_s = itertools.count(3600, 3600)

    def awake_s() -> float:
        return time.monotonic() + (next(skips_s) if is_stuck() else 0)

    monkeypatch.setattr("bench.backends.live.waiting.freezes", SimpleNamespace(awake_s=awake_s, read=freezes.read))


def has_exited(pid: int) -> bool:
    try:
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


def descendants(attribute: str) -> dict[psutil.Process, Any]:
    """Return psutil's `attribute` for each descendant of this process, or None where it may not be read."""
    found = {}
    for child in psutil.Process().children(recursive=True):
        with suppress(psutil.NoSuchProcess):  # The helpers of an earlier test's browser exit at any time.
            found[child] = child.as_dict([attribute])[attribute]
    return found


def find_by_env(variable: str, value: str) -> list[psutil.Process]:
    """Return the live processes whose environment has `variable=value`."""
    processes = psutil.process_iter(["environ"])
    return [process for process in processes if (process.info["environ"] or {}).get(variable) == value]


def count_resources() -> tuple[int, int, int]:
    """Count this process's file descriptors, threads and children after garbage collection."""
    CONTEXT.active_children()  # Otherwise it keeps the pipes of dead processes until the next start.
    gc.collect()
    me = psutil.Process()
    return me.num_fds(), threading.active_count(), len(me.children(recursive=True))
