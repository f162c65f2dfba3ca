"""The log in the HTML report: a lane for each node's lines, and the rows that static/page.js lists. Pure."""

import heapq
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby, islice
from operator import attrgetter
from typing import NamedTuple

from bench.checkers.logs import readable
from bench.core.evidence import Evidence, LogLine
from bench.core.text.events import of_faults
from bench.core.text.phrases import without_middle, xml_safe
from bench.core.timeline import Status
from bench.report.link_matrix import link_label
from bench.report.timeline.fault_bars import effective_periods
from bench.report.timeline.shapes import Chart, Column, Group, Lane, distance_s
from faults.kinds.links import LinkFault
from faults.links import UP
from faults.phrases import counted

MAX_LINES = 40_000
"""The limit for log lines in a report. More would make it slow to open, and too large to attach."""
MAX_CHARS = 6_000_000
"""The limit for the total text of a report's log lines, for the same reasons as `MAX_LINES`."""
MAX_LINE_CHARS = 2000
BUCKETS_PER_LANE = 500
FULL_BUCKET = 20
"""The number of lines at which a column reaches its full height."""


class LogRow(NamedTuple):
    at_s: float
    source: str
    """A node, an application, a link or "network". Empty for a row of the kind "fault"."""
    kind: str
    """Rows of the kinds "log" and "fault" are listed. The others apply until their source's next row of that kind.

    A "state" has a CSS class and a label, "faults" and "link" have labels, and "applied" has a log index.
    """
    text: str
    """Tabs separate its parts."""


class LogPanel(NamedTuple):
    rows: list[LogRow]
    """In time order."""
    sources: list[str]
    omissions: list[str]
    has_all_lines: bool


def log_lanes(log: Iterable[LogLine], sources: Sequence[str], to_s: float) -> Iterator[Lane]:
    """Yield a chart lane for each node or application in `sources` that logged: a histogram of lines over time."""
    width_s = to_s / BUCKETS_PER_LANE
    counts = Counter((line.node, int(line.at_s / width_s)) for line in log if 0 <= line.at_s < to_s)
    for source in sources:
        columns = []
        for bucket in sorted(bucket for node, bucket in counts if node == source):
            lines = counts[source, bucket]
            height = min(1.0, 0.3 + lines / FULL_BUCKET)
            text = f"{source} logged {counted(lines, 'line')}; click to read"
            columns.append(Column(bucket * width_s, (bucket + 1) * width_s, 0, height, text))
        if columns:
            yield Lane(group=Group.LOGS, name=source, columns=tuple(columns))


def log_panel(log: Iterable[LogLine], evidence: Evidence, chart: Chart, instants: Sequence[float]) -> LogPanel:
    """Build the HTML report's log panel: log lines, faults and node states in time order.

    A long log is cut to the lines closest to `instants`, the times of violations and of their likely causes.
    """
    omissions = []
    kept, total = _closest_lines(log, sorted(instants) or [chart.to_s])
    if len(kept) < total:
        share = f"{len(kept):,} of {total:,} lines"
        omissions.append(f"This page has {share}, those closest to {'a violation' if instants else 'the end'}.")
    if long_lines := sum(len(line.message) > MAX_LINE_CHARS for line in kept):
        omissions.append(f"{counted(long_lines, 'long line')} had to be shortened.")
    rows = [LogRow(line.at_s, line.node, "log", part) for line in kept for part in _parts(line.message)]
    rows += [LogRow(event.at_s, "", "fault", str(event)) for event in of_faults(evidence.timeline)]
    applied = (status for status in evidence.records(Status) if status.applied_index)
    rows += [LogRow(status.at_s, status.node, "applied", str(status.applied_index)) for status in applied]
    rows += _link_states(evidence)
    rows += [row for lane in chart.lanes for row in _active_faults(lane, chart.to_s)]
    programs = [lane for lane in chart.lanes if lane.group in (Group.NODES, Group.APPLICATIONS)]
    for lane in programs:
        rows += _states(lane)
    rows.sort(key=lambda row: row.at_s)
    sources = dict.fromkeys([*(lane.name for lane in programs), *(line.node for line in kept)])
    return LogPanel(rows, list(sources), omissions, len(kept) == total)


def _closest_lines(log: Iterable[LogLine], instants: Sequence[float]) -> tuple[list[LogLine], int]:
    """Return the lines nearest in time to the sorted `instants`, in log order, and the number of all lines.

    The limits are `MAX_LINES` and `MAX_CHARS`.
    """
    nearest: list[tuple[float, int, list[LogLine]]] = []  # A heap of batches, with the farthest and latest on top.
    held = 0
    total = 0
    for at_s, lines in groupby(log, attrgetter("at_s")):
        batch = list(lines)
        heapq.heappush(nearest, (-distance_s(at_s, instants), -total, batch))
        held += len(batch)
        total += len(batch)
        while held - len(nearest[0][2]) >= MAX_LINES:
            held -= len(heapq.heappop(nearest)[2])
    ranked = (entry for _, start, batch in sorted(nearest, reverse=True) for entry in enumerate(batch, -start))
    kept = []
    chars = 0
    for position, line in islice(ranked, MAX_LINES):
        chars += min(len(line.message), MAX_LINE_CHARS)
        if chars > MAX_CHARS:
            break
        kept.append((position, line))
    return [line for _, line in sorted(kept)], total


def _parts(message: str) -> list[str]:
    """Split a log message into display rows. A JSON message with a stack trace gives several rows."""
    text = without_middle(readable(message), MAX_LINE_CHARS)
    return [xml_safe(part) for part in text.expandtabs(4).splitlines()]


def _states(lane: Lane) -> Iterator[LogRow]:
    for span in sorted(lane.spans):
        yield LogRow(span.from_s, lane.name, "state", f"{span.kind}\t{' '.join(span.label.split())}")


def _active_faults(lane: Lane, end_s: float) -> Iterator[LogRow]:
    bars = [bar for row in lane.faults for bar in row]
    starts = defaultdict(list)
    for number, bar in enumerate(bars):
        starts[bar.from_s].append(number)
    active: list[int] = []
    for at_s in sorted({at_s for bar in bars for at_s in (bar.from_s, bar.to_s)} - {end_s}):
        active = sorted(number for number in (*active, *starts[at_s]) if at_s < bars[number].to_s)
        yield LogRow(at_s, lane.name, "faults", "\t".join(" ".join(bars[number].label.split()) for number in active))


def _link_states(evidence: Evidence) -> Iterator[LogRow]:
    effects = defaultdict(list)
    for period in evidence.derive(effective_periods):
        if isinstance(period.fault, LinkFault) and not period.is_instant:
            effects[str(period.target)].append((period, period.fault.effect))
    for link, own in effects.items():
        for at_s in sorted({at_s for period, _ in own for at_s in (period.since_s, period.until_s)}):
            if at_s < evidence.end_s:
                state = sum((effect for period, effect in own if period.overlaps(at_s, at_s)), UP)
                yield LogRow(at_s, link, "link", "\t".join(link_label(state)))
