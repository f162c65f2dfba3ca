"""A run's timeline chart as SVG, which static/chart.js can zoom. Pure.

The plot is always `WIDTH` units wide. Zooming stretches the shapes in `g.time`. Labels are in `g.words`, which is not
stretched; each carries the range in which it may be placed. Idle periods get only a narrow strip of the axis.
The first `g.section` has the main lanes. Each of the others has a folded group, which the script shows on request.
"""

import bisect
import itertools
import math
from collections.abc import Iterable, Iterator, Sequence
from html import escape
from statistics import median
from typing import NamedTuple

from bench.core.text.phrases import xml_safe
from bench.report.timeline.shapes import Chart, Column, CommitStep, Group, Lane, Mark, Span

WIDTH = 1000
"""The width of the plot. It must match chart.js."""
LEFT = 96
"""The width of the lane names."""
RIGHT = 10
"""The width of the right margin. It must match chart.js."""
CHAR_WIDTH = 6.3
"""An estimate. chart.js measures the labels instead."""
LINE_HEIGHT = 15
MAX_NAME_CHARS = 14
MAX_TICKS = 10
LEGEND_WIDTH = 880
MIN_ARROW_WIDTH = 3
"""Messages are hidden until the zoom makes a typical arrow this wide."""
MAX_VISIBLE_MESSAGES = 150
"""Messages are also hidden until the zoom leaves about this many in view."""
IDLE_SHARE = 0.05
"""The width of a skipped period, as a fraction of the time that is not skipped."""
MIN_SHAPE_WIDTH = 0.001
"""The width of a shape without a duration, because SVG omits an empty shape."""

AXIS_HEIGHT = 32
FAULT_ROW_HEIGHT = 16
LANE_GAP = 6
"""The space below a lane that can have faults."""


class LaneStyle(NamedTuple):
    """The measures of a lane without its faults, in units from its top."""

    height: int
    bar_top: int
    bar_height: int
    baseline: int = 0
    has_free_labels: bool = False
    """Whether a label lies outside its bar, and may be wider."""


PROGRAM_STYLE = LaneStyle(18, 0, 18, 13)
LANE_STYLES = {
    Group.ROUNDS: LaneStyle(20, 0, 16, 12),
    Group.EVIDENCE: LaneStyle(28, 16, 7, 11, has_free_labels=True),
    Group.NETWORK: LaneStyle(0, 0, 16),
    Group.NODES: PROGRAM_STYLE,
    Group.APPLICATIONS: PROGRAM_STYLE,
    Group.SCENARIO: LaneStyle(22, 15, 4, 11, has_free_labels=True),
    Group.RATE: LaneStyle(22, 2, 18, 15),
    Group.CLIENTS: LaneStyle(14, 2, 10),
    Group.LATENCY: LaneStyle(124, 6, 112),
    Group.LINKS: LaneStyle(14, 2, 10),
    Group.COMMITS: LaneStyle(20, 1, 18),
    Group.LOGS: LaneStyle(14, 1, 12),
}
WRONG_STYLE = LaneStyle(34, 5, 7, 25, has_free_labels=True)
"""The lane of a wrong response. Its label is below the bar, clear of the lines from the operations above."""
FOLDED = {
    Group.CLIENTS: "operations of each client",
    Group.LATENCY: "latency, from the median to the maximum",
    Group.LINKS: "traffic on each link",
    Group.COMMITS: "commit index",
    Group.LOGS: "number of log lines",
}
"""The heading of each group that is hidden at first."""
WITH_FAULTS = (Group.NETWORK, Group.NODES, Group.APPLICATIONS)
LEGEND_TEXTS = {
    "wrong": "wrong response",
    "fault": "fault",
    "leader": "leader",
    "follower": "follower",
    "candidate": "candidate",
    "silent": "old status",
    "down": "down",
    "exited": "exited by itself",
    "ok": "acknowledged",
    "refused": "refused: condition not met",
    "failed": "failed",
    "unknown": "outcome unknown",
    "idle": "idle, shortened",
    "carried": "carried bytes",
    "dialled": "short or failed connections",
    "mark": "event",
    "message": "vote",
}
"""The legend text for each CSS class."""
LEGEND_LINE_LENGTHS = {"mark": 0, "message": 10}
"""The CSS classes that the legend shows as a line instead of a box. Length 0 draws a dot."""


def svg(chart: Chart, styles: str = "") -> str:
    """Render the chart. For a standalone file, which has no folded lanes, pass the text of chart.css as `styles`."""
    return "".join(_Drawing(chart).document(styles))


