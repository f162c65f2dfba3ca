"""The likely causes of a violation: its nodes' recent events, and the faults that may have contributed.

The faults make up its `FailureSignature`, which tells apart two bugs with one symptom. Roles appear only in notes,
because a poll may or may not have seen a change of role in time.
"""

import itertools
from collections.abc import Iterator
from dataclasses import replace

from msgspec import structs

from bench.core.analysis.periods import (
    STATUS_LAG_S,
    Period,
    cluster_fault_periods,
    fault_periods,
    likely_round,
    periods_of,
    with_permanent_strands,
)
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation
from bench.core.timeline import FaultBegan, FaultEnded, Record, RoundEnded, Started, Status, Triggered, UnsyncedDataLost
from bench.core.verdict import Anomaly, CheckResult, Verdict, signature
from bench.core.violation import CONNECTED, ISOLATED, FailureSignature
from faults.kinds import (
    ClockJump,
    Cut,
    DamagedFile,
    DiskLoss,
    FailedFsync,
    Fault,
    FullDisk,
    Pause,
    PowerLoss,
    SlowDisk,
    Stop,
    Strand,
    Target,
)
from faults.phrases import in_term

LOSSES = (Anomaly.LOST_WRITE, Anomaly.LOST_OR_STALE, Anomaly.LOST_MESSAGE)
OLD_READS = (Anomaly.STALE_READ, Anomaly.NON_MONOTONIC_READ)
"""The anomalies in which the cluster still has the data, so that the cause is on the read path."""
DISK_DAMAGE = (DiskLoss, DamagedFile, FailedFsync, FullDisk)
SEVERE_FAULTS = (*DISK_DAMAGE, PowerLoss, Stop, Strand, Pause, SlowDisk, ClockJump)
FAULTS_BY_SEVERITY = (*SEVERE_FAULTS, Cut, Fault)
"""The order of a signature's faults. Shrinking tries to remove the last ones first."""
RECENT_S = 3.0
"""A node's event counts as recent within this time of an operation."""


def serving_node_notes(result: CheckResult, evidence: Evidence) -> Iterator[str]:
    """Yield notes on the role and recent events of the node that gave an INVALID result's wrong response.

    For a lost write or diverged replicas, first describe the node that acknowledged the write.
    """
    cited = cited_operations(result, evidence) if result.verdict is Verdict.INVALID else []
    if len(cited) > 1 and result.anomaly in (*LOSSES, Anomaly.DIVERGED_REPLICAS):
        yield from _notes_on(cited[0], evidence, "the missing write")
    if cited:
        noun = "this write" if cited[-1].request.access is Access.WRITE else "this read"
        yield from _notes_on(cited[-1], evidence, noun)


def cited_operations(result: CheckResult, evidence: Evidence) -> list[Operation]:
    """Return the operations that a result cites as evidence. The last is the operation with the wrong response."""
    wanted = [(cited.client, cited.invoked_s) for cited in result.operations]
    found = {(op.client, op.invoked_s): op for op in evidence.history} if wanted else {}
    return [found[key] for key in wanted if key in found]


def _notes_on(op: Operation, evidence: Evidence, noun: str) -> Iterator[str]:
    """Yield notes on the state and role of the node that served `op`. `noun` names `op`, as in "this read"."""
    if _lacked_majority(op.node, op.invoked_s, op.completed_s, evidence):
        yield f"{op.node} was cut off from a majority throughout {noun}"
    changes = sorted([*_recoveries_around(op, evidence), *_role_changes_around(op, evidence)])
    for at_s, change in changes[-2:]:
        yield f"{op.node} {change} {_relative_to(op, at_s)} {noun}"
    own = _last_status(op.node, evidence, op.invoked_s)
    leader = _last_leader(evidence, op.completed_s)
    if own is None or leader is None or (changes and leader.node == op.node):
        return
    note = f"at {noun}, {op.node} had last reported the role {own.role}{in_term(own.term)}"
    if leader.node != op.node:
        note += f", {'but' if own.role == 'Leader' else 'and'} {leader.node} was the leader{in_term(leader.term)}"
    yield note


