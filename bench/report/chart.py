"""Conversion of evidence into shapes on the time axis. Does no I/O, and is fast enough to repeat every second.

In a large run, only the operations closest to a violation are drawn individually, and the rest are aggregated. Without
a violation, the operations closest to a fault or role change are drawn.
"""

import itertools
from collections.abc import Iterable, Iterator, Sequence

import msgspec

from bench.core.analysis.periods import round_of
from bench.core.evidence import Evidence, LogLine
from bench.core.timeline import RoundEnded
from bench.core.verdict import CheckResult, distinct_violations, first_violation
from bench.report import node_lanes
from bench.report.client_lanes import ClientLanes
from bench.report.link_lanes import link_lanes
from bench.report.log_panel import log_lanes
from bench.report.shapes import Chart, Group, Lane, Pin, Span, closest

MAX_OPERATIONS = 1500
"""The limit for individually drawn operations. Each is an element of the SVG, so a limit keeps the page small."""
MAX_MESSAGES = 800
MARGIN = 0.2
"""The padding on each side of the violation window, as a fraction of its length."""
MIN_MARGIN_PARTS = 10_000
"""The minimum padding is the run's length divided by this, so that the window is never empty."""
MIN_IDLE_S = 4.0
"""The axis skips an idle period only if it is this long."""
MIN_IDLE_SHARE = 0.12
"""The period must also be this share of the run, because the strip that replaces it takes room too."""
IDLE_MARGIN_S = 0.5
"""The time at each end of an idle period that is still drawn."""


def chart_of(
    evidence: Evidence,
    members: Sequence[str],
    results: Sequence[CheckResult] = (),
    *,
    log: Sequence[LogLine] = (),
    final_burst_s: tuple[float, float] | None = None,
    from_s: float = 0.0,
    now_s: float | None = None,
) -> Chart:
    """Build the timeline chart of a run's roles, faults, client operations and violations, from `from_s` on.

    `final_burst_s` is the period that led to the first violation. The chart zooms to it unless a violation cites
    client operations. `now_s` is the current time of a run in progress, and None for a finished run.
    """
    violations = distinct_violations(results)
    pins = [Pin(result.at_s, result.reason) for result in violations if result.at_s is not None]
    to_s = _end_s(evidence, pins) if now_s is None else now_s
    upper = [node_lanes.lane(node, evidence, from_s, to_s) for node in members]
    upper += [node_lanes.application_lane(name, evidence, to_s) for name in evidence.applications]
    upper += sorted(node_lanes.fault_lanes(evidence, from_s, to_s), key=lambda lane: -_last_active_s(lane, pins))
    instants = _key_instants(pins, upper)

    # The distinct violations come first, because only the first cited operations get their own lanes.
    all_violations = [result for result in results if result.verdict.is_violation]
    clients = ClientLanes(evidence, [*violations, *all_violations], from_s, to_s)
    drawn_operations = closest([op.invoked_s for op in clients.background], instants, MAX_OPERATIONS)
    sent = tuple(node_lanes.votes(evidence.traces))
    drawn_messages = closest([message.sent_s for message in sent], instants, MAX_MESSAGES)

    lanes = [*_round_lanes(evidence, first_violation(violations)), *upper, *clients.lanes(frozenset(drawn_operations))]
    lanes += link_lanes(evidence, from_s, to_s)
    lanes += log_lanes(log, [*members, *evidence.applications], to_s)
    lanes.sort(key=lambda lane: list(Group).index(lane.group))
    cited_s = [op.invoked_s for op, _ in clients.cited]
    window = None
    if pins:
        window = (min(*cited_s, pins[0].at_s), pins[0].at_s) if cited_s else final_burst_s
    return Chart(
        from_s=from_s,
        to_s=to_s,
        violation_window=_with_margin(window, from_s, to_s) if window else None,
        idle=tuple(_idle_periods(evidence, lanes, pins, to_s)) if now_s is None else (),
        lanes=tuple(_since(lane, from_s) for lane in lanes),
        messages=tuple(sent[index] for index in sorted(drawn_messages)),
        pins=tuple(pins),
        omissions=tuple(_omissions(len(clients.background), len(sent))),
    )


