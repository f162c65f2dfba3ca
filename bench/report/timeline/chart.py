"""Conversion of evidence into shapes on the time axis. Does no I/O, and is fast enough to repeat every second.

In a large run, only the operations closest to a violation are drawn individually, and the rest are aggregated. Without
a violation, the operations closest to a fault or role change are drawn.
"""

import itertools
from collections.abc import Iterable, Iterator, Sequence

import msgspec

from bench.checkers.notes import causes_since_s
from bench.checkers.suspects import LOSSES
from bench.core.analysis.periods import round_of
from bench.core.evidence import Evidence, LogLine
from bench.core.timeline import RoundEnded
from bench.core.verdict import CheckResult, Verdict
from bench.report.timeline import node_lanes
from bench.report.timeline.client_lanes import MAX_CITED, ClientLanes
from bench.report.timeline.fault_bars import effective_periods, fault_rows, faults_before, fewest_rows
from bench.report.timeline.link_lanes import link_lanes
from bench.report.timeline.log_panel import log_lanes
from bench.report.timeline.shapes import Chart, Group, Lane, Pin, Span, closest
from faults.links import Link

MAX_OPERATIONS = 1500
"""The limit for individually drawn operations. Each is an element of the SVG, so a limit keeps the page small."""
MAX_MESSAGES = 800
MAX_NAMED_FAULTS = 3
"""The number of faults that the report names beside a violation."""
FAULT_ROWS_OF_NODES = 10
"""The rows of faults that the nodes share, so that their lanes fit on a screen. Each node gets at least one."""
MAX_LEAD_S = 15.0
"""How far the first view reaches back into a long fault, or for faults other than the first."""
MIN_IDLE_S = 4.0
"""The axis skips an idle period only if it is this long."""
MIN_IDLE_SHARE = 0.12
"""The period must also be this share of the run, because the strip that replaces it takes room too."""
IDLE_MARGIN_S = 0.5
"""The time at each end of an idle period that is still drawn."""


