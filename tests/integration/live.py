"""Live clusters, each a run of its own in a folder that is gone after the test."""

from __future__ import annotations

import gc
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil

from bench.core.case import Plan
from bench.live.cluster import LiveCluster
from bench.runs import store
from bench.runs.manifest import Manifest, RunKind
from bench.systems import find_system


@contextmanager
def unopened(planned: Plan, folder: Path, toxiproxy: Path) -> Iterator[LiveCluster]:
    """Nothing of it is started yet."""
    with store.Recording(folder, Manifest(kind=RunKind.UP, name="test", world="live", plan=planned)) as recording:
        yield LiveCluster(planned, recording, system=find_system(planned.system), server=toxiproxy)


def open_things() -> tuple[int, int, int]:
    """How many descriptors, threads and children this process has, besides those that nobody has in hand any more."""
    gc.collect()
    me = psutil.Process()
    return me.num_fds(), threading.active_count(), len(me.children(recursive=True))
