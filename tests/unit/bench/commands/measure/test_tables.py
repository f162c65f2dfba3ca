"""The percentiles and the picture of a measurement."""

import re

from bench.commands.measure.tables import Series, svg


def test_percentiles_are_measured_values_by_nearest_rank() -> None:
    assert Series("start", "a", list(range(200, 0, -1))).summary() == {"p50": 100, "p99": 198, "max": 200}
    assert Series("start", "a", [3, 1, 2]).summary() == {"p50": 2, "p99": 3, "max": 3}
    assert Series("start", "a", []).summary() == {}


def test_only_the_rows_of_one_measurement_share_a_scale() -> None:
    rows = [Series("start", "a", [1]), Series("start", "b", [2]), Series("writes", "a", [1])]
    small, large, other = map(float, re.findall(r'cx="([\d.]+)"', svg(rows)))
    assert small < large == other
