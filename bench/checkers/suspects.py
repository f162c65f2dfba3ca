"""The circumstances of a violation: the state of the nodes that served its operations, and its `FailureSignature`.

Roles appear only in notes, because a poll may or may not have seen a change of role in time.
"""

import hashlib
import itertools
from collections.abc import Iterator

from bench.core.analysis.errors import prompt_error
from bench.core.analysis.periods import (
    STATUS_LAG_S,
    cluster_fault_periods,
    fault_periods,
    with_permanent_strands,
)
from bench.core.analysis.stacks import most_crowded_stack
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation
from bench.core.timeline import Started, Status
from bench.core.verdict import Anomaly, CheckResult, Verdict, signature
from bench.core.violation import CONNECTED, ISOLATED, FailureSignature
from faults.kinds import Cut
from faults.phrases import in_term

LOSSES = (Anomaly.LOST_WRITE, Anomaly.LOST_OR_STALE, Anomaly.LOST_MESSAGE)
OLD_READS = (Anomaly.STALE_READ, Anomaly.NON_MONOTONIC_READ)
"""The anomalies in which the cluster still has the data, so that the cause is on the read path."""
RECENT_S = 3.0
"""A change of role counts as recent within this time of an operation."""


def serving_node_notes(result: CheckResult, evidence: Evidence) -> Iterator[str]:
    """Yield notes on the role and connectivity of the node that gave an INVALID result's wrong response.

    For a lost write or diverged replicas, first describe the node that acknowledged the write.
    """
    cited = cited_operations(result, evidence) if result.verdict is Verdict.INVALID else []
    if len(cited) > 1 and result.anomaly in (*LOSSES, Anomaly.DIVERGED_REPLICAS):
        yield from _notes_on(cited[0], evidence, "the missing write" if cited[0].ok else "the unconfirmed write")
    if cited:
        noun = "this write" if cited[-1].request.access is Access.WRITE else "this read"
        yield from _notes_on(cited[-1], evidence, noun)


def cited_operations(result: CheckResult, evidence: Evidence) -> list[Operation]:
    """Return the operations that prove a result. The last is the operation with the wrong response."""
    if result.verdict is Verdict.FAILED:  # It cites the test's last requests, which prove nothing.
        return []
    wanted = [(cited.client, cited.invoked_s) for cited in result.operations]
    found = {(op.client, op.invoked_s): op for op in evidence.history} if wanted else {}
    return [found[key] for key in wanted if key in found]


def _notes_on(op: Operation, evidence: Evidence, noun: str) -> Iterator[str]:
    """Yield notes on the state and role of the node that served `op`. `noun` names `op`, as in "this read"."""
    if _lacked_majority(op.node, op.invoked_s, op.completed_s, evidence):
        yield f"{op.node} was cut off from a majority throughout {noun}"
    if changes := list(_role_changes_around(op, evidence)):
        at_s, change = min(reversed(changes), key=lambda change: _distance_s(op, change[0]))
        yield f"{op.node} {change} {_relative_to(op, at_s)} {noun}"
        return
    own = _last_status(op.node, evidence, op.invoked_s)
    leader = _last_leader(evidence, op.completed_s)
    if own is None or leader is None or leader.node == op.node:
        return
    note = f"at {noun}, {op.node} had last reported the role {own.role}{in_term(own.term)}"
    yield f"{note}, {'but' if own.role == 'Leader' else 'and'} {leader.node} was the leader{in_term(leader.term)}"


def _lacked_majority(node: str, since_s: float, until_s: float, evidence: Evidence) -> bool:
    nodes = {start.node for start in evidence.records(Started)}.difference(evidence.spares)
    periods = fault_periods(evidence.timeline)
    lasting = (period for period in periods if period.since_s <= since_s and until_s <= period.until_s)
    cuts = (period for period in lasting if isinstance(period.fault, Cut) and not period.fault.port)
    unreachable = {peer for period in cuts if node in period.nodes for peer in period.nodes} - {node}
    return bool(nodes) and 2 * len(nodes - unreachable) <= len(nodes)


