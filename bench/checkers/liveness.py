"""OUTAGE: a healthy majority served nothing for a deadline, or the cluster did not recover from its faults.

Faults can make any single request fail, so progress is due only from a majority that stays healthy past the deadline
(see `majorities`). The history shows an outage if clients kept trying, and tried every node of that majority again
after the deadline. Traces also show one without clients.

A small latency lengthens the deadline. A node whose disk hangs counts as down, so the others must serve.
"""

import bisect
import itertools
import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Literal, NamedTuple

from bench.checkers.availability import MAX_RETRY_DELAY_S, gaps_of
from bench.checkers.circumstances import causes_since_s, is_announced, recent_faults, with_suggestion
from bench.checkers.leaderships import Leadership, leaderships
from bench.checkers.majorities import ROUND_TRIPS, Majority, majorities, small_latencies
from bench.core.backoff import backoff_periods
from bench.core.case import Settings
from bench.core.evidence import Evidence
from bench.core.expected import FAULT_KINDS, Expected
from bench.core.operations import Access, Operation
from bench.core.periods import Period, fault_periods
from bench.core.phrases import counted, in_term
from bench.core.timeline import Escalation, FaultEnded, RecoveryEnded, Started, Status
from bench.core.verdict import Finding, Verdict, cite, passed
from faults.kinds import Bandwidth, ClockDrift, ClockJump, Delay, MessageFaults, PacketLoss, SlowDisk
from faults.links import CLIENT
from faults.phrases import listed

CHECK, RECOVERY = "healthy_majority_is_available", "service_recovers"
DEADLINE_TIMEOUTS = 10
"""The deadline for electing a leader or serving a client, in election timeouts."""
MIN_DEADLINE_S = 5.0
"""A busy machine or a real disk can stall this long, however short the timeouts are."""
MAX_RESPONSES, SECONDS = 4, re.compile(r" after [\d.]+ s")
KINDS = (Access.WRITE, Access.FRESH_READ)
"""The kinds of request that must make progress."""
SLOWING = Delay | Bandwidth | PacketLoss | MessageFaults | SlowDisk | ClockJump | ClockDrift
"""The faults under which a correct leader may stay in office, and yet respond after its clients have given up."""
ESCALATIONS: dict[Escalation | None, tuple[str, str]] = {
    "longer wait": ("late", "served only after {:.0f} s"),
    "restart": ("only after a restart", "served only after a restart of all nodes, {:.0f} s after the faults"),
    "no restart": ("never", "not back in service after {:.0f} s"),
    "no time": ("late", "not back in service in time, and the run was cut short after {:.0f} s"),
    "none": ("never", "not back in service after {:.0f} s and a restart of all nodes"),
}
"""The kind of outage and its phrase, by the step of the recovery that helped."""


class Outage(NamedTuple):
    finding: Finding
    lasted_s: float
    """Infinite if it did not end by itself."""
    given_up_s: float = 0.0
    """The end of the recovery, if the outage outlasted a restart of all nodes."""


def healthy_majority_is_available(evidence: Evidence) -> Finding:
    """Check that a healthy majority has a leader, and serves some writes and fresh reads, within the deadline."""
    return outages_by_kind(evidence)[0]


def outages_by_kind(evidence: Evidence) -> list[Finding]:
    """Return a finding for each kind of outage, or else one that passes. The first has the matches of `expected`."""
    deadline_s = liveness_deadline_s(evidence.settings)
    healthy = [majority for majority in majorities(evidence) if majority.lasted_s > deadline_s]
    is_traced = any(record["event"] == "membership" for trace in evidence.traces.values() for record in trace)
    suspected: list[Outage | None] = []
    examined_s = 0.0
    for majority in healthy:
        loaded = [part for part in _under_load(majority, evidence) if part.lasted_s > deadline_s]
        if is_traced:
            suspected += _find_leaderless(majority, evidence)
        for part, kind in itertools.product(loaded, KINDS):
            suspected += _find_unserved(part, kind, evidence)
        examined_s += majority.lasted_s if is_traced else sum(part.lasted_s for part in loaded)
    outages = [outage for outage in suspected if outage]
    gap = "".join(f"; writes waited up to {gap.lasted_s:.2f} s" for gap in gaps_of(evidence)[:1])
    reason = f"no outage of {deadline_s:g} s in {examined_s:.1f} s with a healthy majority{gap}"
    why_not = f"no majority was healthy{'' if is_traced else ' and under load'} for {deadline_s:g} s"
    if outages:
        why_not = f"each outage is expected, or reported by {RECOVERY}"
    elif suspected:
        why_not = f"requests failed for {deadline_s:g} s, but not every healthy node was tried"
    otherwise = passed(CHECK, examined_s > 0 and not suspected, reason, why_not)
    otherwise = replace(otherwise, details=_unchecked(evidence))
    findings = [first_unexpected(alike, evidence, otherwise) for alike in _grouped(outages, evidence)]
    expected = tuple(entry for finding in findings for entry in finding.expected)
    violations = [replace(finding, expected=()) for finding in findings if finding.verdict.is_violation]
    first, *others = violations or [otherwise]
    return [replace(first, expected=expected), *others]


