"""The samples of a measurement, their percentiles, and an SVG plot."""

import math
from collections.abc import Iterator, Sequence
from html import escape
from typing import NamedTuple

# The layout in pixels. A row has a label, a plot, and figures in the remaining width.
WIDTH = 960
LABEL_WIDTH = 200
PLOT_WIDTH = 480
ROW_HEIGHT = 28


class Series(NamedTuple):
    """The samples of one measurement on one system."""

    measurement: str
    system: str
    samples_ms: list[float]

    def summary(self) -> dict[str, float]:
        """Return p50, p99 and max (nearest-rank method), or {} if there are no samples."""
        if not self.samples_ms:
            return {}
        ordered = sorted(self.samples_ms)
        percents = {"p50": 50, "p99": 99, "max": 100}
        return {name: ordered[math.ceil(percent * len(ordered) / 100) - 1] for name, percent in percents.items()}


def svg(results: Sequence[Series]) -> str:
    """Return an SVG with a row of dots for each series. The rows of a measurement share a scale that begins at zero."""
    rows = [series for series in results if series.samples_ms]
    shapes = ['<rect width="100%" height="100%" fill="white"/>']
    for number, series in enumerate(rows, 1):
        largest = max(max(other.samples_ms) for other in rows if other.measurement == series.measurement)
        shapes += _row(series, number * ROW_HEIGHT, PLOT_WIDTH / largest)
    size = f'width="{WIDTH}" height="{(len(rows) + 1) * ROW_HEIGHT}"'
    return f'<svg xmlns="http://www.w3.org/2000/svg" {size} style="font: 13px sans-serif">{"".join(shapes)}</svg>'


def _row(series: Series, y: int, pixels_per_unit: float) -> Iterator[str]:
    figures = "p50 {p50:.1f}, max {max:.1f}".format_map(series.summary())
    yield f'<text x="8" y="{y + 4}">{series.measurement}: {escape(series.system.split("@/")[0])}</text>'
    yield f'<path d="M{LABEL_WIDTH} {y - 6}v12m0 -6h{PLOT_WIDTH}" stroke="#bbb"/>'
    for sample in series.samples_ms:
        yield f'<circle cx="{LABEL_WIDTH + sample * pixels_per_unit:.1f}" cy="{y}" r="4" fill="#1f77b4" opacity=".35"/>'
    yield f'<text x="{LABEL_WIDTH + PLOT_WIDTH + 10}" y="{y + 4}">{figures} ms</text>'
