"""Bulk writes that bring a system to the brink of a log compaction, which a short case would never reach."""

from __future__ import annotations

import contextlib
import random
from collections.abc import Callable, Iterable

from bench.cluster import Cluster
from bench.core.errors import WaitTimeoutError
from bench.core.workload import OpGenerator

LARGE_WRITES, LARGE_BYTES = 64, 2000
"""The first writes are large and random, so that a snapshot needs several messages."""
CLIENTS = 4
SEARCH_S, FILL_S = 10.0, 60.0
MAX_SEARCH_WRITES = 10_000

Texts = Iterable[tuple[str, Callable[[], str]]]
"""Writes, each with a name and a function that returns a new text for every attempt."""


def fill_log(cluster: Cluster, margin: int, rng: random.Random, writer: Callable[[Texts], OpGenerator]) -> None:
    """Write until `margin` more writes would cause a compaction. `writer` creates a client.

    If the system does not state its interval, this measures it: a data folder shrinks at a compaction.
    """
    written, largest = 0, dict.fromkeys(cluster.nodes, 0)
    interval = cluster.backend.disks.compacts_after()

    def text(number: int) -> tuple[str, Callable[[], str]]:
        name, size = (f"large-{number}", LARGE_BYTES) if number < LARGE_WRITES else (f"small-{number % 16}", 8)
        return name, lambda: rng.randbytes(size).hex()

    def write_until(total: int, has_compacted: Callable[[], bool], timeout_s: float) -> None:
        nonlocal written
        numbers = iter(range(written, total))
        writers = [writer(map(text, numbers)) for _ in range(CLIENTS)]
        # The checks decide whether a cluster that is too slow for this has violated liveness.
        with cluster.run_clients(writers) as load, contextlib.suppress(WaitTimeoutError):
            cluster.wait_until(
                lambda: written + load.acknowledged() >= total or has_compacted(), "the log is filled", timeout_s
            )
        written += load.acknowledged()

    def has_shrunk() -> bool:
        for node in cluster.nodes:
            size = cluster.backend.disks.size_bytes(node)
            largest[node] = max(largest[node], size)
            if size < 0.9 * largest[node]:
                return True
        return False

    if interval is None:
        write_until(MAX_SEARCH_WRITES, has_shrunk, SEARCH_S)
        interval = written if has_shrunk() else None
        margin += 4 * CLIENTS  # About two writes per client inflate the measured interval, and the target is two.
    if interval:
        least = max(written, LARGE_WRITES) + margin
        write_until(least + -least % interval - margin, lambda: False, FILL_S)
    outcome = f"it compacts every {interval}" if interval else "no data folder shrank; set compacts_after"
    cluster.annotate(f"filled the log with {written} writes; {outcome}")
