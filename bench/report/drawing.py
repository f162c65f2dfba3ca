"""A run's timeline chart as SVG, which static/chart.js can zoom. Pure.

The plot is always `WIDTH` units wide. Zooming stretches the shapes in `g.time`. Labels are in `g.words`, which is not
stretched; each carries the range in which it may be placed. Idle periods get only a narrow strip of the axis.
"""

import bisect
import itertools
import math
from collections.abc import Iterable, Iterator
from html import escape
from statistics import median
from typing import NamedTuple

from bench.core.text.phrases import xml_safe
from bench.report.shapes import Chart, Column, CommitStep, Group, Lane, Mark, Span

WIDTH = 1000
"""The width of the plot. It must match chart.js."""
LEFT = 130
"""The width of the lane names."""
RIGHT = 10
"""The width of the right margin. It must match chart.js."""
CHAR_WIDTH = 6.1
"""Approximate; must match chart.js."""
LINE_HEIGHT = 15
MAX_LABEL_CHARS = 110
"""The length to which a violation's label is cut. Its tooltip has the whole text."""
MAX_TICKS = 10
LEGEND_WIDTH = 680
"""Narrow enough for small screens."""
MIN_ARROW_WIDTH = 3
"""Messages are hidden until the zoom makes a typical arrow this wide."""
MAX_VISIBLE_MESSAGES = 150
"""Messages are also hidden until the zoom leaves about this many in view."""
IDLE_SHARE = 0.05
"""The width of a skipped period, as a fraction of the time that is not skipped."""
MIN_SHAPE_WIDTH = 0.001
"""The width of a shape without a duration, because SVG omits an empty shape."""

# A node's lane, in units from its top.
ROLE_TOP = 2
ROLE_BOTTOM = 20
ROLE_BASELINE = 15
FAULT_TOP = 22
FAULT_HEIGHT = 12
FAULT_BASELINE = 32
COMMITS_BOTTOM = 33
COMMITS_HEIGHT = 10
# The other lanes.
LABEL_BASELINE = 12


class LaneStyle(NamedTuple):
    title: str
    height: int
    above: int = 0
    """The part of the height reserved for labels above the bars."""


LANE_STYLES = {
    Group.ROUNDS: LaneStyle("rounds", 18),
    Group.NODES: LaneStyle("nodes", 36),
    Group.APPLICATIONS: LaneStyle("applications", 36),
    Group.FAULTS: LaneStyle("faults", 16),
    Group.LOGS: LaneStyle("log lines", 12),
    Group.LINKS: LaneStyle("traffic", 12),
    Group.EVIDENCE: LaneStyle("operations that show the violation", 28, LINE_HEIGHT),
    Group.SCENARIO: LaneStyle("scenario operations", 28, LINE_HEIGHT),
    Group.CLIENTS: LaneStyle("client operations", 11),
    Group.RATE: LaneStyle("acknowledged reads and writes", 54, LINE_HEIGHT),
    Group.LATENCY: LaneStyle("latency", 50),
}
LEGEND_TEXTS = {
    "leader": "leader",
    "follower": "follower",
    "candidate": "candidate",
    "role": "another role, or none",
    "running": "running",
    "down": "down",
    "exited": "exited by itself",
    "ok": "acknowledged",
    "refused": "refused: condition not met",
    "failed": "failed",
    "unknown": "no response: outcome unknown",
    "idle": "skipped: nothing succeeded or changed",
    "carried": "carried bytes",
    "dialled": "short or failed connections",
    "opened": "a connection opened",
    "closed": "a connection closed",
    "vote": "a vote",
    "start": "a restart",
    "order": "operator action or snapshot",
    "commits": "commit index",
    "message": "a message (zoom in); the dot marks its arrival",
}
"""The legend text for each CSS class."""
LEGEND_LINE_LENGTHS = {"vote": 0, "start": 0, "order": 0, "opened": 0, "closed": 0, "message": 10}
"""The CSS classes that the legend shows as a line instead of a box. Length 0 draws a dot."""


def svg(chart: Chart, styles: str = "") -> str:
    """Render the chart. For a standalone file, pass the contents of chart.css as `styles`."""
    return "".join(_Drawing(chart).document(styles))


def ticks(from_s: float, to_s: float) -> Iterator[float]:
    """Yield tick times, such as 0.2, 0.4, 0.6, that divide the period into at most `MAX_TICKS` steps."""
    rough = (to_s - from_s) / MAX_TICKS
    power = 10.0 ** math.floor(math.log10(rough))
    step = next(step for step in (power, 2 * power, 5 * power, 10 * power) if step >= rough * 0.999)
    for index in range(math.ceil(from_s / step), math.floor(to_s / step + 1e-9) + 1):
        yield index * step


