"""The faults in a report: how long each had an effect, its bar, and the ones to name beside a violation. Pure."""

import itertools
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from bench.checkers.notes import causes_since_s
from bench.core.analysis.periods import (
    Period,
    describe_state,
    down_periods,
    fault_periods,
    last_correct_s,
    with_permanent_strands,
)
from bench.core.evidence import Evidence
from bench.core.text.phrases import group_by_node
from bench.core.verdict import CheckResult, Verdict, signature
from bench.report.link_matrix import groups_of
from bench.report.timeline.shapes import Span
from faults.kinds import Stop, Strand, Target
from faults.links import CLIENT, Link
from faults.phrases import listed

MAX_ROWS = 3
"""The most rows of faults in a lane. The last row combines all further faults."""
MIN_LINGERING_S = 0.5
"""A shorter delay is not drawn beyond its heal."""


class FaultSummary(NamedTuple):
    """A fault on all of its targets. `until_s` is infinite if it never ended."""

    since_s: float
    until_s: float
    text: str


def effective_periods(evidence: Evidence) -> list[Period]:
    """Return the periods in which faults had an effect, which can differ from those between injection and heal.

    A kill lasts until its node starts. A connection that is silenced forever lasts until a reset or its source's stop.
    """
    downtimes: dict[Target, list[Period]] = defaultdict(list)
    for down in down_periods(evidence):
        downtimes[down.target].append(down)
    recorded = fault_periods(evidence.timeline)
    periods = []
    for period, extended in zip(recorded, with_permanent_strands(recorded), strict=True):
        later = (down for down in downtimes[period.nodes[0]] if down.since_s >= period.since_s)
        downtime = next(later, None)
        until_s = extended.until_s
        if downtime and isinstance(period.fault, Stop) and downtime.since_s <= until_s:
            until_s = downtime.until_s
        elif downtime and isinstance(period.fault, Strand):
            until_s = min(until_s, max(period.until_s, downtime.since_s))
        periods.append(period._replace(until_s=until_s))
    return periods


def fault_rows(periods: Iterable[Period], from_s: float, to_s: float) -> tuple[tuple[Span, ...], ...]:
    """Return the bars of one lane's faults, in rows whose bars do not overlap."""
    bars = [bar for fault in _by_fault(periods) for bar in _bars(fault) if bar.from_s <= to_s and bar.to_s >= from_s]
    rows: list[list[Span]] = [[] for _ in range(MAX_ROWS)]
    for bar in sorted(bars, key=lambda bar: bar.from_s):
        free = (row for row in rows if not row or (row[-1].to_s <= bar.from_s and row[-1].from_s < bar.from_s))
        next(free, rows[-1]).append(bar._replace(to_s=min(bar.to_s, to_s)))
    rows[-1] = list(_combined(rows[-1]))
    return tuple(tuple(row) for row in rows if row)


def fewest_rows(
    rows: Sequence[Sequence[Span]], window: tuple[float, float], limit: int
) -> tuple[tuple[Span, ...], ...]:
    """Return only the rows that are in use during `window`, at most `limit`. The last one combines the remaining."""
    since_s, until_s = window
    used = [index for index, row in enumerate(rows) for bar in row if bar.from_s <= until_s and since_s <= bar.to_s]
    last = min(max(used, default=0), limit - 1)
    remaining = tuple(_combined(sorted(itertools.chain(*rows[last:]))))
    return (*map(tuple, rows[:last]), remaining) if rows else ()


def _by_fault(periods: Iterable[Period]) -> list[list[Period]]:
    faults: dict[tuple[float, str], list[Period]] = defaultdict(list)
    for period in periods:
        faults[period.since_s, period.state].append(period)
    return list(faults.values())