def _omissions(operations: int, messages: int) -> Iterator[str]:
    if operations > MAX_OPERATIONS:
        share = f"{MAX_OPERATIONS:,} of {operations:,}"
        yield f"{share} operations are drawn, those closest to key events; pale bars aggregate the rest"
    if messages > MAX_MESSAGES:
        yield f"{MAX_MESSAGES:,} of {messages:,} messages are drawn, those closest to key events"
    if messages:
        yield "the only known messages are the votes that elected a leader"


def _end_s(evidence: Evidence, pins: Iterable[Pin]) -> float:
    """Return the end of the axis for a run that has ended. An empty run gets one second."""
    return max([evidence.end_s, *(pin.at_s for pin in pins)]) or 1.0


def _key_instants(pins: Sequence[Pin], lanes: Iterable[Lane]) -> list[float]:
    """Return the sorted times around which to draw full detail: violations, or else role changes and faults."""
    if pins:
        return sorted(pin.at_s for pin in pins)
    return sorted({span.from_s for lane in lanes for span in lane.spans})


def _with_margin(window: tuple[float, float], from_s: float, to_s: float) -> tuple[float, float]:
    """Return the (start, end) of `window`, padded on both sides within the axis from `from_s` to `to_s`."""
    since_s, until_s = window
    margin_s = max((until_s - since_s) * MARGIN, (to_s - from_s) / MIN_MARGIN_PARTS)
    return max(from_s, since_s - margin_s), min(to_s, until_s + margin_s)


def _idle_periods(
    evidence: Evidence, lanes: Sequence[Lane], pins: Iterable[Pin], to_s: float
) -> Iterator[tuple[float, float]]:
    """Yield (start, end) of each long period without an acknowledged operation or a change of a node or link."""
    busy_s = [0.0, to_s, *(pin.at_s for pin in pins), *(op.completed_s for op in evidence.history if op.ok)]
    for lane in lanes:
        if lane.group in (Group.NODES, Group.APPLICATIONS, Group.FAULTS, Group.EVIDENCE):
            busy_s += [at_s for span in lane.spans for at_s in (span.from_s, span.to_s)]
            busy_s += [mark.at_s for mark in lane.marks]
    for since_s, until_s in itertools.pairwise(sorted(at_s for at_s in busy_s if at_s <= to_s)):
        if until_s - since_s >= max(MIN_IDLE_S, MIN_IDLE_SHARE * to_s):
            yield since_s + IDLE_MARGIN_S, until_s - IDLE_MARGIN_S


def _round_lanes(evidence: Evidence, violation: CheckResult | None) -> list[Lane]:
    rounds = list(evidence.records(RoundEnded))
    failed = round_of(violation, rounds) if violation else None
    spans = []
    for number, ended in enumerate(rounds, 1):
        kind = "round suspect" if ended is failed else "round"
        text = f"round {number}: {ended.round}"
        spans.append(Span(ended.since_s, ended.at_s, kind, text, f"{number}: {ended.round.name}"))
    return [Lane(group=Group.ROUNDS, spans=tuple(spans))] if spans else []


def _last_active_s(lane: Lane, pins: Sequence[Pin]) -> float:
    """Return a sort key for a chart lane of faults: the latest end of a fault begun by the first violation, or 0."""
    if not pins:
        return 0.0
    return max((span.to_s for span in lane.spans if span.from_s <= pins[0].at_s), default=0.0)


def _since(lane: Lane, from_s: float) -> Lane:
    if not from_s:
        return lane
    return msgspec.structs.replace(
        lane,
        spans=tuple(span for span in lane.spans if span.to_s > from_s),
        marks=tuple(mark for mark in lane.marks if mark.at_s > from_s),
        steps=tuple(step for step in lane.steps if step.at_s >= from_s),
    )
