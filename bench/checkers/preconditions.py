"""The `Precondition` of a violation (the faults and requests that reproduce it), and whether another run has met it.

A precondition concerns only what the bench did and what a correct system does too, so a fixed system can meet it.
"""

import bisect
import itertools
import math
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from bench.checkers.fault_coverage import faults_that_hit
from bench.checkers.majorities import majorities, unreachable_peers
from bench.checkers.suspects import OLD_READS, cited_operations
from bench.core.analysis.periods import awake_between, cluster_fault_periods, disturbances
from bench.core.case import Case
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation
from bench.core.steps import Heal, Inject, Restart
from bench.core.timeline import RecoveryBegan, ShardsFound, Started
from bench.core.verdict import CheckResult, Verdict, signature
from bench.core.violation import Precondition, Requests, StoredViolation
from faults.kinds import Stop

LOADS: dict[str, Requests] = {
    "no writes": "write load",
    "no leader": "write load",
    "no linearizable reads": "read load",
}
"""The requests that detect each kind of outage. The recovery phase detects the other kinds."""
READS = (Access.LINEARIZABLE_READ, Access.STALE_READ)


class _Interval(NamedTuple):
    since_s: float
    until_s: float

    def contains(self, at_s: float) -> bool:
        return self.since_s <= at_s <= self.until_s


def precondition_of(result: CheckResult, evidence: Evidence, since_s: float, at_s: float) -> Precondition:
    """Return the faults and requests that a run needs to reproduce a violation caused between these times."""
    found = signature(result)
    periods = [period for period in cluster_fault_periods(evidence) if period.overlaps(since_s, at_s)]
    suspects = found.faults or [period.kind for period in reversed(periods)]
    hit = faults_that_hit(evidence)
    faults = tuple(kind for kind in dict.fromkeys(suspects) if kind in hit)

    def active_at(moment_s: float) -> tuple[str, ...]:
        active = {period.kind for period in periods if period.overlaps(moment_s, moment_s)}
        return tuple(kind for kind in faults if kind in active)

    if result.verdict is Verdict.OUTAGE:
        load = LOADS.get(found.symptom, "") if evidence.history else ""
        during = active_at(at_s) if load else ()
        return Precondition(faults=faults, requests=load, during=during, deadline_s=evidence.settings.deadline_s)
    cited = cited_operations(result, evidence)
    if cited and result.anomaly is None and active_at(cited[-1].completed_s):
        cited = cited[-1:]  # Only an anomaly says that the first operation matters more than the wrong response.
    during = active_at(cited[0].completed_s) if cited else ()
    plain = Precondition(faults=faults)
    candidates = (replace(plain, requests=kind, during=during) for kind in _candidate_requests(result, cited, evidence))
    return next((candidate for candidate in candidates if _has_requests(candidate, evidence)), plain)


def _candidate_requests(result: CheckResult, cited: Sequence[Operation], evidence: Evidence) -> Iterator[Requests]:
    if cited and result.anomaly in OLD_READS:
        if _is_isolated(cited[-1].node, cited[-1].invoked_s, evidence):
            yield "isolated read"
        yield "read"
    elif cited and _is_isolated(cited[0].node, cited[0].completed_s, evidence):
        yield "isolated write"
    else:
        yield "write"


def assumed_precondition(case: Case, violation: StoredViolation) -> Precondition:
    """Infer the faults and requests needed to reproduce the violation, for a case without a stored precondition."""
    symptom = violation.signature.symptom
    cause = violation.signature.faults[:1]
    entries = case.body.entries
    injected = [step.fault for step in entries if isinstance(step, Inject)]
    faults = tuple(dict.fromkeys([*cause, *(fault.kind for fault in injected)]))
    if violation.verdict == Verdict.OUTAGE:
        heals = any(isinstance(step, Heal | Restart) for step in entries)
        during = () if heals else tuple(dict.fromkeys(fault.kind for fault in injected if not fault.IS_INSTANT))
        load = LOADS.get(symptom, "")
        return Precondition(faults=faults, requests=load, during=during, deadline_s=case.settings.deadline_s)
    if violation.verdict == Verdict.INVALID:
        return Precondition(faults=faults, requests="read" if symptom in OLD_READS else "write")
    return Precondition(faults=faults)


def why_unmet(precondition: Precondition, evidence: Evidence) -> str | None:
    """Return which fault or request needed to reproduce a violation was missing from the run, or None if none was."""
    hit = faults_that_hit(evidence)
    for kind in precondition.faults:
        if kind not in hit:
            return f"no {kind} fault took effect"
    if 0 < precondition.deadline_s < evidence.settings.deadline_s and _may_hide_outage(precondition, evidence):
        return f"a deadline above {precondition.deadline_s:g} s may have hidden the outage; lower the timeout scale"
    if not _has_requests(precondition, evidence):
        return f"it missed the precondition that {precondition}"
    return None


def _may_hide_outage(precondition: Precondition, evidence: Evidence) -> bool:
    """Return whether this run may have missed an outage, because the original run had a shorter deadline.

    Always True if the outage may concern a single node or shard, which gaps in the cluster's service do not show.
    """
    if not precondition.requests or any(evidence.records(ShardsFound)):
        return True
    gaps = _service_gaps(_requests_of_load(precondition, evidence), evidence)
    return any(awake_between(evidence.timeline, *gap) >= precondition.deadline_s for gap in gaps)


