"""The other events around a finding. They become its notes, and the entries of `expected` refer to them."""

import math
import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from bench.checkers.fault_coverage import bypass_reason
from bench.core.evidence import Evidence
from bench.core.expected import Expected
from bench.core.periods import Period, active_faults, fault_periods, last_right_s, likely_round, with_lasting_strands
from bench.core.timeline import (
    BenchFailed,
    Evicted,
    Exited,
    Logged,
    NoPacketDrops,
    Overloaded,
    PortTaken,
    RecoveryEnded,
    RoundEnded,
    Started,
    Triggered,
    UnsyncedDataLost,
)
from bench.core.verdict import Finding, Verdict, distinct_violations
from faults.kinds import Cut, DamagedFile, DiskLoss, Fault, PowerLoss, Stop
from faults.links import Link, Mode
from faults.phrases import describe_links, listed

AFTERMATH_S = 5.0
"""The time, times the patience, for which a fault or a log line counts as recent."""
HUNG_MARGIN_S = 2.0
"""A client is hung if it waits this much longer than its timeout."""
MAX_NOTES_OF_A_KIND, MAX_FAULT_NOTES = 3, 5
TOGETHER_S = 0.2
"""Equal faults that end within this time share a note."""
HOLD_NOTE = "this arose under a hold, which is a stalled proxy and not a partition: it accepts connections and bytes"
INTERRUPTED = re.compile(r"\bEINTR\b|[Ii]nterrupted system call")


def aftermath_s(evidence: Evidence) -> float:
    return AFTERMATH_S * evidence.settings.patience


def recent_faults(
    evidence: Evidence, nodes: Collection[str], since_s: float, until_s: float
) -> list[tuple[Fault, Period]]:
    """Return the faults of these nodes, or of all, that were active in the interval or just before. Latest first."""
    since_s -= aftermath_s(evidence) + evidence.restart_s
    effective = with_lasting_strands(fault_periods(evidence.timeline))
    periods = (period for period in effective if period.since_s <= until_s and since_s <= period.until_s)
    own = [(it.fault, it) for it in periods if it.fault and (not nodes or {*nodes} & {*it.nodes})]
    return sorted(own, key=lambda pair: (-min(pair[1].until_s, until_s), -pair[1].since_s))


def is_announced(entry: Expected, evidence: Evidence, nodes: Collection[str], since_s: float, until_s: float) -> bool:
    """Return whether one of these nodes, or any, had logged the entry's line for an event in this interval.

    A line no longer counts once its node has served a client well after it, or has restarted: see `Expected.until`.
    """
    lines = [it for it in evidence.records(Logged) if entry.log in it.matches and it.node in (nodes or [it.node])]
    if entry.until == "restart" or entry.exit is not None:
        started_s = {it.node: it.at_s for it in evidence.records(Started) if it.at_s < since_s}
        lines = [it for it in lines if started_s.get(it.node, 0.0) <= it.at_s]
    history = evidence.history if lines and entry.until == "service" else ()
    served_s = {op.node: op.invoked_s for op in history if op.ok and op.invoked_s < since_s}
    return not entry.log or any(served_s.get(it.node, 0) - aftermath_s(evidence) <= it.at_s <= until_s for it in lines)


def with_suggestion(finding: Finding, evidence: Evidence, *entries: Expected) -> Finding:
    """Add the line of a description that would declare a crash or an outage expected."""
    line = f"if this is by design, add to the description: expected = [{', '.join(map(str, entries))}]"
    return finding if evidence.expected is None else replace(finding, advice=(*finding.advice, line))


def with_consequences(findings: Sequence[Finding], evidence: Evidence) -> list[Finding]:
    """Make an outage of the ending a note on the violation that has led to it. One event gives one finding."""
    endings_s = {it.since_s for it in evidence.records(RecoveryEnded)}
    stall = next((it for it in findings if it.verdict is Verdict.OUTAGE and it.since_s in endings_s), None)
    if stall is None or stall.since_s is None:
        return list(findings)
    last_round_s = max((it.since_s for it in evidence.records(RoundEnded)), default=0.0)
    still_exiting = {it.node for it in evidence.records(Exited) if it.at_s >= stall.since_s}

    def has_caused_it(it: Finding) -> bool:
        if it.verdict is Verdict.CRASH:
            return bool(still_exiting & {*it.nodes})
        return it.verdict is Verdict.INVALID or (it is not stall and (it.at_s or 0) >= last_round_s)

    if (cause := next(filter(has_caused_it, distinct_violations(findings)), None)) is None:
        return list(findings)
    noted = replace(cause, notes=(f"with all faults healed, {stall.reason}", *cause.notes))
    return [noted if it is cause else replace(it, is_secondary=True) if it is stall else it for it in findings]


def with_notes(finding: Finding, evidence: Evidence) -> Finding:
    """Add to a violation what else had happened to its nodes, and to the bench."""
    if not finding.verdict.is_violation:
        return finding
    at_s = evidence.end_s if finding.at_s is None else finding.at_s
    interval = causes_since_s(finding, evidence), at_s
    notes = *_faults(finding, evidence, *interval), *_events(finding, evidence, *interval)
    return replace(finding, notes=tuple(dict.fromkeys((*notes, *_bench(finding, evidence, at_s), *finding.notes))))


def causes_since_s(finding: Finding, evidence: Evidence) -> float:
    """Return the time from which faults may have led to the violation: a round's start, if the run has rounds."""
    shown_s, recent_s = finding.since_s or finding.at_s or evidence.end_s, aftermath_s(evidence) + evidence.restart_s
    if finding.verdict is Verdict.INVALID:
        shown_s = last_right_s(finding, shown_s)
    if (failed := likely_round(finding, evidence.records(RoundEnded))) is None:
        return shown_s - recent_s
    # A node may fail on its damaged files only once the next round has begun.
    own = (it for it in fault_periods(evidence.timeline) if it.target in finding.nodes and isinstance(it.fault, Stop))
    stops_s = [it.since_s for it in own if shown_s - recent_s <= it.until_s <= shown_s and not finding.operations]
    return min(failed.since_s, shown_s, *stops_s[-1:])