def _grouped(outages: Sequence[Outage], evidence: Evidence) -> Iterable[list[Outage]]:
    """Group the outages by kind. Those that begin within a deadline, as of writes and of reads, are one event."""
    # One outage gives one finding, and that of a stalled recovery also says what ended it.
    stalled = [it for it in evidence.records(RecoveryEnded) if it.escalation in ESCALATIONS]
    own = [it for it in outages if not any(end.since_s <= (it.finding.at_s or 0) <= end.at_s for end in stalled)]
    deadline_s = liveness_deadline_s(evidence.settings)
    groups: dict[str, list[Outage]] = defaultdict(list)
    for outage in own:
        since_s = outage.finding.since_s or 0
        first = next(other for other in own if abs((other.finding.since_s or 0) - since_s) < deadline_s)
        groups[first.finding.rule].append(outage)
    return groups.values()


def service_recovers(evidence: Evidence) -> Finding:
    """Check that all members converge and serve within the deadline, once the faults are healed."""
    recoveries, outages, expected = list(evidence.records(RecoveryEnded)), [], []
    for ended, stall in ((it, it.stall) for it in recoveries if it.stall):
        if ended.escalation == "without damaged nodes":
            expected.append("a node with a damaged file that does not return to service")
        if ended.escalation not in ESCALATIONS:
            continue
        lasted_s, (kind, result) = ended.at_s - ended.since_s, ESCALATIONS[ended.escalation]
        reason = f"{result.format(lasted_s)}: {stall.reason}"
        finding = Finding(RECOVERY, Verdict.OUTAGE, reason, stall.at_s, stall.details, rule=kind)
        finding = replace(finding, nodes=stall.nodes, since_s=ended.since_s)
        outages.append(
            Outage(finding, lasted_s if kind == "late" else math.inf, ended.at_s * (ended.escalation == "none"))
        )
    in_time = [it.at_s - it.since_s for it in recoveries if it.stall is None]
    reason = f"the healed cluster converged and served within {max(in_time, default=0):.1f} s"
    otherwise = passed(RECOVERY, len(in_time), reason, "no recovery ended with all nodes in time")
    return first_unexpected(outages, evidence, replace(otherwise, expected=tuple(expected)))


def first_unexpected(outages: Iterable[Outage], evidence: Evidence, otherwise: Finding) -> Finding:
    """Return the first outage that the description does not expect, or `otherwise`, with the matches of the others."""
    expected, unexpected = list(otherwise.expected), []
    for finding, lasted_s, given_up_s in outages:
        interval = finding.since_s or 0.0, finding.at_s or 0.0
        recent = [pair for pair in recent_faults(evidence, (), *interval) if pair[0].kind in FAULT_KINDS]
        # Rounds cut off or kill other nodes to test a victim, so a stalled node's own fault says more, even if over.
        own = [it for it in recent_faults(evidence, finding.nodes, *interval) if it[0].kind not in ("cut", "crash")]
        own = [it for it in own if it[1].until_s >= causes_since_s(finding, evidence)]
        recent.sort(key=lambda it: (it not in own, it[1].until_s < interval[1], it[0].kind == "cut"))
        small = small_latencies(evidence)
        recent.sort(key=lambda pair: pair[1] in small or pair[0].IS_INSTANT)
        faults = [fault.kind for fault, _ in recent]
        entries = (it for it in evidence.expected or () if it.outage == "any" or lasted_s <= (it.outage or 0))
        spans = {"service": interval, "restart": (given_up_s, given_up_s) if given_up_s else interval}
        entries = (it for it in entries if is_announced(it, evidence, finding.nodes, *spans[it.until]))
        if entry := next((it for it in entries if it.fault in ("", *faults)), None):
            expected.append(str(entry))
            continue
        limit_s: Literal["any"] | int = "any" if math.isinf(lasted_s) else 10 * math.ceil(1.2 * lasted_s / 10)
        finding = replace(finding, details=(*finding.details, *_responses(evidence, *interval)))
        was_healed = any(interval[1] <= period.until_s <= interval[0] + lasted_s for _, period in recent)
        if math.isfinite(lasted_s):
            notes = ("it ended only after a fault was healed",) if was_healed else ()
            finding = replace(finding, notes=notes, advice=("if the system is only slow, raise --patience",))
        unexpected.append(with_suggestion(finding, evidence, Expected(outage=limit_s, fault=next(iter(faults), ""))))
    first = next(iter(unexpected), otherwise)
    later = sorted({round(it.since_s or 0) for it in unexpected if (it.since_s or 0) > (first.at_s or 0)})
    more = [f"further outages began at {', '.join(map(str, later))} s"] * bool(later)
    return replace(first, notes=(*more, *first.notes), expected=tuple(expected))


