"""Notes that qualify a violation, and the period in which its causes lie. The explanation lists the faults."""

import math
import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from msgspec import structs

from bench.checkers.fault_coverage import bypass_reason
from bench.checkers.preconditions import precondition_of
from bench.checkers.suspects import LOSSES, OLD_READS, cause_hash_of, serving_node_notes, signature_of
from bench.core.analysis.errors import prompt_error
from bench.core.analysis.periods import (
    STATUS_LAG_S,
    Period,
    cluster_fault_periods,
    last_correct_s,
    with_permanent_strands,
)
from bench.core.evidence import Evidence
from bench.core.expected import Expected
from bench.core.timeline import (
    BenchFailed,
    BenchFroze,
    Evicted,
    Exited,
    FaultBegan,
    HalfClosed,
    Logged,
    NoPacketDrops,
    Overloaded,
    PortTaken,
    Probed,
    RecoveryBegan,
    RecoveryFinished,
    RecoveryOutcome,
    RoundEnded,
    RoundsPlanned,
    Started,
    Status,
)
from bench.core.verdict import (
    Anomaly,
    CheckResult,
    Remedy,
    Verdict,
    by_precedence,
    distinct_violations,
    first_violation,
)
from faults.kinds import Cut, Stop
from faults.links import Mode
from faults.phrases import listed

RECENT_WINDOW_S = 5.0
"""How long a fault or a log line counts as recent. Multiplied by the timeout scale."""
HUNG_MARGIN_S = 2.0
"""A client is hung if it waits this much longer than its timeout."""
SAME_OUTPUT_S = 0.1
"""The time within which the bench records a line, and the exception that it completes."""
MAX_NOTES_OF_A_KIND = 3
MAX_OTHER_ANOMALIES = 2
HOLD_NOTE = "a cut in the mode `hold` is not a partition: the stalled proxy still accepts connections and data"
PROTOCOL_ANOMALIES = (
    Anomaly.TWO_LEADERS,
    Anomaly.DECREASING_TERM,
    Anomaly.CHANGED_INDEX,
    Anomaly.REORDERED_WRITES,
    Anomaly.DUPLICATE_WRITE,
    Anomaly.DIVERGED_REPLICAS,
)
"""The anomalies that reveal a protocol error, such as two leaders. The others show only the effect on clients."""
EARLY_OUTCOMES = (RecoveryOutcome.CUT_SHORT, RecoveryOutcome.GAVE_UP_WITHOUT_RESTART)
INTERRUPTED = re.compile(r"\bEINTR\b|[Ii]nterrupted system call")


def recent_window_s(evidence: Evidence) -> float:
    return RECENT_WINDOW_S * evidence.settings.wait_factor


def recent_faults(evidence: Evidence, nodes: Collection[str], since_s: float, until_s: float) -> list[Period]:
    """Return the faults of `nodes` (all, if empty) that were active in the interval or just before, latest first."""
    periods = cluster_fault_periods(evidence)
    since_s -= recent_window_s(evidence) + evidence.restart_s
    faults = []
    for period in with_permanent_strands(periods):
        is_recent = period.since_s <= until_s and since_s <= period.until_s
        concerns_nodes = not nodes or any(node in nodes for node in period.nodes)
        if is_recent and concerns_nodes:
            faults.append(period)
    return sorted(faults, key=lambda period: (-min(period.until_s, until_s), -period.since_s))


def has_expected_log_line(
    entry: Expected, evidence: Evidence, nodes: Collection[str], since_s: float, until_s: float
) -> bool:
    """Return whether one of `nodes` (any, if empty) logged the line that `entry` requires to excuse a failure.

    A line no longer counts once its node has served a client well after it, or has restarted: see `Expected.until`.
    Return True if the entry has no `log` pattern.
    """
    if not entry.log:
        return True
    lines = [line for line in evidence.records(Logged) if entry.log in line.matches and line.at_s <= until_s]
    if nodes:
        lines = [line for line in lines if line.node in nodes]
    if entry.until == "restart" or entry.exit is not None:
        started_s = {start.node: start.at_s for start in evidence.records(Started) if start.at_s < since_s}
        lines = [line for line in lines if started_s.get(line.node, 0.0) <= line.at_s]
    served_s: dict[str, float] = {}
    if lines and entry.until == "service":
        served_s = {op.node: op.invoked_s for op in evidence.history if op.ok and op.invoked_s < since_s}
    return any(served_s.get(line.node, 0) - recent_window_s(evidence) <= line.at_s for line in lines)