def _faults(finding: Finding, evidence: Evidence, since_s: float, at_s: float) -> Iterator[str]:
    """Yield the active faults, the latest of each kind, each node's latest stop, and every loss of synced data."""
    nodes = finding.nodes if finding.verdict is Verdict.CRASH else ()  # Any node can cause the other results.
    began_s, notes = at_s if finding.since_s is None else finding.since_s, dict[str, str]()
    recent = [pair for pair in recent_faults(evidence, nodes, since_s, at_s) if pair[1].until_s >= since_s]
    stopped: list[object] = []
    for fault, period in recent:
        until_s = min(period.until_s, at_s) - TOGETHER_S
        alike = (it for _, it in recent if it.state == fault.state and it.since_s <= period.until_s)
        targets = [*dict.fromkeys(it.target for it in alike if it.until_s >= until_s)]
        links = sorted(it for it in targets if isinstance(it, Link))
        subject = describe_links(links) or listed(sorted(map(str, targets)))
        state, gap_s = f"{subject} {'were' if targets[1:] else 'was'} {fault.state}", began_s - period.until_s
        if fault.IS_INSTANT:
            notes.setdefault(fault.kind, f"at {period.since_s:.4f} {state}")
        elif gap_s < 0:
            if notes.setdefault(fault.kind, note := f"while {state}") != note and period.until_s >= at_s:
                notes[note] = note
        elif not isinstance(fault, Stop):
            late = ", so a call or message may still have been waiting" * (gap_s < fault.delay_s)
            notes.setdefault(fault.kind, f"{state} until {gap_s:.1f} s before{late}")
        elif period.target not in stopped:
            what = f"the power loss of {subject}" if isinstance(fault, PowerLoss) else state
            notes[state] = f"{gap_s:.1f} s after {what}"
            stopped += targets
    yield from list(notes.values())[:MAX_FAULT_NOTES]
    if finding.verdict is Verdict.INVALID and (sent_s := last_right_s(finding, at_s)) < at_s - AFTERMATH_S:
        then = active_faults(evidence, sent_s)[:MAX_NOTES_OF_A_KIND]
        yield from (f"at the request of {sent_s:.4f}: {line}" for line in then)
    for it in fault_periods(evidence.timeline):
        if isinstance(it.fault, DiskLoss | DamagedFile) and it.since_s <= at_s:
            yield f"at {it.since_s:.4f} {it.target} was {it.state}; Raft assumes that synced data survives"


def _events(finding: Finding, evidence: Evidence, since_s: float, at_s: float) -> Iterator[str]:
    """Yield the last record of each kind that may be a cause, preferring those of the finding's nodes."""
    losses = [it for it in evidence.records(UnsyncedDataLost) if it.loss.lost_bytes or it.loss.undone]
    lines = [it for it in evidence.records(Logged) if not it.panic]
    for records, template in (
        (list(evidence.records(Triggered)), "a fault began at {:.4f}, when {} {}"),
        (losses, "in the power loss at {:.4f} {} {}"),
        (lines, "at {:.4f} {} {}"),
        (list(evidence.records(Evicted)), "at {:.4f} {} {}"),
        (list(evidence.records(PortTaken)), "at {:.4f} {} {}"),
    ):
        earlier = [it for it in records if since_s <= it.at_s <= at_s]
        own = [it for it in earlier if it.node in finding.nodes]
        for last in (own if own or finding.verdict is Verdict.CRASH else earlier)[-1:]:
            yield template.format(last.at_s, last.node, last.phrase)


def _arose_under_hold(finding: Finding, evidence: Evidence, at_s: float) -> bool:
    since_s = causes_since_s(finding, evidence)
    faults = [period.fault for period in fault_periods(evidence.timeline) if period.overlaps(since_s, at_s)]
    return any(isinstance(fault, Cut) and fault.mode is Mode.HOLD for fault in faults)


def _bench(finding: Finding, evidence: Evidence, at_s: float) -> Iterator[str]:
    # The bench notices its own failure only afterwards.
    failures = [it for it in evidence.records(BenchFailed) if it.at_s <= at_s + AFTERMATH_S]
    yield from (f"at {it.at_s:.4f} {it.detail}" for it in failures[-MAX_NOTES_OF_A_KIND:])
    loads = [it for it in evidence.records(Overloaded) if (finding.since_s or at_s) - AFTERMATH_S <= it.at_s <= at_s]
    if loads and finding.verdict is Verdict.OUTAGE:
        yield f"the machine had a load average of {loads[-1].load_per_core:.0f} per core; replay when it is idle"
    if bypass := bypass_reason(evidence):
        yield bypass
    yield from (record.effect for record in evidence.records(NoPacketDrops))
    if _arose_under_hold(finding, evidence, at_s):
        yield HOLD_NOTE
    if INTERRUPTED.search(" ".join((finding.reason, *finding.details))):
        yield "the bench's interception may have caused that EINTR; install signal handlers with SA_RESTART"
    timeout_s = evidence.settings.client_timeout_s
    pending = (op for op in evidence.history if math.isinf(op.completed_s))
    for op in [op for op in pending if op.invoked_s + timeout_s + HUNG_MARGIN_S < at_s][:1]:
        yield f"client {op.client} waited for {op.node} past its timeout of {timeout_s:g} s; set it on the connection"
