"""The order in which systems are measured."""

from __future__ import annotations

import itertools
from pathlib import Path

from bench.core.case import plan
from bench.live.backend import LiveCluster
from bench.runs.benchmarks import FAULTS, Fault, Measurement, Samples, sample_interleaved


def test_systems_alternate_on_new_clusters() -> None:
    def count(_cluster: LiveCluster, _fault: Fault) -> Samples:
        yield from itertools.count()

    a, b = plan(3), plan(5)
    samples = sample_interleaved(Measurement(count, "ms", 1, trials_per_cluster=2), [a, b], FAULTS["kill"], 3, Path())
    assert list(samples) == [(a, 0), (a, 1), (b, 0), (b, 1), (a, 0), (b, 0)]