def with_expected_advice(result: CheckResult, evidence: Evidence, *entries: Expected) -> CheckResult:
    """Return the result with advice to add `entries` to the system config's `expected` if the failure is by design."""
    if evidence.guarantees.get("by_design") == "nothing-else":
        return result
    line = f"if this is by design, add to the system config: expected = [{', '.join(map(str, entries))}]"
    return replace(result, advice=(*result.advice, line))


def with_advice_on_copy(result: CheckResult, node: str, evidence: Evidence) -> CheckResult:
    """Return a failure of the node's own copy with the declaration for a copy that may differ by design.

    If the system config is complete, only a test can have changed the node. A search cannot, and neither can any test
    change the copy of a node that writes traces.
    """
    is_complete = evidence.guarantees.get("by_design") == "nothing-else"
    if is_complete and (any(evidence.traces.values()) or any(evidence.records(RoundsPlanned))):
        return result
    advice = f"{how_to_exclude_replica(node)}; if it is only slow, raise timeout_scale there"
    return replace(result, advice=(*result.advice, advice))


def how_to_exclude_replica(node: str) -> str:
    return (
        f'if the copy of {node} is delayed, filtered or unreadable on purpose, call cluster.exclude_replicas("{node}") '
        f'in the test, or add unsupported = ["local_reads:{node}"] to the system config'
    )


def with_secondary_outage(results: Sequence[CheckResult], evidence: Evidence) -> list[CheckResult]:
    """Return the results, marking a failure to recover as secondary in reports if another violation explains it."""
    recoveries_s = {ended.since_s for ended in evidence.records(RecoveryFinished)}
    outages = (result for result in results if result.verdict is Verdict.OUTAGE)
    unrecovered = next((outage for outage in outages if outage.since_s in recoveries_s), None)
    cause = None if unrecovered is None else _cause_of_failed_recovery(unrecovered, results, evidence)
    if unrecovered is None or cause is None:
        return list(results)
    noted = replace(cause, notes=(*cause.notes, f"with all faults healed, {unrecovered.reason}"))
    results = _replacing(results, cause, noted)
    return _replacing(results, unrecovered, replace(unrecovered, is_secondary=True))


def _replacing(results: Sequence[CheckResult], old: CheckResult, new: CheckResult) -> list[CheckResult]:
    return [new if result is old else result for result in results]


def _cause_of_failed_recovery(
    unrecovered: CheckResult, results: Sequence[CheckResult], evidence: Evidence
) -> CheckResult | None:
    """Return the violation among `results` that explains `unrecovered`, an outage in the recovery phase, or None.

    That is an INVALID result, a crash that recurs during recovery, or another violation in the last round.
    """
    assert unrecovered.since_s is not None
    last_round_s = max((ended.since_s for ended in evidence.records(RoundEnded)), default=0.0)
    still_exiting = {exited.node for exited in evidence.records(Exited) if exited.at_s >= unrecovered.since_s}
    for violation in distinct_violations(results):
        if violation.verdict is Verdict.INVALID:
            return violation
        if violation.verdict is Verdict.CRASH:
            if still_exiting.intersection(violation.nodes):
                return violation
        elif violation is not unrecovered and (violation.at_s or 0) >= last_round_s:
            return violation
    return None


def with_unread_data(results: Sequence[CheckResult], evidence: Evidence) -> list[CheckResult]:
    """Return the results, with a warning on the worst violation if recovery gave up before its final reads."""
    ended = max(evidence.records(RecoveryFinished), key=lambda ended: ended.at_s, default=None)
    worst = first_violation(results)
    if worst is None or ended is None or ended.failure is None or ended.outcome not in EARLY_OUTCOMES:
        return list(results)
    note = (
        f"the recovery phase gave up {ended.at_s - ended.since_s:.0f} s after the heal, and may have missed lost data"
    )
    if ended.outcome is RecoveryOutcome.CUT_SHORT:
        note += f": {ended.failure.reason}"
    noted = replace(worst, notes=(*worst.notes, note), remedies=(*worst.remedies, Remedy.DIAGNOSE))
    return _replacing(results, worst, noted)