def _responses(evidence: Evidence, since_s: float, until_s: float) -> Iterator[str]:
    """Yield each node's last role, and its most common responses to the requests of the interval."""
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    for op in (op for op in evidence.history if since_s <= op.invoked_s <= until_s):
        error = ": ".join(filter(None, (op.reason, op.response.message)))
        counts[op.node][f"{op.request.function}: {'ok' if op.is_final else SECONDS.sub('', error)}"] += 1
    statuses = (it for it in evidence.records(Status) if it.at_s <= until_s)
    roles = {it.node: f" (last seen as {it.role}{in_term(it.term)})" * (it.role != "Unknown") for it in statuses}
    for node in sorted(counts):
        yield f"requests to {node}{roles.get(node, '')} meanwhile"
        yield from (f"{count:7} x {response}" for response, count in counts[node].most_common(MAX_RESPONSES))


def liveness_deadline_s(settings: Settings) -> float:
    return max(DEADLINE_TIMEOUTS * settings.election_timeout_s, MIN_DEADLINE_S) * settings.patience


def settling_s(settings: Settings) -> float:
    """Return the time for which data must stay missing in a healed cluster to count as lost rather than late."""
    return 2 * MIN_DEADLINE_S * settings.patience


def healed_s(evidence: Evidence) -> float:
    """Return the time at which the last fault ended or the last node started."""
    ends_s = (end.at_s for end in evidence.records(FaultEnded) if end.targets)
    return max([0.0, *ends_s, *(start.at_s for start in evidence.records(Started))])


def _leased_intervals(leadership: Leadership, evidence: Evidence) -> Iterator[Leadership]:
    """Split a leadership wherever its lease lapsed. A leader that fails to step down may renew the lease later."""
    leases = [
        record
        for record in evidence.traces[leadership.node]
        if record["event"] == "lease" and record["term"] == leadership.term
    ]
    for earlier, later in itertools.pairwise(leases):
        if (
            earlier["until_s"] is not None
            and leadership.since_s < earlier["until_s"] < later["at_s"] < leadership.until_s
        ):
            yield replace(leadership, until_s=earlier["until_s"])
            leadership = replace(leadership, since_s=later["at_s"])
    if leadership.since_s < leadership.until_s:
        yield leadership


def _find_leaderless(majority: Majority, evidence: Evidence) -> Iterator[Outage]:
    """Find the leaderless intervals longer than the deadline. A leaseholder outside the majority counts as a leader."""
    leaders = sorted(part for leadership in leaderships(evidence) for part in _leased_intervals(leadership, evidence))
    since_s = majority.since_s
    for leadership in (*leaders, None):
        until_s = majority.until_s if leadership is None else min(leadership.since_s, majority.until_s)
        if since_s < until_s and _due_s(since_s, evidence) < until_s:
            interval = majority._replace(since_s=since_s, until_s=until_s)
            yield _outage(interval, "no leader", "had no leader", evidence, has_ended=leadership is not None)
        since_s = since_s if leadership is None else max(since_s, leadership.until_s)


def _due_s(since_s: float, evidence: Evidence) -> float:
    """Return the end of the deadline that begins at `since_s`, lengthened by the small latencies within it."""
    due_s = since_s + liveness_deadline_s(evidence.settings)
    small = small_latencies(evidence)
    latency_s = max((small[period] for period in small if period.overlaps(since_s, due_s)), default=0.0)
    return due_s + 2 * ROUND_TRIPS * latency_s


def _is_hung_disk(period: Period, settings: Settings) -> bool:
    return isinstance(period.fault, SlowDisk) and period.delay_s >= liveness_deadline_s(settings) / 2


def _hindrances(evidence: Evidence) -> Iterator[Period]:
    """Yield the periods of the faults under which a correct leader's responses may not reach its clients in time."""
    small = small_latencies(evidence)
    for period in fault_periods(evidence.timeline):
        if period in small or _is_hung_disk(period, evidence.settings):
            continue
        if isinstance(period.fault, SLOWING) or CLIENT in period.nodes:
            yield period
    yield from (period for period in backoff_periods(evidence.timeline) if CLIENT in period.nodes)


def _unchecked(evidence: Evidence) -> tuple[str, ...]:
    """Return a line for each hindrance that lasted long enough to hide a whole outage."""
    lines = []
    for period in _hindrances(evidence):
        lasted_s = min(period.until_s, evidence.end_s) - period.since_s
        if lasted_s > liveness_deadline_s(evidence.settings):
            interval = f"for {lasted_s:.1f} s from {period.since_s:.4f}"
            lines.append(f"no response was due {interval}, while a node or link was {period.state}")
    return tuple(dict.fromkeys(lines))