def _lacked_majority(node: str, since_s: float, until_s: float, evidence: Evidence) -> bool:
    nodes = {start.node for start in evidence.records(Started)}.difference(evidence.spares)
    periods = fault_periods(evidence.timeline)
    lasting = (period for period in periods if period.since_s <= since_s and until_s <= period.until_s)
    cuts = (period for period in lasting if isinstance(period.fault, Cut) and not period.fault.port)
    unreachable = {peer for period in cuts if node in period.nodes for peer in period.nodes} - {node}
    return bool(nodes) and 2 * len(nodes - unreachable) <= len(nodes)


def _relative_to(op: Operation, at_s: float) -> str:
    if at_s < op.invoked_s:
        return f"{op.invoked_s - at_s:.2f} s before"
    return "during" if at_s <= op.completed_s else "at about the time of"  # Statuses are polled, and so come late.


def _recoveries_around(op: Operation, evidence: Evidence) -> list[tuple[float, str]]:
    """Return (time, phrase) for each restart or resume of the operation's node, just before or during the operation."""
    starts = [start for start in evidence.records(Started) if start.node == op.node]
    recoveries = [(start.at_s, "restarted") for start in starts[1:]]
    recoveries += [(pause.until_s, "resumed from a pause") for pause in periods_of(evidence, Pause, node=op.node)]
    return [(at_s, phrase) for at_s, phrase in recoveries if op.invoked_s - RECENT_S <= at_s <= op.completed_s]


def _role_changes_around(op: Operation, evidence: Evidence) -> Iterator[tuple[float, str]]:
    """Yield (time, phrase) whenever the operation's node gained or lost leadership close to the operation."""
    statuses = (status for status in evidence.records(Status) if status.node == op.node and not status.key)
    for before, after in itertools.pairwise(statuses):
        if not op.invoked_s - RECENT_S <= after.at_s <= op.completed_s + STATUS_LAG_S:
            continue
        if after.role == "Leader" and (before.role, before.term) != (after.role, after.term):
            yield after.at_s, f"became leader (term {after.term})" if after.term else "became the leader"
        elif before.role == "Leader" and after.role != "Leader":
            yield after.at_s, "stopped leading"


def _last_status(node: str, evidence: Evidence, at_s: float) -> Status | None:
    statuses = [status for status in evidence.records(Status) if status.node == node and status.at_s <= at_s]
    return statuses[-1] if statuses else None


def _last_leader(evidence: Evidence, at_s: float) -> Status | None:
    """Return the highest-term status among the nodes that led as of `at_s`, or None. Ignores shard leaders."""
    latest = {status.node: status for status in evidence.records(Status) if status.at_s <= at_s and not status.key}
    leaders = (status for status in latest.values() if status.role == "Leader")
    return max(leaders, key=lambda status: (status.term or 0, status.at_s), default=None)


def signature_of(result: CheckResult, evidence: Evidence, since_s: float, at_s: float) -> FailureSignature:
    """Return the symptom and the faults that tell this violation from others. Faults count between these times."""
    if result.verdict is Verdict.CRASH:  # Its message says more than any fault.
        return FailureSignature(f"crash ({result.rule})" if result.rule else result.check)
    known = signature(result)
    if result.verdict is Verdict.FAILED:
        return known
    cited = cited_operations(result, evidence) if result.anomaly in OLD_READS else []
    place = _connectivity_of(cited[0], cited[-1], evidence) if cited else known.place
    periods = with_permanent_strands(cluster_fault_periods(evidence))
    around = [period for period in periods if period.overlaps(since_s, at_s)]
    kinds = dict.fromkeys(period.kind for period in sorted(around, key=_rank))
    return FailureSignature(known.symptom, place, tuple(kinds))


def _rank(period: Period) -> int:
    return next(rank for rank, kind in enumerate(FAULTS_BY_SEVERITY) if isinstance(period.fault, kind))


def _connectivity_of(missed: Operation, read: Operation, evidence: Evidence) -> str:
    """Return ISOLATED if the read's node was cut off from a majority at `missed` or at `read`, else CONNECTED.

    `missed` is the earlier operation whose value the read should have reflected.
    """
    moments_s = (missed.completed_s, read.invoked_s)
    return ISOLATED if any(_lacked_majority(read.node, at_s, at_s, evidence) for at_s in moments_s) else CONNECTED