def chart_of(
    evidence: Evidence,
    members: Sequence[str],
    violation: CheckResult | None = None,
    *,
    log: Iterable[LogLine] = (),
    final_burst_s: tuple[float, float] | None = None,
    from_s: float = 0.0,
    now_s: float | None = None,
) -> Chart:
    """Build the timeline chart of a run's roles, faults, client operations and one violation, from `from_s` on.

    `final_burst_s` is the period of the events that led to the violation. `now_s` is the current time of a run in
    progress, and None for a finished run.
    """
    pin = _pin(violation) if violation else None
    end_s = max(evidence.end_s, pin.at_s if pin else 0.0) or 1.0
    to_s = end_s if now_s is None else now_s
    on_links = (period for period in evidence.derive(effective_periods) if isinstance(period.target, Link))
    window = _window(violation, pin.at_s, evidence, final_burst_s) if violation and pin else None
    programs = [node_lanes.lane(node, evidence, from_s, to_s) for node in members]
    programs += [node_lanes.application_lane(name, evidence, from_s, to_s) for name in evidence.applications]
    network = Lane(group=Group.NETWORK, name="network", faults=fault_rows(on_links, from_s, to_s) or ((),))
    upper = []
    row_limit = max(1, FAULT_ROWS_OF_NODES // len(members))
    for lane in (network, *programs):
        rows = lane.faults
        if now_s is not None:  # Always one row, so that a fault does not shift the lanes below it.
            rows = fewest_rows(rows, (from_s, to_s), 1) or ((),)
        elif lane is not network:
            rows = fewest_rows(rows, window or (from_s, to_s), row_limit)
        upper.append(msgspec.structs.replace(lane, faults=rows))
    instants = [pin.at_s] if pin else sorted({span.from_s for lane in upper for span in _bars(lane)})

    clients = ClientLanes(evidence, violation, from_s, to_s, is_running=now_s is not None)
    drawn_operations = closest([op.invoked_s for op in clients.background], instants, MAX_OPERATIONS)
    sent = tuple(node_lanes.votes(evidence.traces))
    drawn_messages = closest([message.sent_s for message in sent], instants, MAX_MESSAGES)

    lanes = [*_round_lanes(evidence, violation), *_outage_lanes(violation), *upper]
    lanes += clients.lanes(frozenset(drawn_operations))
    lanes += link_lanes(evidence, from_s, to_s)
    lanes += node_lanes.commit_lanes(evidence, from_s, to_s)
    lanes += log_lanes(log, [*members, *evidence.applications], to_s)
    lanes.sort(key=lambda lane: list(Group).index(lane.group))
    cited = len(violation.operations) if violation else 0
    return Chart(
        from_s=from_s,
        to_s=to_s,
        violation_window=window,
        idle=tuple(_idle_periods(evidence, lanes, pin, to_s)) if now_s is None else (),
        lanes=tuple(_since(lane, from_s) for lane in lanes),
        messages=tuple(sent[index] for index in sorted(drawn_messages)),
        pin=pin,
        omissions=dict(_omissions(cited, len(clients.background), len(sent))),
    )


def violation_name(violation: CheckResult) -> str:
    """Return a violation's kind in a few words, such as "stale read"."""
    names = {Verdict.CRASH: "crash", Verdict.OUTAGE: "outage", Verdict.FAILED: "test failed"}
    return str(violation.anomaly or names.get(violation.verdict, "violation"))


def _pin(violation: CheckResult) -> Pin | None:
    if violation.at_s is None:
        return None
    # The node that reveals a loss need not be the one that caused it.
    is_shared = len(violation.nodes) > 1 and (violation.verdict is Verdict.OUTAGE or violation.anomaly in LOSSES)
    node = violation.nodes[0] if violation.nodes and not is_shared else ""
    return Pin(violation.at_s, violation_name(violation), node)


def _window(
    violation: CheckResult, at_s: float, evidence: Evidence, final_burst_s: tuple[float, float] | None
) -> tuple[float, float]:
    """Return the (start, end) of the period that has the violation, its operations and the faults before it."""
    starts_s = [cited.invoked_s for cited in violation.operations[-MAX_CITED:]]
    if violation.since_s is not None:
        starts_s.append(violation.since_s)
    if final_burst_s and not starts_s:
        starts_s.append(max(final_burst_s[0], at_s - MAX_LEAD_S, causes_since_s(violation, evidence)))
    named = faults_before(violation, evidence)[:MAX_NAMED_FAULTS]
    recent = [fault for fault in named if fault.until_s >= at_s - MAX_LEAD_S]
    for fault in (*named[:1], *recent):
        starts_s.append(max(fault.since_s, min(fault.until_s, at_s) - MAX_LEAD_S))
    return min((start_s for start_s in starts_s if start_s < at_s), default=0.0), at_s


def _omissions(cited: int, operations: int, messages: int) -> Iterator[tuple[Group, str]]:
    if cited > MAX_CITED:
        yield Group.EVIDENCE, f"{MAX_CITED} of the violation's {cited:,} operations are drawn"
    if operations > MAX_OPERATIONS:
        share = f"{MAX_OPERATIONS:,} of {operations:,}"
        yield Group.CLIENTS, f"{share} operations are drawn, those closest to key events; pale bars aggregate the rest"
    if messages > MAX_MESSAGES:
        yield Group.NODES, f"{MAX_MESSAGES:,} of {messages:,} votes are drawn, those closest to key events"


def _bars(lane: Lane) -> Iterator[Span]:
    return itertools.chain(lane.spans, *lane.faults)


def _idle_periods(
    evidence: Evidence, lanes: Sequence[Lane], pin: Pin | None, to_s: float
) -> Iterator[tuple[float, float]]:
    """Yield (start, end) of each long period without an acknowledged operation or a change of a node or link."""
    busy_s = [0.0, to_s, pin.at_s if pin else to_s, *(op.completed_s for op in evidence.history if op.ok)]
    for lane in lanes:
        if lane.group in (Group.NODES, Group.APPLICATIONS, Group.NETWORK, Group.EVIDENCE):
            busy_s += [at_s for span in _bars(lane) for at_s in (span.from_s, span.to_s)]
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
    return [Lane(group=Group.ROUNDS, name="round", spans=tuple(spans))] if spans else []


def _outage_lanes(violation: CheckResult | None) -> Iterator[Lane]:
    if violation and violation.since_s is not None and violation.at_s is not None:
        label = f"progress was due from {violation.since_s:.2f} s on"
        bar = Span(violation.since_s, violation.until_s or violation.at_s, "outage", violation.reason, label)
        yield Lane(group=Group.EVIDENCE, name="outage", spans=(bar,))


def _since(lane: Lane, from_s: float) -> Lane:
    if not from_s:
        return lane
    return msgspec.structs.replace(
        lane,
        spans=tuple(span for span in lane.spans if span.to_s > from_s),
        marks=tuple(mark for mark in lane.marks if mark.at_s > from_s),
        steps=tuple(step for step in lane.steps if step.at_s >= from_s),
    )