def _bars(fault: Sequence[Period]) -> Iterator[Span]:
    """Yield a fault's bar, and another after each heal of only some targets. A long delay gets a tail."""
    first = fault[0]
    is_on_links = isinstance(first.target, Link)
    ends_s = sorted({period.until_s for period in fault})
    for since_s, until_s in itertools.pairwise([first.since_s, *ends_s]):
        remaining = [period for period in fault if period.until_s >= until_s]
        text = describe_state([period.target for period in remaining], first.state)
        yield Span(since_s, until_s, "fault", text, _describe(remaining) if is_on_links else first.state)
    if first.lingers_s >= MIN_LINGERING_S and not first.has_missed:
        text = "a message may still be delayed"
        yield Span(ends_s[-1], ends_s[-1] + first.lingers_s, "lingering", text, text)


def _combined(bars: Sequence[Span]) -> Iterator[Span]:
    """Yield a bar for each period in which the same `bars` overlap, with the newest one's label first."""
    if all(before.to_s <= after.from_s for before, after in itertools.pairwise(bars)):
        yield from bars
        return
    edges_s = {at_s for bar in bars for at_s in (bar.from_s, bar.to_s)}
    instants_s = {bar.from_s for bar in bars if bar.from_s == bar.to_s}
    for since_s, until_s in itertools.pairwise(sorted([*edges_s, *instants_s])):
        if active := [bar for bar in reversed(bars) if bar.from_s <= since_s and until_s <= bar.to_s]:
            kind = "fault" if any(bar.kind == "fault" for bar in active) else "lingering"
            text = "; ".join(bar.text for bar in active)
            yield Span(since_s, until_s, kind, text, "; ".join(bar.label for bar in active))


def _describe(fault: Sequence[Period]) -> str:
    """Return a label such as "n1 and n2 paused" or "cut (blackhole): n1 ↔ n2, n3"."""
    state = fault[0].state
    links = {period.target for period in fault if isinstance(period.target, Link)}
    if not links:
        return f"{listed(sorted({str(period.target) for period in fault}))} {state}"
    endpoints = sorted({name for link in links for name in link})
    if sides := groups_of(endpoints, links) or groups_of([name for name in endpoints if name != CLIENT], links):
        between = " ↔ ".join(", ".join(side) for side in sorted(sides, key=len))
        omits_clients = sum(map(len, sides)) < len(endpoints)
        return f"{state}: {between}{', and client links' if omits_clients else ''}"
    forms = {"with": "{0} ↔ {1}", "to": "{0} → {1}", "from": "{1} → {0}"}
    groups = (forms[direction].format(node, ", ".join(peers)) for node, direction, peers in group_by_node(links))
    return f"{state}: {' and '.join(groups)}"


def faults_before(violation: CheckResult, evidence: Evidence) -> list[FaultSummary]:
    """Return the faults since the cluster last passed its checks, or else the last fault before the violation.

    Those of a crashed node come first, then those during the violation, then the most severe kind, then the latest.
    """
    at_s = evidence.end_s if violation.at_s is None else violation.at_s
    since_s = causes_since_s(violation, evidence)
    began_s = violation.since_s or last_correct_s(violation, at_s)
    crashed = violation.nodes[:1] if violation.verdict is Verdict.CRASH else ()
    periods = evidence.derive(effective_periods)
    begun = _by_fault(period for period in periods if period.since_s <= at_s)

    def end_s(fault: Sequence[Period]) -> float:
        return max(period.until_s for period in fault)

    def relevance(fault: Sequence[Period]) -> tuple[bool, bool, bool, float, float]:
        is_most_severe = fault[0].kind in signature(violation).faults[:1]
        is_own = any(period.target in crashed for period in fault)
        return is_own, end_s(fault) >= began_s, is_most_severe, min(end_s(fault), at_s), fault[0].since_s

    recent = [fault for fault in begun if end_s(fault) + fault[0].lingers_s >= since_s] or sorted(begun, key=end_s)[-1:]
    recent.sort(key=relevance, reverse=True)
    return [FaultSummary(fault[0].since_s, end_s(fault), _describe(fault)) for fault in recent]