def _under_load(majority: Majority, evidence: Evidence) -> Iterator[Majority]:
    """Yield the parts of the interval in which clients kept sending, and no fault slowed or cut off a leader."""
    breaks = [(period.since_s, period.until_s + period.delay_s) for period in _hindrances(evidence)]
    busy_until_s = -math.inf
    for invoked_s, completed_s in sorted((op.invoked_s, op.completed_s) for op in evidence.history):
        breaks += [(busy_until_s, invoked_s)] if invoked_s > busy_until_s + MAX_RETRY_DELAY_S else []
        busy_until_s = max(busy_until_s, completed_s)
    since_s = majority.since_s
    for began_s, ended_s in sorted([*breaks, (busy_until_s, math.inf)]):
        if since_s < (until_s := min(began_s, majority.until_s)):
            yield majority._replace(since_s=since_s, until_s=until_s)
        since_s = max(since_s, ended_s)


def _find_unserved(majority: Majority, kind: Access, evidence: Evidence) -> Iterator[Outage | None]:
    """Find the intervals in which no node served a request of this kind. Yield None unless each one was tried."""
    operations = [op for op in evidence.history if op.request.access is kind]
    served_s = [*sorted(op.completed_s for op in operations if op.is_final), math.inf]
    failed = [(at_s, node, op) for op in operations for node, at_s in op.attempts[: -1 if op.is_final else None]]
    failed = sorted((it for it in failed if majority.since_s <= it[0] < majority.until_s), key=lambda it: it[0])
    with_clients = majority.nodes - {start.node for start in evidence.records(Started) if not start.has_clients}
    for position, group in itertools.groupby(failed, key=lambda attempt: bisect.bisect(served_s, attempt[0])):
        streak = [attempt for attempt in group if attempt[1] in with_clients]
        if not streak or streak[-1][0] < streak[0][0] + liveness_deadline_s(evidence.settings):
            continue
        due_s = _due_s(streak[0][0], evidence)
        overdue = {node: op for at_s, node, op in streak if at_s >= due_s}
        if overdue.keys() == with_clients:
            interval = majority._replace(since_s=streak[0][0], until_s=min(served_s[position], majority.until_s))
            problem = f"served none of {counted(len(streak), kind.value)}"
            cited = [overdue[node] for node in sorted(overdue)]
            has_ended = math.isfinite(served_s[position])
            yield _outage(interval, f"no {kind.value}s", problem, evidence, cited, has_ended=has_ended)
        elif overdue:
            yield None


def _outage(
    majority: Majority,
    kind: str,
    problem: str,
    evidence: Evidence,
    failed: Sequence[Operation] = (),
    *,
    has_ended: bool,
) -> Outage:
    """Return the outage of this interval. Its rule is its `kind`, with the faults that lasted through its deadline."""
    nodes = tuple(sorted(majority.nodes))
    since_s = majority.since_s
    due_s = _due_s(since_s, evidence)
    reason = f"{', '.join(nodes)} were up and connected, but {problem} for {majority.lasted_s:.1f} s from {since_s:.4f}"
    small = small_latencies(evidence)
    # The first request that fails may have been sent just before its fault began.
    begun = (period for period in fault_periods(evidence.timeline) if period.since_s <= (since_s + due_s) / 2)
    active = [period for period in begun if due_s <= period.until_s + period.delay_s and period not in small]
    faults = sorted({period.fault.kind for period in active if period.fault})
    rule = f"{kind} during {listed(faults)}" if faults else kind
    for period in active:
        if _is_hung_disk(period, evidence.settings) and period.target == _leader_at(period.since_s, evidence):
            rule = "the leader's disk hung"
            reason += f", while the disk of the leader {period.target} hung"
            break
    notes = () if has_ended else ("it had not ended when the run did",)
    finding = Finding(CHECK, Verdict.OUTAGE, reason, due_s, rule=rule, notes=notes)
    finding = replace(finding, nodes=nodes, since_s=since_s, operations=cite(failed))
    return Outage(finding, majority.lasted_s if has_ended else math.inf)


def _leader_at(at_s: float, evidence: Evidence) -> str | None:
    """Return the node that had last reported itself leader by then, in a trace or a status."""
    reports = [(leadership.since_s, leadership.node) for leadership in leaderships(evidence)]
    reports += [(status.at_s, status.node) for status in evidence.records(Status) if status.role == "Leader"]
    earlier = [node for reported_s, node in sorted(reports) if reported_s <= at_s]
    return earlier[-1] if earlier else None
