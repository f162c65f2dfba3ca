"""The name of a read that a check has proved wrong. The key's other reads distinguish the anomalies.

An old value is a *stale read* if a newer one is read later, and a *lost write* if the key ends with it. *Replicas
differ* if a node keeps returning it while others have a newer value. If no later read shows which, it is a stale
read if a fault kept its node behind, and the node that acknowledged the write had no cause to lose it.
"""

import math
from dataclasses import replace

from bench.checkers.calls import violation
from bench.core.evidence import Evidence
from bench.core.operations import Operation
from bench.core.periods import fault_periods
from bench.core.phrases import short
from bench.core.timeline import Status, Stopped, UnrecordedRequest
from bench.core.verdict import Anomaly, Finding
from bench.workloads.key_value.histories import Effect, KeyHistory, Read
from faults.phrases import listed

LAG_S = 1.0


def name_wrong_read(
    check: str,
    evidence: Evidence,
    history: KeyHistory,
    read: Read,
    missed: Effect | None = None,
    ending_s: float = math.inf,
) -> Finding | None:
    """Return the finding for the read, or None if its anomaly has no name.

    `missed` is a write that it must reflect. From `ending_s` on, all faults were healed.
    """
    op, sources = read.operation, history.effects.get(read.value, [])
    returned = f"{op.node} returned {_shown(read.value)} for {history.key} at {op.completed_s:.4f}"
    if read.value is not None and not sources:
        for write in (write for write, value in history.writes if value == read.value):
            reason = f"{returned}, which {write.node} had refused ({write.reason})"
            return violation(check, reason, write, op).named(Anomaly.FAILED_WRITE_APPLIED)
        if not (missed and any(request.at_s < op.completed_s for request in evidence.records(UnrecordedRequest))):
            return violation(check, f"{returned}, which no client wrote", op).named(Anomaly.CORRUPT_READ)
    earlier = [it for it in history.reads if it.operation.completed_s < op.invoked_s]
    seen = next((it.operation for it in earlier if it.value == read.value), None)
    newer = missed or _overwrite(history, seen.completed_s if seen else math.inf, read)
    if newer and seen and len(sources) == 1 and read.value and _is_repeated(sources[0], seen, newer, history, read):
        reason = f"{returned} again, after {newer.write.node} had acknowledged its overwrite"
        return violation(check, reason, sources[0].write, seen, newer.write, op).named(Anomaly.DUPLICATE_WRITE)
    if newer:
        return _missed_write(check, evidence, history, newer, read, ending_s)
    for last in (it for it in earlier[-1:] if it.value != read.value and (seen or read.value is None)):
        reason = f"{returned}, after {last.operation.node} had returned {_shown(last.value)}"
        return violation(check, reason, last.operation, op).named(Anomaly.NON_MONOTONIC_READ)
    if len(sources) == 1 and read.value and op.modify_index and sources[0].log_index not in (None, op.modify_index):
        reason = f"{returned} with index {op.modify_index}, not {sources[0].log_index}"
        return violation(check, reason, sources[0].write, op).named(Anomaly.CHANGED_INDEX)
    return None


def _overwrite(history: KeyHistory, since_s: float, read: Read) -> Effect | None:
    """Return the last write of another value that was sent after `since_s` and acknowledged before the read."""
    before = [it for it in history.acknowledged if it.write.completed_s < read.operation.invoked_s]
    return next((it for it in before[-1:] if it.write.invoked_s > since_s and it.value != read.value), None)


def _is_repeated(source: Effect, seen: Operation, newer: Effect, history: KeyHistory, read: Read) -> bool:
    """Return whether the value came back at a later index, or for good while its client still had no response."""
    if read.operation.modify_index and seen.modify_index:
        return read.operation.modify_index > seen.modify_index
    was_pending = not source.acknowledged or source.write.completed_s > newer.write.invoked_s
    return was_pending and not any(it.value == newer.value for it in _later_reads(history, read))


def _later_reads(history: KeyHistory, read: Read) -> list[Read]:
    later = (it for it in history.reads if it.operation.invoked_s >= read.operation.invoked_s)
    return [it for it in later if it.is_fresh or not read.is_fresh]


