"""Conversion of evidence into shapes on the time axis. Does no I/O, and is fast enough to repeat every second.

In a large run, only the operations closest to a violation are drawn individually, and the rest are aggregated. Without
a violation, the operations closest to a fault or role change are drawn.
"""

import bisect
import heapq
import itertools
from collections.abc import Iterable, Iterator, Sequence

import msgspec

from bench.core.evidence import Evidence
from bench.core.periods import round_of
from bench.core.timeline import RoundEnded
from bench.core.verdict import Finding, distinct_violations, first_violation
from bench.report import node_lanes
from bench.report.client_lanes import Clients
from bench.report.shapes import Chart, Group, Lane, Message, Pin, Span

MAX_OPERATIONS = 1500
MAX_MESSAGES = 800
MARGIN = 0.2
"""The padding on each side of the violation window, as a fraction of its length."""
MIN_IDLE_S, MIN_IDLE_SHARE, IDLE_MARGIN_S = 4.0, 0.12, 0.5


def chart_of(
    evidence: Evidence,
    members: Sequence[str],
    findings: Sequence[Finding] = (),
    *,
    messages: Sequence[Message] = (),
    final_burst_s: tuple[float, float] | None = None,
    from_s: float = 0.0,
    now_s: float | None = None,
) -> Chart:
    """Build the chart for the evidence since `from_s`.

    `messages` are the messages between nodes, if known. `final_burst_s` is the period that led to the first violation.
    `now_s` is the current time of a run in progress.
    """
    violations = distinct_violations(findings)
    pins = [Pin(finding.at_s, finding.reason) for finding in violations if finding.at_s is not None]
    to_s = now_s if now_s is not None else max([evidence.end_s, *(pin.at_s for pin in pins)]) or 1.0
    upper = [node_lanes.lane(node, evidence, from_s, to_s) for node in members]
    upper += sorted(node_lanes.fault_lanes(evidence, from_s, to_s), key=lambda lane: -_last_active_s(lane, pins))
    instants = sorted([pin.at_s for pin in pins] or {span.from_s for lane in upper for span in lane.spans})
    clients = Clients(evidence, [*violations, *(it for it in findings if it.verdict.is_violation)], from_s, to_s)
    selected = closest([op.invoked_s for op in clients.background], instants, MAX_OPERATIONS)
    sent = messages or tuple(node_lanes.votes(evidence.traces))
    drawn = closest([message.sent_s for message in sent], instants, MAX_MESSAGES)
    lanes = [*_round_lanes(evidence, first_violation(violations)), *upper, *clients.lanes(selected)]
    lanes.sort(key=lambda lane: list(Group).index(lane.group))
    return Chart(
        from_s=from_s,
        to_s=to_s,
        violation_window=_violation_window(
            pins, [op.invoked_s for op, _ in clients.cited], final_burst_s, from_s, to_s
        ),
        idle=tuple(_idle_periods(evidence, lanes, pins, to_s)) if now_s is None else (),
        lanes=tuple(_since(lane, from_s) for lane in lanes),
        messages=tuple(sent[index] for index in sorted(drawn)),
        pins=tuple(pins),
        omissions=tuple(_omissions((len(selected), len(clients.background)), (len(drawn), len(sent)), bool(messages))),
    )


def closest(times: Sequence[float], instants: Sequence[float], limit: int) -> frozenset[int]:
    """Return the indexes of up to `limit` times that are closest to any of the sorted `instants`."""

    def distance(index: int) -> float:
        after = bisect.bisect(instants, times[index])
        return min((abs(times[index] - near_s) for near_s in instants[max(0, after - 1) : after + 1]), default=0.0)

    return frozenset(heapq.nsmallest(limit, range(len(times)), key=distance))


def _violation_window(
    pins: Sequence[Pin],
    invoked_s: Sequence[float],
    final_burst_s: tuple[float, float] | None,
    from_s: float,
    to_s: float,
) -> tuple[float, float] | None:
    """Return the period to zoom to: from the first cited operation to the violation, or else `final_burst_s`."""
    if not pins or not (invoked_s or final_burst_s):
        return None
    violation_s = pins[0].at_s
    since_s, until_s = final_burst_s if final_burst_s and not invoked_s else (min(*invoked_s, violation_s), violation_s)
    margin_s = max((until_s - since_s) * MARGIN, (to_s - from_s) / 10_000)
    return max(from_s, since_s - margin_s), min(to_s, until_s + margin_s)


def _idle_periods(
    evidence: Evidence, lanes: Sequence[Lane], pins: Iterable[Pin], to_s: float
) -> Iterator[tuple[float, float]]:
    """Yield the long periods without an acknowledged operation, and without a change of a node or link."""
    busy_s = [0.0, to_s, *(pin.at_s for pin in pins), *(op.completed_s for op in evidence.history if op.ok)]
    for lane in lanes:
        if lane.group in (Group.NODES, Group.FAULTS, Group.EVIDENCE):
            busy_s += [at_s for span in lane.spans for at_s in (span.from_s, span.to_s)]
            busy_s += [mark.at_s for mark in lane.marks]
    for since_s, until_s in itertools.pairwise(sorted(at_s for at_s in busy_s if at_s <= to_s)):
        if until_s - since_s >= max(MIN_IDLE_S, MIN_IDLE_SHARE * to_s):
            yield since_s + IDLE_MARGIN_S, until_s - IDLE_MARGIN_S


def _round_lanes(evidence: Evidence, violation: Finding | None) -> list[Lane]:
    failed, spans = violation and round_of(violation, evidence.records(RoundEnded)), []
    for number, it in enumerate(evidence.records(RoundEnded), 1):
        kind = "round suspect" if it is failed else "round"
        spans.append(Span(it.since_s, it.at_s, kind, f"round {number}: {it.round}", f"{number}: {it.round.name}"))
    return [Lane(group=Group.ROUNDS, spans=tuple(spans))] if spans else []


def _last_active_s(lane: Lane, pins: Sequence[Pin]) -> float:
    """Return the end of the lane's last fault that began before the first violation, or 0."""
    return max((span.to_s for span in lane.spans if pins and span.from_s <= pins[0].at_s), default=0.0)


def _since(lane: Lane, from_s: float) -> Lane:
    if not from_s:
        return lane
    return msgspec.structs.replace(
        lane,
        spans=tuple(span for span in lane.spans if span.to_s > from_s),
        marks=tuple(mark for mark in lane.marks if mark.at_s > from_s),
        steps=tuple(step for step in lane.steps if step.at_s >= from_s),
    )


def _omissions(operations: tuple[int, int], messages: tuple[int, int], all_known: bool) -> Iterator[str]:
    """Yield notes on omitted shapes. Each pair is (drawn, total); unless `all_known`, the messages are only votes."""
    if operations[0] < operations[1]:
        share = "{:,} of {:,} operations".format(*operations)
        yield f"{share} are drawn, those closest to key events; pale bars aggregate the rest"
    if messages[0] < messages[1]:
        yield "{:,} of {:,} messages are drawn, those closest to key events".format(*messages)
    if messages[1] and not all_known:
        yield "the only known messages are the votes that elected a leader"