def _distance_s(op: Operation, at_s: float) -> float:
    return max(0.0, op.invoked_s - at_s, at_s - op.completed_s)


def _relative_to(op: Operation, at_s: float) -> str:
    if at_s < op.invoked_s:
        return f"{op.invoked_s - at_s:.2f} s before"
    return "during" if at_s <= op.completed_s else "at about the time of"  # Statuses are polled, and so come late.


def _role_changes_around(op: Operation, evidence: Evidence) -> Iterator[tuple[float, str]]:
    """Yield (time, phrase) whenever the operation's node gained or lost leadership close to the operation.

    The times are those of the explanation's events: from the node's trace, or else from the first status to show it.
    """
    trace = evidence.traces.get(op.node, ())
    statuses = (status for status in evidence.records(Status) if status.node == op.node and not status.key)
    roles = [(each["at_s"], each.get("role"), each["term"]) for each in trace if each["event"] in ("start", "role")]
    until_s = op.completed_s if roles else op.completed_s + STATUS_LAG_S
    roles = roles or [(status.at_s, status.role, status.term) for status in statuses]
    led_terms = set()
    for (_, old_role, old_term), (at_s, role, term) in itertools.pairwise(roles):
        if old_role == "Leader" and old_term:
            led_terms.add(old_term)
        if not op.invoked_s - RECENT_S <= at_s <= until_s:
            continue
        if role == "Leader" and (old_role, old_term) != (role, term) and term not in led_terms:
            yield at_s, f"became leader (term {term})" if term else "became the leader"
        elif old_role == "Leader" and role != "Leader":
            yield at_s, "stopped leading"


def _last_status(node: str, evidence: Evidence, at_s: float) -> Status | None:
    statuses = [status for status in evidence.records(Status) if status.node == node and status.at_s <= at_s]
    return statuses[-1] if statuses else None


def _last_leader(evidence: Evidence, at_s: float) -> Status | None:
    """Return the highest-term status among the nodes that led as of `at_s`, or None. Ignores shard leaders."""
    latest = {status.node: status for status in evidence.records(Status) if status.at_s <= at_s and not status.key}
    leaders = (status for status in latest.values() if status.role == "Leader")
    return max(leaders, key=lambda status: (status.term or 0, status.at_s), default=None)


def signature_of(result: CheckResult, evidence: Evidence, since_s: float, at_s: float) -> FailureSignature:
    """Return the violation's signature: its symptom, and the kinds of faults from `since_s` to `at_s`."""
    if result.verdict is Verdict.CRASH:  # Its message says more than any fault.
        return FailureSignature(f"crash ({result.rule})" if result.rule else result.check)
    known = signature(result)
    if result.verdict is Verdict.FAILED:
        return known
    cited = cited_operations(result, evidence) if result.anomaly in OLD_READS else []
    place = _connectivity_of(cited[0], cited[-1], evidence) if cited else known.place
    periods = with_permanent_strands(cluster_fault_periods(evidence))
    around = [period for period in periods if period.overlaps(since_s, at_s)]
    kinds = dict.fromkeys(period.kind for period in sorted(around, key=lambda period: -period.facts.severity))
    return FailureSignature(known.symptom, place, tuple(kinds))


def cause_hash_of(result: CheckResult, evidence: Evidence) -> str:
    """Return the `CheckResult.cause_hash` of a violation. It is a hash, because an error text may hold a secret."""
    if result.verdict is not Verdict.OUTAGE:
        return ""
    text = prompt_error(result, evidence) or most_crowded_stack(result, evidence)
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:12] if text else ""


def _connectivity_of(missed: Operation, read: Operation, evidence: Evidence) -> str:
    """Return ISOLATED if the read's node was cut off from a majority at `missed` or at `read`, else CONNECTED.

    `missed` is the earlier operation whose value the read should have reflected.
    """
    moments_s = (missed.completed_s, read.invoked_s)
    return ISOLATED if any(_lacked_majority(read.node, at_s, at_s, evidence) for at_s in moments_s) else CONNECTED