def _primary_faults(outage: CheckResult, evidence: Evidence) -> list[Fault]:
    """Return an outage's likeliest causes: the severe faults that its round is meant to test, or disk and clock faults.

    The cluster often serves after such a fault, until a partition makes the majority depend on the harmed node.
    """
    executed = likely_round(outage, evidence.records(RoundEnded))
    since_s = executed.since_s if executed else 0.0
    periods = cluster_fault_periods(evidence)
    faults = [period.fault for period in periods if period.overlaps(since_s, outage.at_s or evidence.end_s)]
    if executed and executed.needs:
        return [fault for fault in faults if isinstance(fault, SEVERE_FAULTS) and fault.kind in executed.needs]
    return [fault for fault in faults if isinstance(fault, (*DISK_DAMAGE, ClockJump))]


def without_unrelated_faults(result: CheckResult, evidence: Evidence) -> Evidence:
    """Return the evidence without the faults that cannot have contributed to the violation."""
    periods = fault_periods(evidence.timeline)
    if result.verdict is Verdict.OUTAGE and result.since_s is not None:
        causes = _causes_of_outage(result, result.since_s, periods, evidence)
    elif result.anomaly in OLD_READS and (cited := cited_operations(result, evidence)):
        causes = _causes_of_stale_read(cited, periods, evidence)
    else:
        return evidence
    # One suspect link keeps its whole fault. Otherwise an isolation would read as the cut of that link.
    suspects = {(period.since_s, id(period.fault)) for period in causes}
    unrelated = [period for period in periods if (period.since_s, id(period.fault)) not in suspects]
    if not unrelated:
        return evidence
    return replace(evidence, timeline=tuple(_timeline_without(unrelated, evidence)))


def _causes_of_stale_read(cited: list[Operation], periods: list[Period], evidence: Evidence) -> list[Period]:
    """Return the fault `periods` that may have caused a stale read, which is the last of the `cited` operations."""
    *earlier, read = cited
    # A poll may show the leader only a little after the read.
    leader = _last_leader(evidence, read.completed_s + STATUS_LAG_S) or _last_leader(evidence, read.completed_s)
    own = _last_status(read.node, evidence, read.invoked_s)
    if leader is None or own is None:  # Without a leader, any node can contribute to a read.
        return periods
    read_path = {read.node} if own.role == "Leader" else {read.node, leader.node}
    causes = []
    for period in periods:
        disturbed = (op.node in period.nodes and period.overlaps(op.invoked_s, op.completed_s) for op in earlier)
        ends_a_lease = isinstance(period.fault, ClockJump)
        if any(disturbed) or ends_a_lease or read_path.intersection(period.nodes):
            causes.append(period)
    return causes


def _causes_of_outage(outage: CheckResult, since_s: float, periods: list[Period], evidence: Evidence) -> list[Period]:
    """Return the fault `periods` that may have caused an outage that began at `since_s`.

    A fault is normally ruled out if all the outage's nodes served after it ended, provided a later fault can be blamed.
    """
    served_s = {op.node: op.invoked_s for op in evidence.history if op.ok and op.invoked_s < since_s}
    all_served_s = min((served_s.get(node, 0.0) for node in outage.nodes), default=0.0)
    if not any(period.overlaps(all_served_s, since_s) for period in periods):
        return periods
    own = _primary_faults(outage, evidence)
    return [period for period in periods if period.until_s >= all_served_s or period.fault in own or period.is_instant]


def _timeline_without(unrelated: list[Period], evidence: Evidence) -> Iterator[Record]:
    """Yield the timeline without the `unrelated` faults, the events that set them off, and their data losses."""
    starts: set[tuple[float, Target]] = {(period.since_s, period.target) for period in unrelated}
    began_s: dict[int, float] = {}
    for record in evidence.timeline:
        if isinstance(record, FaultBegan | FaultEnded):
            since_s = began_s.setdefault(record.number, record.at_s)
            targets = tuple(target for target in record.targets if (since_s, target) not in starts)
            if targets:
                yield structs.replace(record, targets=targets)
        elif isinstance(record, Triggered | UnsyncedDataLost):
            own = (period for period in unrelated if period.target == record.node)
            if not any(period.overlaps(record.at_s, record.at_s + STATUS_LAG_S) for period in own):
                yield record
        else:
            yield record