def _missed_write(
    check: str, evidence: Evidence, history: KeyHistory, missed: Effect, read: Read, ending_s: float
) -> Finding:
    write, op, later = missed.write, read.operation, _later_reads(history, read)
    final = [it for it in later if it.operation.invoked_s >= ending_s]
    last = {it.operation.node: it for it in final or later}
    is_written_again = any(it.write.invoked_s > op.completed_s for it in history.effects.get(read.value, ()))
    lacking = sorted(node for node, it in last.items() if it.value == read.value and not is_written_again)
    newer = {missed.value, *(value for it, value in history.writes if it.invoked_s > write.completed_s)} - {read.value}
    having = [it.operation for it in last.values() if it.value in newer]
    what = f"{history.key} = {_shown(missed.value)}" if missed.value is not None else f"the deletion of {history.key}"
    loss = f"{what} was acknowledged by {write.node} at {write.completed_s:.4f}, but "
    earlier = (it for it in history.reads if write.completed_s < it.operation.completed_s < op.invoked_s)
    still_there = [it.operation for it in earlier if it.value == missed.value][-1:]
    found = f"read {_shown(read.value)} at {op.invoked_s:.4f}{' and later' * (len(later) > 1)}"
    if later[-1].operation.node in lacking and not having:
        is_lost = bool(final) or write.node in lacking
        if is_lost or not _was_kept_behind(op, write, evidence) or _may_have_lost(write, op.completed_s, evidence):
            anomaly = Anomaly.LOST_WRITE if is_lost else Anomaly.LOST_OR_STALE
            return violation(check, f"{loss}{listed(lacking)} {found}", write, *still_there, op).named(anomaly)
    # A converged node, or one that others have contradicted meanwhile, is not merely late.
    due_s = min([ending_s, *(it.operation.completed_s + LAG_S for it in later if it.value in newer)])
    if having and op.node in lacking and (not read.is_fresh or last[op.node].operation.invoked_s > due_s):
        others = listed(sorted(it.node for it in having))
        reason = f"{loss}{listed(lacking)} read {_shown(read.value)} to the end, unlike {others}"
        on_same_node = [earlier_read for earlier_read in still_there if earlier_read.node == op.node]
        return violation(check, reason, write, *on_same_node, op).named(Anomaly.DIVERGED_REPLICAS)
    gap_s = round(op.invoked_s - write.completed_s, 4)
    reason = f"{op.node} returned {'no' if read.value is None else 'an old'} value of {history.key}, "
    reason += f"{f'{gap_s:.1f} s' if gap_s > 0.9 else f'{1000 * gap_s:.3g} ms'} after {write.node} had acknowledged "
    reason += "its deletion" if missed.value is None else "one" if read.value is None else "a newer one"
    witnesses = sorted({it.operation.node for it in later if it.value == missed.value})
    kept = f"the write is not lost: {listed(witnesses)} returned it later" if witnesses else ""
    note = kept or "no later read shows whether the write is lost"
    return replace(violation(check, reason, write, op).named(Anomaly.STALE_READ), notes=(note,))


def _was_kept_behind(read: Operation, write: Operation, evidence: Evidence) -> bool:
    """Return whether a fault disturbed the node of the read, or one of its links, between the write and the read."""
    periods = (period for period in fault_periods(evidence.timeline) if read.node in period.nodes)
    return any(period.since_s < read.completed_s and write.invoked_s < period.until_s for period in periods)


def _may_have_lost(write: Operation, until_s: float, evidence: Evidence) -> bool:
    """Return whether the node that acknowledged the write has stopped since, or has led and been replaced."""
    stops = evidence.records(Stopped)
    if any(stop.node == write.node and write.invoked_s < stop.at_s < until_s for stop in stops):
        return True
    roles: dict[str, str] = {}
    newest_leader = write.node
    has_led = False
    for status in evidence.records(Status):
        if status.at_s < until_s and status.role == "Leader" != roles.get(status.node):
            newest_leader = status.node
        roles[status.node] = status.role
        if status.at_s < write.completed_s:
            has_led = roles.get(write.node) == "Leader"
    return has_led and newest_leader != write.node


def _shown(value: str | None) -> str:
    return "no value" if value is None else repr(short(value))
