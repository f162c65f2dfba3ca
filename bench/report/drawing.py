"""An axis as a picture: SVG that reads well as it is, and that static/axis.js stretches along its time. Pure.

The plot is `WIDE` units wide, however long the run was and however wide the page is. What lies in `g.time` may be
stretched. Words may not: they lie in `g.words`, and each says from where to where it has room.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from html import escape
from statistics import median
from typing import NamedTuple

from bench.core.phrases import writable
from bench.report.shapes import Axis, Column, Group, Lane, Message, Span, Step

WIDE, LEFT, RIGHT = 1000, 96, 10
"""The widths of the plot, of the names beside it, and of what is left free on its other side."""
LETTER = 6.1
"""The width of one, about; axis.js has the same."""
LINE = 15
"""The height of a line of words."""
LONGEST = 110
"""So many letters of a finding are written into the picture."""
TICKS = 10
LEGEND = 680
"""How wide it may be, so that it fits on small screens."""
SLANT = 3
"""A message that goes on by less while it goes down is no arrow: it is drawn when somebody looks closer."""
FEW = 150
"""So many messages at once can be told apart."""


class Look(NamedTuple):
    title: str
    height: int
    """Of each lane."""
    above: int = 0
    """What of that is for words above the bars, which then need no room in them."""


LOOKS = {
    Group.NODES: Look("nodes", 36),
    Group.FAULTS: Look("links with faults", 16),
    Group.EVIDENCE: Look("what shows that a promise is broken", 28, LINE),
    Group.STORY: Look("what was asked one by one", 28, LINE),
    Group.CLIENTS: Look("what clients asked", 11),
    Group.RATE: Look("acknowledged reads and writes", 54, LINE),
    Group.LATENCY: Look("how long an answer took", 50),
}
KINDS = {
    "leader": "leader",
    "follower": "follower",
    "candidate": "stands for election",
    "role": "another role, or none",
    "down": "down",
    "pause": "paused",
    "cut": "cut",
    "fault": "another fault",
    "ok": "acknowledged",
    "refused": "refused, as its condition did not hold",
    "failed": "failed",
    "unknown": "no answer: may have happened",
    "vote": "a vote",
    "start": "a new start",
    "order": "members, snapshot or handing over",
    "commits": "commit index",
    "message": "a message, seen from close up; the dot is where it arrived",
    "lost": "a lost message",
}
"""What is told of the colours at the end of the picture, as far as they are in it."""
LINES = {"vote": 0, "start": 0, "order": 0, "message": 10, "lost": 10}
"""Of these, what is no area, and how long it is."""


def svg(axis: Axis, styles: str = "") -> str:
    """The picture. A file of its own needs the `styles` of axis.css in it."""
    return "".join(_Drawing(axis).document(styles))


def ticks(from_s: float, to_s: float) -> Iterator[float]:
    """Round instants, at the most `TICKS`."""
    rough = (to_s - from_s) / TICKS
    power = 10.0 ** math.floor(math.log10(rough))
    step = next(step for step in (power, 2 * power, 5 * power, 10 * power) if step >= rough * 0.999)
    for turn in range(math.ceil(from_s / step), math.floor(to_s / step + 1e-9) + 1):
        yield turn * step


FREE, HIDDEN = ' data-free=""', ' display="none"'
BELOW = ("pause", "fault", "cut")
"""Faults of a node that leave it its role."""


class _Drawing:
    def __init__(self, axis: Axis) -> None:
        self.axis = axis
        self.scale = WIDE / (axis.to_s - axis.from_s)
        self.top = LINE * (len(axis.pins) + 1) + 6
        self.tops: list[int] = []
        """Of each lane."""
        self.titles: dict[Group, int] = {}
        y = self.top
        for lane in axis.lanes:
            if lane.group not in self.titles:
                self.titles[lane.group] = y + LINE
                y += LINE + 5
            self.tops.append(y)
            y += LOOKS[lane.group].height
        self.bottom = y + 4
        self.kinds: dict[str, None] = {}
        """Those that are in the picture."""

    def document(self, styles: str) -> Iterator[str]:
        axis = self.axis
        broke = f' data-broke="{axis.broke[0]:.6f} {axis.broke[1]:.6f}"' if axis.broke else ""
        plot = "".join(self._plot())
        legend, height = self._legend()
        size = f'width="{LEFT + WIDE + RIGHT}" height="{height}" viewBox="0 0 {LEFT + WIDE + RIGHT} {height}"'
        yield f'<svg xmlns="http://www.w3.org/2000/svg" class="axis" {size} data-from="{axis.from_s:.6f}" '
        yield f'data-to="{axis.to_s:.6f}"{broke}>'
        yield f'<style>{styles}</style><rect class="ground" width="100%" height="100%"/>' if styles else ""
        yield f'<svg class="plot" x="{LEFT}" width="{WIDE}" height="{self.bottom}">{plot}</svg>'
        yield from self._names()
        yield f"{legend}</svg>"

    def x(self, at_s: float) -> str:
        return _number((at_s - self.axis.from_s) * self.scale)

    # Beside and below the plot

    def _names(self) -> Iterator[str]:
        for group, below in self.titles.items():
            yield f'<text class="title" x="{LEFT}" y="{below}">{LOOKS[group].title}</text>'
        for lane, top in self._lanes():
            _, height, above = LOOKS[lane.group]
            if lane.name:
                middle = top + (15 if lane.group is Group.NODES else height // 2 + 4)
                yield f'<text class="name" x="{LEFT - 8}" y="{middle}">{_text(lane.name)}</text>'
            for level in lane.levels:
                y = top + height - level.height * (height - above) + 3
                yield f'<text class="level" x="{LEFT - 8}" y="{y:g}">{level.label}</text>'

    def _legend(self) -> tuple[str, int]:
        """With the height of the whole picture."""
        drawn, x, y = [], float(LEFT), self.bottom + LINE
        for kind in (kind for kind in KINDS if kind in self.kinds):
            long = len(KINDS[kind]) * LETTER + 32
            if x + long > LEFT + LEGEND:
                x, y = float(LEFT), y + LINE
            key = f'<rect class="{kind}" x="{x:g}" y="{y - 9}" width="10" height="10"/>'
            if kind in LINES:
                key = f'<path class="{kind}" d="M{x + 5 - LINES[kind] / 2:g} {y - 4}h{LINES[kind]}"/>'
            drawn.append(f'{key}<text x="{x + 15:g}" y="{y}">{KINDS[kind]}</text>')
            x += long
        for sentence in self.axis.thinned:
            y += LINE
            drawn.append(f'<text x="{LEFT}" y="{y}">{sentence}</text>')
        return "".join(drawn), y + 8

    # The plot

    def _plot(self) -> Iterator[str]:
        yield '<g class="ticks">'
        for at_s in ticks(self.axis.from_s, self.axis.to_s):
            yield f'<path d="M{self.x(at_s)} {self.top}V{self.bottom}"/>'
            yield f'<text x="{self.x(at_s)}" dx="3" y="{self.top - 5}">{at_s:g} s</text>'
        yield '</g><g class="time">'
        for band in self.axis.bands:
            yield self._rect(band, self.top, self.bottom - self.top)
        for lane, top in self._lanes():
            yield from self._of_node(lane, top) if lane.group is Group.NODES else self._of_lane(lane, top)
        yield from self._messages()
        for number, pin in enumerate(self.axis.pins):
            x, y = self.x(pin.at_s), LINE * (number + 1) + 2
            yield f'<path class="pin" d="M{x} {y}V{self.bottom}">{_title(pin.text)}</path>'
        yield '</g><g class="words">'
        for number, pin in enumerate(self.axis.pins):
            label = pin.text if len(pin.text) <= LONGEST else f"{pin.text[:LONGEST]}..."
            yield self._word(Span(pin.at_s, pin.at_s, "broken", label=label), LINE * (number + 1) - 2, free=True)
        for lane, top in self._lanes():
            yield from self._labels(lane, top)
        yield "</g>"

    def _lanes(self) -> Iterator[tuple[Lane, int]]:
        return zip(self.axis.lanes, self.tops, strict=True)

    def _of_node(self, lane: Lane, top: int) -> Iterator[str]:
        """Its roles above; below them commits, and faults that leave it its role."""
        if lane.steps:
            yield self._commits(lane.steps, top + 33)
        for span in lane.spans:
            yield self._rect(span, *((top + 22, 12) if span.kind in BELOW else (top + 2, 18)))
        for mark in lane.marks:
            self.kinds[mark.kind] = None
            d = f"M{self.x(mark.at_s)} {top + 20}h0"
            yield f'<path class="mark {mark.kind}" d="{d}">{_title(f"{lane.name} {mark.text}, {mark.at_s:.4f}")}</path>'

    def _commits(self, steps: Iterable[Step], bottom: int) -> str:
        self.kinds["commits"] = None
        most = max((step.commit_index for lane in self.axis.lanes for step in lane.steps), default=1)
        ways = [f"H{self.x(step.at_s)}V{_number(bottom - 10 * step.commit_index / most)}" for step in steps]
        return f'<path class="commits" d="M0 {bottom}{"".join(ways)}H{WIDE}V{bottom}z"/>'

    def _of_lane(self, lane: Lane, top: int) -> Iterator[str]:
        _, height, above = LOOKS[lane.group]
        yield from (self._column(column, top + above, height - above) for column in lane.columns)
        yield from (self._rect(span, top + above + 1, height - above - 2) for span in lane.spans)

    def _column(self, column: Column, top: int, height: int) -> str:
        high = max(column.high - column.low, 2 / height) * height
        y = top + height - column.low * height - high
        wide = _number((column.to_s - column.from_s) * self.scale)
        place = f'x="{self.x(column.from_s)}" y="{_number(y)}" width="{wide}" height="{_number(high)}"'
        return f'<rect class="column" {place}>{_title(column.text)}</rect>'

    def _rect(self, span: Span, y: int, height: int) -> str:
        self.kinds[span.kind.partition(" ")[0]] = None
        wide = _number((span.to_s - span.from_s) * self.scale)
        place = f'x="{self.x(span.from_s)}" y="{y}" width="{wide}" height="{height}"'
        return f'<rect class="{span.kind}" {place}>{_title(span.text)}</rect>'

    def _messages(self) -> Iterator[str]:
        tops = {lane.name: top for lane, top in self._lanes() if lane.group is Group.NODES}
        heads, closer_s = [], self._closer_s()
        hidden = HIDDEN if closer_s < self.axis.to_s - self.axis.from_s else ""
        yield f'<g class="messages" data-closer="{closer_s:.6f}"{hidden}>'
        for message in self.axis.messages:
            if message.source in tops and message.target in tops:
                # From bar to bar, between which there are no words.
                down = tops[message.source] < tops[message.target]
                from_y, to_y = tops[message.source] + (20 if down else 2), tops[message.target] + (2 if down else 20)
                yield self._message(message, from_y, to_y)
                if message.arrived_s is not None:
                    heads.append(f"M{self.x(message.arrived_s)} {to_y}h0")
        yield f'<path class="heads" d="{"".join(heads)}"/></g>' if heads else "</g>"

    def _closer_s(self) -> float:
        """How much time one may see at once, at the most, to see messages."""
        flights = [one.arrived_s - one.sent_s for one in self.axis.messages if one.arrived_s is not None]
        if not flights:
            return 0.0
        return min(median(flights) * WIDE / SLANT, (self.axis.to_s - self.axis.from_s) * FEW / len(self.axis.messages))

    def _message(self, message: Message, from_y: int, to_y: int) -> str:
        sent = self.x(message.sent_s)
        if message.arrived_s is None:
            kind, way = "lost", f"V{from_y + (to_y - from_y) * 0.4:g}"
        else:
            kind, way = "message", f"L{self.x(message.arrived_s)} {to_y}"
        self.kinds[kind] = None
        return f'<path class="{kind}" d="M{sent} {from_y}{way}">{_title(message.text)}</path>'

    # Words

    def _labels(self, lane: Lane, top: int) -> Iterator[str]:
        for span in lane.spans:
            if span.label:
                y = 12 if lane.group is not Group.NODES else 32 if span.kind in BELOW else 15
                yield self._word(span, top + y, free=LOOKS[lane.group].above > 0)

    def _word(self, span: Span, y: int, *, free: bool) -> str:
        """Its label, where the span begins or, at the right edge, where it fits. It is shown only if it fits into the
        span, unless it is `free` to go on beyond."""
        x, long = (span.from_s - self.axis.from_s) * self.scale, len(span.label) * LETTER + 6
        fits = free or (span.to_s - self.axis.from_s) * self.scale - max(x, 0) >= long
        place = f'x="{_number(max(0.0, min(x, WIDE - long)) + 3)}" y="{y}"'
        room = f'data-x="{_number(x)}" data-to="{self.x(span.to_s)}"{FREE if free else ""}{"" if fits else HIDDEN}'
        return f'<text class="{span.kind}" {place} {room}>{_text(span.label)}</text>'


def _number(value: float) -> str:
    """To a ten-thousandth, so that one may look a thousand times closer."""
    return f"{value:.4f}".rstrip("0").rstrip(".")


def _text(words: str) -> str:
    return escape(writable(words), quote=False)


def _title(words: str) -> str:
    return f"<title>{_text(words)}</title>" if words else ""
