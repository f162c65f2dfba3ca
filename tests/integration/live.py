"""Helpers for tests of live clusters."""

from __future__ import annotations

import gc
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil

from bench.core.case import Plan
from bench.live.backend import LiveCluster
from bench.runs import store
from bench.runs.manifest import Manifest, RunKind
from bench.systems import find_system


@contextmanager
def unopened(planned: Plan, folder: Path, toxiproxy: Path) -> Iterator[LiveCluster]:
    """Yield a cluster that records into `folder` and has not been started."""
    with store.Recording(folder, Manifest(kind=RunKind.UP, name="test", world="live", plan=planned)) as recording:
        yield LiveCluster(planned, recording, system=find_system(planned.system), server=toxiproxy)


def has_exited(pid: int) -> bool:
    try:
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


def find_by_env(variable: str, value: str) -> list[psutil.Process]:
    """Return the live processes whose environment has `variable=value`."""
    processes = psutil.process_iter(["environ"])
    return [process for process in processes if (process.info["environ"] or {}).get(variable) == value]


def count_resources() -> tuple[int, int, int]:
    """Count this process's file descriptors, threads and children after garbage collection."""
    gc.collect()
    me = psutil.Process()
    return me.num_fds(), threading.active_count(), len(me.children(recursive=True))
