"""Link traffic over time: a chart lane for each link, and the silent links during an outage. Pure."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from bench.core.analysis.periods import disturbances, periods_of
from bench.core.evidence import Evidence
from bench.core.timeline import LinksUsed
from bench.core.verdict import CheckResult, Verdict
from bench.report.timeline.shapes import Group, Lane, Mark, Span
from faults.kinds import PowerLoss
from faults.links import Activity, Link
from faults.phrases import counted, describe_links

MAX_SPAN_S = 5.0
"""The longest period that one bar covers, so that its byte count stays meaningful."""
SPANS_PER_LANE = 100
"""In a long run, a bar may instead cover the run's length divided by this."""
MAX_MARKS = 300
"""Above this many marks, a lane draws connections as pale bars instead."""
EARLIER_S = 5.0
"""A link can be reported as silent only if it was still in use this long before the outage, or later."""
MIN_SILENT_SHARE = 0.7
"""The fraction of the outage deadline for which a silent link must be idle."""


class LinkUse(NamedTuple):
    since_s: float
    until_s: float
    activity: Activity


def _uses(evidence: Evidence, from_s: float, to_s: float) -> dict[Link, list[LinkUse]]:
    uses: dict[Link, list[LinkUse]] = defaultdict(list)
    for used in evidence.records(LinksUsed):
        if from_s < used.at_s and used.since_s < to_s:
            for activity in used.links:
                uses[activity.link].append(LinkUse(used.since_s, min(used.at_s, to_s), activity))
    return dict(sorted(uses.items()))


def link_lanes(evidence: Evidence, from_s: float, to_s: float) -> Iterator[Lane]:
    """Yield a lane for each link that was used: bars while it carried bytes, and marks for its connections."""
    longest_s = max(MAX_SPAN_S, (to_s - from_s) / SPANS_PER_LANE)
    for link, uses in _uses(evidence, from_s, to_s).items():
        marks = list(_marks(uses))
        shows_marks = len(marks) <= MAX_MARKS
        attempts = [(use, use.activity.unseen + (0 if shows_marks else use.activity.opened)) for use in uses]
        carried = [(use, use.activity.sent_bytes) for use in uses]
        spans = (
            *_spans(link, attempts, "dialled", "short or failed connection", longest_s),
            *_spans(link, carried, "carried", "byte", longest_s),
        )
        yield Lane(group=Group.LINKS, name=str(link), spans=spans, marks=tuple(marks) if shows_marks else ())


def _marks(uses: Iterable[LinkUse]) -> Iterator[Mark]:
    for since_s, until_s, activity in uses:
        middle_s = (since_s + until_s) / 2
        for kind, count in (("closed", activity.closed), ("opened", activity.opened)):
            if count:
                yield Mark(middle_s, kind, f"{kind} {counted(count, 'connection')}")


def _spans(
    link: Link, amounts: Iterable[tuple[LinkUse, int]], kind: str, unit: str, longest_s: float
) -> Iterator[Span]:
    """Yield chart bars of a link's traffic. Adjacent non-zero samples are summed into bars of up to `longest_s`.

    Each amount counts `unit`, such as "byte". `kind` is the bars' CSS class.
    """
    series: list[tuple[float, float, int]] = []
    for use, amount in amounts:
        if not amount:
            continue
        since_s, until_s, total = series[-1] if series else (0.0, -1.0, 0)
        if until_s == use.since_s and use.until_s - since_s <= longest_s:
            series[-1] = (since_s, use.until_s, total + amount)
        else:
            series.append((use.since_s, use.until_s, amount))
    for since_s, until_s, total in series:
        yield Span(since_s, until_s, kind, f"{link}: {counted(total, unit)} from {since_s:.1f} to {until_s:.1f}")


def link_clues(results: Iterable[CheckResult], evidence: Evidence) -> dict[str, list[str]]:
    """Return {heading: lines} on the silent links and dead connections during the first outage, or {} if none."""
    outage = next((result for result in results if result.verdict is Verdict.OUTAGE), None)
    if outage is None or outage.since_s is None or outage.at_s is None:
        return {}
    lines = [*_silences(evidence, outage.since_s, outage.at_s), *_dead_connections(evidence, outage.at_s)]
    return {f"links at {outage.at_s:.4f}": lines} if lines else {}


def _silences(evidence: Evidence, since_s: float, at_s: float) -> Iterator[str]:
    """Describe links that fell silent in the outage from `since_s` to `at_s`, despite client requests and no fault."""
    silent_since_s = at_s - MIN_SILENT_SHARE * (at_s - since_s)
    faulty = {period.target for period in disturbances(evidence) if period.overlaps(silent_since_s, at_s)}
    busy = {op.node for op in evidence.history if silent_since_s <= op.invoked_s <= at_s}
    by_last_use: dict[str, list[Link]] = defaultdict(list)
    for link, uses in _uses(evidence, since_s - EARLIER_S, at_s).items():
        sent_s = [use.until_s for use in uses if use.activity.sent_bytes or use.activity.unseen]
        is_suspect = link.source in busy and faulty.isdisjoint((link, link.reverse, *link))
        if is_suspect and sent_s and sent_s[-1] < silent_since_s:
            by_last_use[f"{sent_s[-1]:.1f}"].append(link)
    for last, links in by_last_use.items():
        yield f"{describe_links(links)} had no fault, but had carried nothing since {last}"


def _dead_connections(evidence: Evidence, at_s: float) -> Iterator[str]:
    """Describe half-open connections at `at_s`: their target lost power, and their source has not closed them yet."""
    lost_s = {period.target: period.since_s for period in periods_of(evidence, PowerLoss) if period.until_s < at_s}
    for link, uses in _uses(evidence, 0.0, at_s).items():
        if link.target in lost_s:
            opened = sum(use.activity.opened for use in uses if use.until_s <= lost_s[link.target])
            remaining = opened - sum(use.activity.closed for use in uses)
            if remaining > 0:
                connections = counted(remaining, "dead connection")
                loss = f"its power loss at {lost_s[link.target]:.4f}"
                yield f"{link.source} still had {connections} to {link.target}, from before {loss}"