def with_other_anomalies(results: Sequence[CheckResult]) -> list[CheckResult]:
    """Return the results, with further anomalies, such as two leaders, noted on the INVALID one that reports show."""
    invalid = [result for result in by_precedence(results) if result.verdict is Verdict.INVALID]
    if not invalid:
        return list(results)
    first, *others = invalid
    noteworthy = set(PROTOCOL_ANOMALIES) - {first.anomaly}
    by_anomaly = {other.anomaly: other for other in reversed(others) if other.anomaly in noteworthy}
    notes = [f"a second finding: {other.reason}" for other in by_precedence(by_anomaly.values())[:MAX_OTHER_ANOMALIES]]
    return _replacing(results, first, replace(first, notes=(*notes, *first.notes)))


def with_notes(result: CheckResult, evidence: Evidence) -> CheckResult:
    """Add a diagnosis to a violation: related events, a failure signature, and the conditions to reproduce it."""
    if not result.verdict.is_violation:
        return result
    since_s = causes_since_s(result, evidence)
    at_s = evidence.end_s if result.at_s is None else result.at_s
    notes = (
        *_known_behaviour_notes(result, evidence),
        *serving_node_notes(result, evidence),
        *_node_notes(result, evidence, since_s, at_s),
        *_bench_notes(result, evidence, since_s, at_s),
        *result.notes,
    )
    signature = signature_of(result, evidence, since_s, at_s)
    result = replace(result, notes=tuple(dict.fromkeys(notes)), signature=signature)
    result = replace(result, cause_hash=cause_hash_of(result, evidence))
    return replace(result, precondition=precondition_of(result, evidence, since_s, at_s))


def causes_since_s(result: CheckResult, evidence: Evidence) -> float:
    """Return when the cluster last passed its checks before a violation, or 0. Any later fault may be its cause.

    A lost write can stay unread for long, so the checks count only if they came before its value was last seen.
    """
    shown_s = result.since_s or result.at_s or evidence.end_s
    if result.verdict is Verdict.INVALID:
        shown_s = last_correct_s(result, shown_s)
    if (result.indexes or result.terms) and not result.operations:
        shown_s -= STATUS_LAG_S
    if result.verdict is Verdict.CRASH:  # A node may fail on its damaged files only once the next round has begun.
        recent = recent_faults(evidence, result.nodes, shown_s, shown_s)
        shown_s = next((period.since_s for period in recent if isinstance(period.fault, Stop)), shown_s)
    return max((at_s for at_s in _checks_passed_s(result, evidence) if at_s <= shown_s), default=0.0)


def _checks_passed_s(result: CheckResult, evidence: Evidence) -> list[float]:
    """Return the times at which a run went on to its next round or test, which it does only with a healthy cluster."""
    rounds = list(evidence.records(RoundEnded))
    starts_s = [ended.since_s for ended in rounds]
    if rounds and any(evidence.records(RecoveryBegan)):
        return starts_s
    # A test or an unfinished round has no record of its start, so the end of the previous one stands for it.
    ends_s = [ended.at_s for ended in rounds[-1:]]
    ends_s += [ended.at_s for ended in evidence.records(RecoveryFinished) if ended.failure is None]
    activity_s = [record.at_s for record in evidence.timeline if isinstance(record, FaultBegan | RecoveryBegan)]
    if result.verdict is Verdict.FAILED and result.at_s is not None and not rounds:
        activity_s.append(result.at_s)
    latest_s = max(activity_s, default=0.0)
    return starts_s + [at_s for at_s in ends_s if at_s <= latest_s]


def _known_behaviour_notes(result: CheckResult, evidence: Evidence) -> Iterator[str]:
    """Yield a note if declared asynchronous replication can explain the violation, unless one node led until then."""
    if evidence.guarantees.get("synchronous_replication") != "false":
        return
    at_s = evidence.end_s if result.at_s is None else result.at_s
    until_s = at_s + recent_window_s(evidence)  # A client can reach a new leader before a status query does.
    leaders = {status.node for status in evidence.records(Status) if status.role == "Leader" and status.at_s <= until_s}
    if len(leaders) != 1 and result.anomaly in (*LOSSES, *OLD_READS):
        effect = "lose acknowledged writes" if result.anomaly in LOSSES else "cause stale reads"
        yield f"known behaviour: this system's replication is asynchronous, so a failover can {effect}"