def ticks(from_s: float, to_s: float) -> Iterator[float]:
    """Yield tick times, such as 0.2, 0.4, 0.6, that divide the period into at most `MAX_TICKS` steps."""
    rough = (to_s - from_s) / MAX_TICKS
    power = 10.0 ** math.floor(math.log10(rough))
    step = next(step for step in (power, 2 * power, 5 * power, 10 * power) if step >= rough * 0.999)
    for index in range(math.ceil(from_s / step), math.floor(to_s / step + 1e-9) + 1):
        yield index * step


HIDDEN = ' display="none"'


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
        self.kinds: set[str] = set()
        """The CSS classes that the current section has used, for its legend."""

    def document(self, styles: str) -> Iterator[str]:
        chart = self.chart
        main, height = self._section([lane for lane in chart.lanes if lane.group not in FOLDED], AXIS_HEIGHT)
        window = ' data-broke="{:.6f} {:.6f}"'.format(*chart.violation_window) if chart.violation_window else ""
        size = f'width="{LEFT + WIDTH + RIGHT}" height="{height}" viewBox="0 0 {LEFT + WIDTH + RIGHT} {height}"'
        yield f'<svg xmlns="http://www.w3.org/2000/svg" class="chart" {size} data-from="{chart.from_s:.6f}" '
        axis = ",".join(f"{at_s:.6f} {_number(x)}" for at_s, x in self.axis)
        yield f'data-to="{chart.to_s:.6f}" data-axis="{axis}"{window}>'
        if styles:
            yield f'<style>{styles}</style><rect class="ground" width="100%" height="100%"/>'
        yield f'<g class="section" data-height="{height}">{main}</g>'
        if not styles:
            yield from self._folded_sections()
        yield from self._time_axis()
        yield "</svg>"

    def position(self, at_s: float) -> float:
        """Return the x coordinate of a time. Times outside the axis are extrapolated from its first or last segment."""
        after = bisect.bisect(self.axis, (at_s,), lo=1, hi=len(self.axis) - 1)
        (since_s, left), (until_s, right) = self.axis[after - 1 : after + 1]
        return left + (at_s - since_s) / (until_s - since_s) * (right - left)

    def x(self, at_s: float) -> str:
        return _number(self.position(at_s))

    def width(self, shape: Span | Column) -> str:
        return _number(self.position(shape.to_s) - self.position(shape.from_s) or MIN_SHAPE_WIDTH)

    # Sections

    def _folded_sections(self) -> Iterator[str]:
        for group, heading in FOLDED.items():
            if lanes := [lane for lane in self.chart.lanes if lane.group is group]:
                content, height = self._section(lanes, LINE_HEIGHT + 4)
                yield f'<g class="section" data-fold="{group}" data-height="{height}"{HIDDEN}>'
                yield f'<text class="title" x="{LEFT}" y="{LINE_HEIGHT - 2}">{heading}</text>{content}</g>'

    def _section(self, lanes: Sequence[Lane], top: int) -> tuple[str, int]:
        """Return the SVG of these lanes with their names and legend, and the y at which it ends."""
        self.kinds = set()
        *tops, bottom = itertools.accumulate(map(_height, lanes), initial=top + 4)
        placed = list(zip(lanes, tops, strict=True))
        names = "".join(name for lane, y in placed for name in self._names(lane, y))
        labels = "".join(label for lane, y in placed for label in self._labels(lane, y))
        shapes = "".join(self._shapes(placed, top, bottom))
        plot = f'<g class="time">{shapes}</g><g class="words">{labels}</g>'
        place = f'x="{LEFT}" width="{WIDTH}" height="{bottom}" data-top="{top}"'
        legend, end = self._legend({lane.group for lane in lanes}, bottom)
        return f'{names}<svg class="plot" {place}>{plot}</svg>{legend}', end

    def _names(self, lane: Lane, top: int) -> Iterator[str]:
        style = _style(lane)
        kind = "name"
        if lane.group in WITH_FAULTS:
            yield f'<rect class="rule" y="{top - LANE_GAP // 2}" width="100%" height="1"/>'
            kind += " affected" if self.chart.pin and self.chart.pin.node == lane.name else " program"
        if lane.name:
            middle = top + style.bar_top + style.bar_height // 2 + 4
            is_long = len(lane.name) > MAX_NAME_CHARS
            squeeze = f' textLength="{LEFT - 10}" lengthAdjust="spacingAndGlyphs"' if is_long else ""
            yield f'<text class="{kind}" x="{LEFT - 8}" y="{middle}"{squeeze}>{_text(lane.name)}</text>'
        for level in lane.levels:
            y = top + style.bar_top + (1 - level.height) * style.bar_height + 3
            yield f'<text class="level" x="{LEFT - 8}" y="{y:g}">{_text(level.label)}</text>'

    def _legend(self, groups: set[Group], top: int) -> tuple[str, int]:
        """Return a section's legend with the notes on omissions in its `groups`, and the y at which it ends."""
        drawn = []
        x = float(LEFT)
        y = top + LINE_HEIGHT
        for kind, text in LEGEND_TEXTS.items():
            if kind not in self.kinds:
                continue
            width = len(text) * CHAR_WIDTH + 30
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
        for group in sorted(groups.intersection(self.chart.omissions)):
            y += LINE_HEIGHT
            drawn.append(f'<text x="{LEFT}" y="{y}">{_text(self.chart.omissions[group])}</text>')
        return f'<g class="legend">{"".join(drawn)}</g>', y + 8

    def _time_axis(self) -> Iterator[str]:
        yield f'<g class="axis"><rect class="ground" width="100%" height="{AXIS_HEIGHT}"/>'
        yield f'<svg class="plot" x="{LEFT}" width="{WIDTH}" height="{AXIS_HEIGHT}" data-top="{AXIS_HEIGHT - 4}">'
        yield '<g class="ticks">'
        free_x = 0.0
        for at_s in ticks(self.chart.from_s, self.chart.to_s):
            text = f"{at_s:g} s"
            x = self.position(at_s)
            right = x + len(text) * CHAR_WIDTH + 6
            is_idle = any(self.position(since_s) < right and at_s < until_s for since_s, until_s in self.chart.idle)
            if free_x <= x and right <= WIDTH and not is_idle:
                yield f'<path d="M{x:g} {AXIS_HEIGHT}v-12"/><text x="{x + 3:g}" y="{AXIS_HEIGHT - 4}">{text}</text>'
                free_x = right
        yield '</g><g class="time">'
        yield from self._pin(2, AXIS_HEIGHT)
        yield '</g><g class="words">'
        if pin := self.chart.pin:
            yield self._label(Span(pin.at_s, pin.at_s, "broken", label=pin.text), 13, None)
        yield from (self._label(span, AXIS_HEIGHT - 4, span.to_s) for span in self._idle_spans())
        yield "</g></svg></g>"

    # Shapes

    def _shapes(self, placed: Sequence[tuple[Lane, int]], top: int, bottom: int) -> Iterator[str]:
        yield from (self._rect(span, top, bottom - top) for span in self._idle_spans())
        yield from self._contradictions([(lane, y) for lane, y in placed if lane.group is Group.EVIDENCE])
        for lane, y in placed:
            yield from self._lane(lane, y)
        if tops := {lane.name: y for lane, y in placed if lane.group is Group.NODES}:
            yield from self._messages(tops)
        yield from self._pin(top, bottom)

    def _pin(self, top: int, bottom: int) -> Iterator[str]:
        if pin := self.chart.pin:
            yield f'<path class="pin" d="M{self.x(pin.at_s)} {top}V{bottom}">{_title(pin.text)}</path>'

    def _contradictions(self, cited: Sequence[tuple[Lane, int]]) -> Iterator[str]:
        """Yield a line from each cited operation to the last one, if that has a wrong response."""
        if not cited or _style(cited[-1][0]) is not WRONG_STYLE:
            return
        *others, (wrong, wrong_top) = cited
        end = f"V{wrong_top + WRONG_STYLE.bar_top + WRONG_STYLE.bar_height / 2}H{self.x(wrong.spans[0].from_s)}"
        for lane, top in others:
            start = f"M{self.x(lane.spans[0].from_s)} {top + _style(lane).bar_top}"
            yield f'<path class="contradiction" d="{start}{end}">{_title("these contradict each other")}</path>'

    def _idle_spans(self) -> Iterator[Span]:
        for since_s, until_s in self.chart.idle:
            length = f"{until_s - since_s:.0f} s"
            yield Span(since_s, until_s, "idle", f"{length} in which nothing succeeded or changed", f"+{length}")

    def _lane(self, lane: Lane, top: int) -> Iterator[str]:
        style = _style(lane)
        y = top + style.bar_top
        if lane.steps:
            yield self._commits(lane.steps, y + style.bar_height, style.bar_height)
        kind = "ok column" if lane.group is Group.RATE else "column"
        yield from (self._column(column, kind, y, style.bar_height) for column in lane.columns)
        yield from (self._rect(span, y, style.bar_height) for span in lane.spans)
        for row, row_top in _fault_rows(lane, top):
            yield from (self._rect(span, row_top + 1, FAULT_ROW_HEIGHT - 2) for span in row)
        for mark in lane.marks:  # A connection often opens as another closes, so each kind has its own half.
            yield self._mark(lane, mark, y + {"opened": 2, "closed": 8}.get(mark.kind, 0))

    def _mark(self, lane: Lane, mark: Mark, y: int) -> str:
        self.kinds.add("mark")
        title = _title(f"{lane.name} {mark.text}, {mark.at_s:.4f}")
        return f'<path class="mark {mark.kind}" d="M{self.x(mark.at_s)} {y}h0">{title}</path>'

    def _commits(self, steps: Iterable[CommitStep], bottom: int, height: int) -> str:
        highest = max((step.commit_index for lane in self.chart.lanes for step in lane.steps), default=1)
        segments = []
        for step in steps:
            y = bottom - height * step.commit_index / highest
            segments.append(f"H{self.x(step.at_s)}V{_number(y)}")
        return f'<path class="column" d="M0 {bottom}{"".join(segments)}H{WIDTH}V{bottom}z"/>'

    def _column(self, column: Column, kind: str, top: int, height: int) -> str:
        self.kinds.update(kind.split())
        bar_height = max(column.high - column.low, 2 / height) * height
        y = top + height - column.low * height - bar_height
        width = self.width(column)
        place = f'x="{self.x(column.from_s)}" y="{_number(y)}" width="{width}" height="{_number(bar_height)}"'
        return f'<rect class="{kind}" {place}>{_title(column.text)}</rect>'

    def _rect(self, span: Span, y: int, height: int) -> str:
        self.kinds.add(span.kind.partition(" ")[0])
        place = f'x="{self.x(span.from_s)}" y="{y}" width="{self.width(span)}" height="{height}"'
        return f'<rect class="{span.kind}" {place}>{_title(span.text)}</rect>'

    def _messages(self, tops: dict[str, int]) -> Iterator[str]:
        heads = []
        window_s = self._message_window_s()
        hidden = HIDDEN if window_s < self.chart.to_s - self.chart.from_s else ""
        yield f'<g class="messages" data-closer="{window_s:.6f}"{hidden}>'
        for message in self.chart.messages:
            if message.source not in tops or message.target not in tops:
                continue
            # Connect the facing edges of the bars, to keep clear of their labels.
            goes_down = tops[message.source] < tops[message.target]
            from_y = tops[message.source] + (PROGRAM_STYLE.height if goes_down else 0)
            to_y = tops[message.target] + (0 if goes_down else PROGRAM_STYLE.height)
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
        style = _style(lane)
        for span in lane.spans:
            if span.label:
                yield self._label(span, top + style.baseline, None if style.has_free_labels else span.to_s)
        for row, row_top in _fault_rows(lane, top):
            # A fault may last only milliseconds, so its label extends to the next one.
            limits_s = [*(span.from_s for span in row), self.chart.to_s][1:]
            for span, limit_s in zip(row, limits_s, strict=True):
                yield self._label(span, row_top + FAULT_ROW_HEIGHT - 4, limit_s)

    def _label(self, span: Span, y: int, limit_s: float | None) -> str:
        """Return the SVG for a bar's label, hidden unless it ends by `limit_s`. None gives it the whole row."""
        x = max(0.0, self.position(span.from_s))
        width = len(span.label) * CHAR_WIDTH + 8
        bounds = f'data-x="{_number(x)}" data-to="{self.x(span.to_s)}"'
        if limit_s is not None:
            bounds += f' data-limit="{self.x(limit_s)}"'
            if x + width > self.position(limit_s):
                bounds += HIDDEN
        elif x + width > WIDTH:
            x = max(0.0, x - width)
        return f'<text class="{span.kind}" x="{_number(x + 4)}" y="{y}" {bounds}>{_text(span.label)}</text>'


def _style(lane: Lane) -> LaneStyle:
    is_wrong = lane.group is Group.EVIDENCE and "wrong" in lane.spans[0].kind.split()
    return WRONG_STYLE if is_wrong else LANE_STYLES[lane.group]


def _height(lane: Lane) -> int:
    gap = LANE_GAP if lane.group in WITH_FAULTS else 0
    return _style(lane).height + FAULT_ROW_HEIGHT * len(lane.faults) + gap


def _fault_rows(lane: Lane, top: int) -> Iterator[tuple[Sequence[Span], int]]:
    """Return each row of a lane's faults with the y of its top."""
    return zip(lane.faults, itertools.count(top + _style(lane).height, FAULT_ROW_HEIGHT))


def _number(value: float) -> str:
    """Format with four decimals, enough for a thousandfold zoom."""
    return f"{value:.4f}".rstrip("0").rstrip(".")


def _text(text: str) -> str:
    return escape(xml_safe(text), quote=False)


def _title(text: str) -> str:
    return f"<title>{_text(text)}</title>" if text else ""