FREE = ' data-free=""'
"""The attribute of a label that may be wider than its span."""
HIDDEN = ' display="none"'
BELOW_ROLE = ("pause", "fault", "cut")
"""Faults during which a node keeps its role. They are drawn below the role."""
PROGRAMS = (Group.NODES, Group.APPLICATIONS)
"""The lanes with two rows: a role or a state, and faults."""


def _axis(chart: Chart) -> Iterator[tuple[float, float]]:
    """Yield (time, x) for both ends of the axis and of each idle period. Between them, the axis is linear."""
    busy_s = chart.to_s - chart.from_s - sum(until_s - since_s for since_s, until_s in chart.idle)
    scale = WIDTH / busy_s / (1 + IDLE_SHARE * len(chart.idle))
    x = 0.0
    yield chart.from_s, x
    for since_s, until_s in itertools.pairwise((chart.from_s, *itertools.chain(*chart.idle), chart.to_s)):
        is_idle = (since_s, until_s) in chart.idle
        drawn_s = IDLE_SHARE * busy_s if is_idle else until_s - since_s
        x += scale * drawn_s
        yield until_s, x


class _Drawing:
    def __init__(self, chart: Chart) -> None:
        self.chart = chart
        self.axis = list(_axis(chart))
        self.top = LINE_HEIGHT * (len(chart.pins) + 1) + 6
        self.lanes: list[tuple[Lane, int]] = []
        """Each lane with the y of its top."""
        self.titles: dict[Group, int] = {}
        y = self.top
        for lane in chart.lanes:
            if lane.group not in self.titles:
                self.titles[lane.group] = y + LINE_HEIGHT
                y += LINE_HEIGHT + 5
            self.lanes.append((lane, y))
            y += LANE_STYLES[lane.group].height
        self.bottom = y + 4
        self.kinds: set[str] = set()
        """The CSS classes used so far, for the legend."""

    def document(self, styles: str) -> Iterator[str]:
        chart = self.chart
        window = ' data-broke="{:.6f} {:.6f}"'.format(*chart.violation_window) if chart.violation_window else ""
        plot = "".join(self._plot())
        legend, height = self._legend()
        size = f'width="{LEFT + WIDTH + RIGHT}" height="{height}" viewBox="0 0 {LEFT + WIDTH + RIGHT} {height}"'
        yield f'<svg xmlns="http://www.w3.org/2000/svg" class="chart" {size} data-from="{chart.from_s:.6f}" '
        axis = ",".join(f"{at_s:.6f} {_number(x)}" for at_s, x in self.axis)
        yield f'data-to="{chart.to_s:.6f}" data-axis="{axis}"{window}>'
        if styles:
            yield f'<style>{styles}</style><rect class="ground" width="100%" height="100%"/>'
        yield f'<svg class="plot" x="{LEFT}" width="{WIDTH}" height="{self.bottom}">{plot}</svg>'
        yield from self._names()
        yield f"{legend}</svg>"

    def position(self, at_s: float) -> float:
        """Return the x coordinate of a time. Times outside the axis are extrapolated from its first or last segment."""
        after = bisect.bisect(self.axis, (at_s,), lo=1, hi=len(self.axis) - 1)
        (since_s, left), (until_s, right) = self.axis[after - 1 : after + 1]
        return left + (at_s - since_s) / (until_s - since_s) * (right - left)

    def x(self, at_s: float) -> str:
        return _number(self.position(at_s))

    def width(self, shape: Span | Column) -> str:
        return _number(self.position(shape.to_s) - self.position(shape.from_s) or MIN_SHAPE_WIDTH)

    # Beside and below the plot

    def _names(self) -> Iterator[str]:
        for group, baseline in self.titles.items():
            yield f'<text class="title" x="{LEFT}" y="{baseline}">{LANE_STYLES[group].title}</text>'
        for lane, top in self.lanes:
            _, height, above = LANE_STYLES[lane.group]
            if lane.name:
                middle = top + (ROLE_BASELINE if lane.group in PROGRAMS else height // 2 + 4)
                yield f'<text class="name" x="{LEFT - 8}" y="{middle}">{_text(lane.name)}</text>'
            for level in lane.levels:
                y = top + height - level.height * (height - above) + 3
                yield f'<text class="level" x="{LEFT - 8}" y="{y:g}">{_text(level.label)}</text>'

    def _legend(self) -> tuple[str, int]:
        """Return the legend's SVG, with the chart's notes on omissions, and the total height of the picture."""
        drawn = []
        x = float(LEFT)
        y = self.bottom + LINE_HEIGHT
        for kind, text in LEGEND_TEXTS.items():
            if kind not in self.kinds:
                continue
            width = len(text) * CHAR_WIDTH + 32
            if x + width > LEFT + LEGEND_WIDTH:
                x = float(LEFT)
                y += LINE_HEIGHT
            if kind in LEGEND_LINE_LENGTHS:
                length = LEGEND_LINE_LENGTHS[kind]
                key = f'<path class="{kind}" d="M{x + 5 - length / 2:g} {y - 4}h{length}"/>'
            else:
                key = f'<rect class="{kind}" x="{x:g}" y="{y - 9}" width="10" height="10"/>'
            drawn.append(f'{key}<text x="{x + 15:g}" y="{y}">{text}</text>')
            x += width
        for sentence in self.chart.omissions:
            y += LINE_HEIGHT
            drawn.append(f'<text x="{LEFT}" y="{y}">{_text(sentence)}</text>')
        return "".join(drawn), y + 8

    # The plot

    def _plot(self) -> Iterator[str]:
        yield '<g class="ticks">'
        yield from self._ticks()
        yield '</g><g class="time">'
        yield from self._shapes()
        yield '</g><g class="words">'
        yield from self._all_labels()
        yield "</g>"

    def _ticks(self) -> Iterator[str]:
        for at_s in ticks(self.chart.from_s, self.chart.to_s):
            if any(since_s < at_s < until_s for since_s, until_s in self.chart.idle):
                continue
            yield f'<path d="M{self.x(at_s)} {self.top}V{self.bottom}"/>'
            yield f'<text x="{self.x(at_s)}" dx="3" y="{self.top - 5}">{at_s:g} s</text>'

    def _shapes(self) -> Iterator[str]:
        height = self.bottom - self.top
        faults = [span for lane in self.chart.lanes if lane.group is Group.FAULTS for span in lane.spans]
        for fault in faults:
            yield self._rect(Span(fault.from_s, fault.to_s, "band", fault.text), self.top, height)
        for lane, top in self.lanes:
            if lane.group in PROGRAMS:
                yield from self._node_lane(lane, top)
            else:
                yield from self._plain_lane(lane, top)
        yield from self._messages()
        for span in self._idle_spans():
            yield self._rect(span, self.top, height)
        for row, pin in enumerate(self.chart.pins, 1):
            y = LINE_HEIGHT * row + 2
            yield f'<path class="pin" d="M{self.x(pin.at_s)} {y}V{self.bottom}">{_title(pin.text)}</path>'

    def _all_labels(self) -> Iterator[str]:
        for row, pin in enumerate(self.chart.pins, 1):
            label = pin.text if len(pin.text) <= MAX_LABEL_CHARS else f"{pin.text[:MAX_LABEL_CHARS]}..."
            span = Span(pin.at_s, pin.at_s, "broken", label=label)
            yield self._label(span, LINE_HEIGHT * row - 2, free=True)
        for lane, top in self.lanes:
            yield from self._labels(lane, top)
        for span in self._idle_spans():
            yield self._label(span, self.top + LINE_HEIGHT, free=False)

    def _idle_spans(self) -> Iterator[Span]:
        for since_s, until_s in self.chart.idle:
            length = f"{until_s - since_s:.0f} s"
            yield Span(since_s, until_s, "idle", f"{length} in which nothing succeeded or changed", f"+{length}")

    def _node_lane(self, lane: Lane, top: int) -> Iterator[str]:
        if lane.steps:
            yield self._commits(lane.steps, top + COMMITS_BOTTOM)
        for span in lane.spans:
            if span.kind in BELOW_ROLE:
                yield self._rect(span, top + FAULT_TOP, FAULT_HEIGHT)
            else:
                yield self._rect(span, top + ROLE_TOP, ROLE_BOTTOM - ROLE_TOP)
        yield from (self._mark(lane, mark, top + ROLE_BOTTOM) for mark in lane.marks)

    def _mark(self, lane: Lane, mark: Mark, y: int) -> str:
        self.kinds.add(mark.kind)
        title = _title(f"{lane.name} {mark.text}, {mark.at_s:.4f}")
        return f'<path class="mark {mark.kind}" d="M{self.x(mark.at_s)} {y}h0">{title}</path>'

    def _commits(self, steps: Iterable[CommitStep], bottom: int) -> str:
        self.kinds.add("commits")
        highest = max((step.commit_index for lane in self.chart.lanes for step in lane.steps), default=1)
        segments = []
        for step in steps:
            y = bottom - COMMITS_HEIGHT * step.commit_index / highest
            segments.append(f"H{self.x(step.at_s)}V{_number(y)}")
        return f'<path class="commits" d="M0 {bottom}{"".join(segments)}H{WIDTH}V{bottom}z"/>'

    def _plain_lane(self, lane: Lane, top: int) -> Iterator[str]:
        _, height, above = LANE_STYLES[lane.group]
        yield from (self._column(column, top + above, height - above) for column in lane.columns)
        if lane.group is Group.ROUNDS:  # A round's bar lies behind all lanes.
            height = self.bottom - top
        yield from (self._rect(span, top + above + 1, height - above - 2) for span in lane.spans)
        for mark in lane.marks:  # A connection often opens as another closes, so each kind has its own half.
            yield self._mark(lane, mark, top + height // 3 * (2 if mark.kind == "closed" else 1))

    def _column(self, column: Column, top: int, height: int) -> str:
        bar_height = max(column.high - column.low, 2 / height) * height
        y = top + height - column.low * height - bar_height
        width = self.width(column)
        place = f'x="{self.x(column.from_s)}" y="{_number(y)}" width="{width}" height="{_number(bar_height)}"'
        return f'<rect class="column" {place}>{_title(column.text)}</rect>'

    def _rect(self, span: Span, y: int, height: int) -> str:
        self.kinds.add(span.kind.partition(" ")[0])
        place = f'x="{self.x(span.from_s)}" y="{y}" width="{self.width(span)}" height="{height}"'
        return f'<rect class="{span.kind}" {place}>{_title(span.text)}</rect>'

    def _messages(self) -> Iterator[str]:
        tops = {lane.name: top for lane, top in self.lanes if lane.group is Group.NODES}
        heads = []
        window_s = self._message_window_s()
        hidden = HIDDEN if window_s < self.chart.to_s - self.chart.from_s else ""
        yield f'<g class="messages" data-closer="{window_s:.6f}"{hidden}>'
        for message in self.chart.messages:
            if message.source not in tops or message.target not in tops:
                continue
            # Connect the facing edges of the bars, to keep clear of their labels.
            goes_down = tops[message.source] < tops[message.target]
            from_y = tops[message.source] + (ROLE_BOTTOM if goes_down else ROLE_TOP)
            to_y = tops[message.target] + (ROLE_TOP if goes_down else ROLE_BOTTOM)
            line = f"M{self.x(message.sent_s)} {from_y}L{self.x(message.arrived_s)} {to_y}"
            yield f'<path class="message" d="{line}">{_title(message.text)}</path>'
            heads.append(f"M{self.x(message.arrived_s)} {to_y}h0")
        if heads:
            self.kinds.add("message")
            yield f'<path class="heads" d="{"".join(heads)}"/>'
        yield "</g>"

    def _message_window_s(self) -> float:
        """Return the length of the longest zoom window that shows message arrows, or 0 if there are no messages."""
        latencies_s = [message.arrived_s - message.sent_s for message in self.chart.messages]
        if not latencies_s:
            return 0.0
        return min(
            median(latencies_s) * WIDTH / MIN_ARROW_WIDTH,
            (self.chart.to_s - self.chart.from_s) * MAX_VISIBLE_MESSAGES / len(self.chart.messages),
        )

    # Labels

    def _labels(self, lane: Lane, top: int) -> Iterator[str]:
        for span in lane.spans:
            if not span.label:
                continue
            if lane.group not in PROGRAMS:
                baseline = LABEL_BASELINE
            elif span.kind in BELOW_ROLE:
                baseline = FAULT_BASELINE
            else:
                baseline = ROLE_BASELINE
            yield self._label(span, top + baseline, free=LANE_STYLES[lane.group].above > 0)

    def _label(self, span: Span, y: int, *, free: bool) -> str:
        """Return the SVG for a bar's label. A label wider than its bar is hidden, unless `free` lets it overflow."""
        x = self.position(span.from_s)
        width = len(span.label) * CHAR_WIDTH + 6
        left = max(0.0, min(x, WIDTH - width))
        place = f'x="{_number(left + 3)}" y="{y}"'
        bounds = f'data-x="{_number(x)}" data-to="{self.x(span.to_s)}"'
        if free:
            bounds += FREE
        elif self.position(span.to_s) - max(x, 0) < width:
            bounds += HIDDEN
        return f'<text class="{span.kind}" {place} {bounds}>{_text(span.label)}</text>'


def _number(value: float) -> str:
    """Format with four decimals, enough for a thousandfold zoom."""
    return f"{value:.4f}".rstrip("0").rstrip(".")


def _text(text: str) -> str:
    return escape(xml_safe(text), quote=False)


def _title(text: str) -> str:
    return f"<title>{_text(text)}</title>" if text else ""
