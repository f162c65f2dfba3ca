"""Prometheus for a live cluster."""

import contextlib
from collections.abc import Callable, Iterator

from bench.core.backend import Backend
from bench.core.timeline import Remark
from bench.live.files import RunFiles
from bench.live.ports import Ports
from bench.monitoring.prometheus import Prometheus, find_prometheus
from faults.links import Address

PROMETHEUS_BASE = 9090


@contextlib.contextmanager
def monitoring(backend: Backend, files: RunFiles, warn: Callable[[str], None], speedup: int) -> Iterator[Prometheus]:
    """Run a Prometheus that scrapes the nodes until the block ends. Raises UserError."""
    with contextlib.closing(Ports()) as ports:
        prometheus = Prometheus(
            find_prometheus(),
            ports.first_free(PROMETHEUS_BASE),
            files.prometheus_folder,
            files.prometheus_log,
            get_targets=lambda: scrape_targets(backend),
            on_exit=lambda why: warn(f"monitoring stopped: {why}"),
            speedup=speedup,
        )
        try:
            prometheus.start()
            words = f"{prometheus} monitors the nodes, with rule durations divided by {speedup}"
            backend.timeline.record(Remark(backend.now_s, words))
            yield prometheus
        finally:
            prometheus.stop()


def scrape_targets(backend: Backend) -> dict[str, Address]:
    """Return the metrics address of each member, including members that are down.

    These are the nodes' real ports, so Prometheus sees both sides of a partition.
    """
    members = backend.members()
    return {node: backend.links.client_route(node)[0] for node in backend.nodes if node in members}