def _node_notes(result: CheckResult, evidence: Evidence, since_s: float, at_s: float) -> Iterator[str]:
    """Yield notes on what the system may not have to tolerate: lost or corrupt files, an eviction, a port conflict."""
    begun = (period for period in cluster_fault_periods(evidence) if period.since_s <= at_s)
    damaged = {str(period.target) for period in begun if period.facts.damages_files}
    if damaged:
        yield f"the bench had damaged the files of {listed(sorted(damaged))}; Raft assumes that synced data survives"
    lines = _noteworthy_lines(evidence)
    for records in (lines, list(evidence.records(Evicted)), list(evidence.records(PortTaken))):
        earlier = [record for record in records if since_s <= record.at_s <= at_s]
        own = [record for record in earlier if record.node in result.nodes]
        relevant = own if own or result.verdict is Verdict.CRASH else earlier
        if relevant:
            last = relevant[-1]
            yield f"at {last.at_s:.4f} {last.node} {last.phrase}"


def _noteworthy_lines(evidence: Evidence) -> list[Logged]:
    """Return the suspicious and the expected log lines. One that ends a traceback gets the place of its exception."""
    lines: list[Logged] = []
    for logged in evidence.records(Logged):
        if not (logged.panic or logged.is_survived_exception):
            lines.append(logged)
        elif logged.place and lines:
            last = lines[-1]
            if last.node == logged.node and logged.line.endswith(last.line) and logged.at_s < last.at_s + SAME_OUTPUT_S:
                lines[-1] = structs.replace(last, place=logged.place)
    return lines


def _bench_notes(result: CheckResult, evidence: Evidence, since_s: float, at_s: float) -> Iterator[str]:
    """Yield notes on how the bench, an overloaded machine or a hung client may have caused the violation."""
    yield from _machine_notes(result, evidence, at_s)
    yield from _proxy_notes(result, evidence, since_s, at_s)
    if INTERRUPTED.search(" ".join((result.reason, *result.details))):
        yield "the bench's interception may have caused that EINTR; install signal handlers with SA_RESTART"
    if note := _hung_client_note(evidence, at_s):
        yield note


def _machine_notes(result: CheckResult, evidence: Evidence, at_s: float) -> Iterator[str]:
    """Yield notes on the bench's own failures, its freezes and an overload."""
    # The bench notices its own failure only afterwards.
    failures = [failure for failure in evidence.records(BenchFailed) if failure.at_s <= at_s + RECENT_WINDOW_S]
    for failure in failures[-MAX_NOTES_OF_A_KIND:]:
        yield f"at {failure.at_s:.4f} {failure.detail}"

    # A freeze just before an outage can have started its election.
    recent_s = (result.since_s or at_s) - RECENT_WINDOW_S
    freezes = [freeze for freeze in evidence.records(BenchFroze) if recent_s <= freeze.at_s and freeze.since_s <= at_s]
    for freeze in freezes[-MAX_NOTES_OF_A_KIND:]:
        yield f"until {freeze.at_s:.4f} the bench {freeze.phrase}"

    # A lack of CPU can explain a missed deadline, but neither a wrong response nor a prompt error.
    loads = [load for load in evidence.records(Overloaded) if recent_s <= load.at_s <= at_s]
    if loads and result.verdict is Verdict.OUTAGE and not prompt_error(result, evidence):
        yield f"the machine had a load average of {loads[-1].load_per_core:.0f} per core; replay when it is idle"


def _proxy_notes(result: CheckResult, evidence: Evidence, since_s: float, at_s: float) -> Iterator[str]:
    """Yield notes on the ways in which this run's links differed from a real network."""
    if bypass := bypass_reason(evidence):
        yield bypass
    for record in evidence.records(NoPacketDrops):
        yield record.effect

    # A response that the proxy has dropped can fail a request, but cannot make one wrong.
    half_closes = [record for record in evidence.records(HalfClosed) if record.at_s <= at_s]
    if half_closes and result.verdict in (Verdict.FAILED, Verdict.OUTAGE):
        yield half_closes[-1].effect

    for period in cluster_fault_periods(evidence):
        if isinstance(period.fault, Cut) and period.fault.mode is Mode.HOLD and period.overlaps(since_s, at_s):
            yield HOLD_NOTE
            break


def _hung_client_note(evidence: Evidence, at_s: float) -> str | None:
    """Return a note on the first request that ignored its timeout. Its client then sent nothing more."""
    timeout_s = evidence.settings.client_timeout_s
    probes = {probed.client for probed in evidence.records(Probed)}  # They may wait until the deadline.
    for op in evidence.history:
        if op.client not in probes and math.isinf(op.completed_s) and op.invoked_s + timeout_s + HUNG_MARGIN_S < at_s:
            waited = f"client {op.client} waited for {op.node} past its timeout of {timeout_s:g} s"
            return f"{waited}; if that is your own client in `cluster.record`, set a timeout on its connection"
    return None