def _has_requests(precondition: Precondition, evidence: Evidence) -> bool:
    windows = _fault_windows(precondition, evidence)
    writes = [op for op in evidence.history if op.request.access is Access.WRITE]
    acknowledged = (op for op in writes if op.ok and any(window.contains(op.completed_s) for window in windows))
    match precondition.requests:
        case "":
            return True
        case "write load" | "read load":
            return _has_served_load(precondition, windows, evidence)
        case "write":
            at_risk_until_s = _last_risk_s(precondition, evidence)
            return any(write.completed_s <= at_risk_until_s for write in acknowledged)
        case "isolated write":
            moments = ((op.node, at_s) for op in writes for at_s in (op.invoked_s, op.completed_s))
            within = ((node, at_s) for node, at_s in moments if any(window.contains(at_s) for window in windows))
            return any(_is_isolated(node, at_s, evidence) for node, at_s in within)
        case "read":
            timeout_s = evidence.settings.client_timeout_s
            return any(read.completed_s - read.invoked_s < timeout_s for _, read in _reads_after(windows, evidence))
        case "isolated read":
            return any(
                _is_isolated(read.node, written_s, evidence) and _is_isolated(read.node, read.invoked_s, evidence)
                for written_s, read in _reads_after(windows, evidence)
            )


def _fault_windows(precondition: Precondition, evidence: Evidence) -> set[_Interval]:
    """Return the intervals in which all the faults that must overlap to reproduce a violation were active."""
    periods = cluster_fault_periods(evidence)
    windows = {_Interval(0.0, evidence.end_s)}
    for kind in precondition.during:
        windows = {
            _Interval(max(window.since_s, period.since_s), min(window.until_s, period.until_s))
            for window, period in itertools.product(windows, periods)
            if period.kind == kind and period.overlaps(*window)
        }
    return windows


def _last_risk_s(precondition: Precondition, evidence: Evidence) -> float:
    """Return the last time at which the fault blamed for a data loss could destroy a write in this run, or infinity."""
    cause = precondition.faults[:1]
    periods = (period for period in cluster_fault_periods(evidence) if period.kind in cause)
    times_s = (period.since_s if isinstance(period.fault, Stop) else period.until_s for period in periods)
    return max(times_s, default=math.inf)


def _reads_after(windows: set[_Interval], evidence: Evidence) -> Iterator[tuple[float, Operation]]:
    """Yield (write's time, read) for each read before recovery whose key was last written within the `windows`."""
    recovery_s = next((began.at_s for began in evidence.records(RecoveryBegan)), math.inf)
    written_s: dict[str, float] = {}
    for op in sorted(evidence.history, key=lambda op: op.invoked_s):
        for name in op.request.objects:
            if op.request.access is Access.WRITE:
                written_s[name] = op.completed_s if op.ok else math.inf
            is_later_read = op.request.access in READS and written_s.get(name, math.inf) <= op.invoked_s < recovery_s
            if is_later_read and any(window.contains(written_s[name]) for window in windows):
                yield written_s[name], op


def _is_isolated(node: str, at_s: float, evidence: Evidence) -> bool:
    """Return whether the node was up, but free to refuse requests: paused, on a failing disk, or without a majority."""
    active = [period for period in evidence.derive(disturbances) if period.overlaps(at_s, at_s)]
    if any(period.target == node and period.fault is None for period in active):
        return False
    halted = {period.target for period in active if period.fault is None or period.facts.halts}
    unreachable = unreachable_peers(node, active, evidence.settings)
    members = {start.node for start in evidence.records(Started)}.difference(evidence.spares)
    return node in halted or 2 * len(members - halted - unreachable) <= len(members)


# Outages


def _has_served_load(precondition: Precondition, windows: set[_Interval], evidence: Evidence) -> bool:
    """Return whether the cluster served during the fault `windows`, and no heal cut a possible outage short."""
    requests = _requests_of_load(precondition, evidence)
    for gap, window in itertools.product(_service_gaps(requests, evidence), windows):
        is_cut_short = gap.contains(window.until_s)
        if is_cut_short and window.until_s - max(gap.since_s, window.since_s) > precondition.deadline_s / 2:
            return False
    served = (op for op in requests if op.is_final)
    return any(window.contains(op.invoked_s) and window.contains(op.completed_s) for op in served for window in windows)


def _requests_of_load(precondition: Precondition, evidence: Evidence) -> list[Operation]:
    access = Access.LINEARIZABLE_READ if precondition.requests == "read load" else Access.WRITE
    return sorted((op for op in evidence.history if op.request.access is access), key=lambda op: op.invoked_s)


def _service_gaps(requests: Sequence[Operation], evidence: Evidence) -> Iterator[_Interval]:
    """Yield the gaps in service. Each starts when a healthy majority gets a request, and ends when any is served."""
    served_s = [*sorted(op.completed_s for op in requests if op.is_final), math.inf]
    for majority in majorities(evidence):
        until_s = majority.since_s
        for op in requests:
            if op.node in majority.nodes and until_s <= op.invoked_s < majority.until_s:
                until_s = min(served_s[bisect.bisect(served_s, op.invoked_s)], majority.until_s)
                yield _Interval(op.invoked_s, until_s)
