"""Percentiles, the picture, and the order in which systems are measured."""

from __future__ import annotations

import itertools
import re
from pathlib import Path

from bench.core.case import plan
from bench.live.backend import LiveCluster
from bench.report.benchmarks import Series, svg
from bench.runs.benchmarks import FAULTS, Fault, Measurement, Samples, sample_interleaved


def test_percentiles_are_measured_values_by_nearest_rank() -> None:
    assert Series("start", "a", "ms", list(range(200, 0, -1))).summary() == {"p50": 100, "p99": 198, "max": 200}
    assert Series("start", "a", "ms", [3, 1, 2]).summary() == {"p50": 2, "p99": 3, "max": 3}
    assert Series("start", "a", "ms", []).summary() == {}


def test_only_the_rows_of_one_measurement_share_a_scale() -> None:
    rows = [Series("start", "a", "ms", [1]), Series("start", "b", "ms", [2]), Series("writes", "a", "ms", [1])]
    small, large, other = map(float, re.findall(r'cx="([\d.]+)"', svg(rows)))
    assert small < large == other


def test_systems_take_turns_on_new_clusters() -> None:
    def count(_cluster: LiveCluster, _fault: Fault) -> Samples:
        yield from itertools.count()

    a, b = plan(3), plan(5)
    samples = sample_interleaved(Measurement(count, "ms", 1, trials_per_cluster=2), [a, b], FAULTS["kill"], 3, Path())
    assert list(samples) == [(a, 0), (a, 1), (b, 0), (b, 1), (a, 0), (b, 0)]
