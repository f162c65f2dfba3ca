"""The black-box check that acknowledged writes survive.

Acknowledgements carry a log index (modify_index), which identifies the last write of each key. A *fresh* read must
return that write's value, or the value of a write that was acknowledged later or has an unknown outcome.

A read is fresh as of some instant if it must reflect all writes acknowledged before then. A linearizable read is
fresh as of its invocation, and so is a lease read while clock drift is bounded. A stale read is fresh as of the last
time at which its node is known to have been up to date (`freshness`). Other reads are ignored.

A fresh stale read must also agree with the linearizable reads around it. That covers versions, and writes of unknown
outcome, which must take effect on all nodes or on none.
"""

import bisect
import itertools
import math
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial

from bench.checkers.linearizability.calls import violation
from bench.checkers.notes import with_advice_on_copy
from bench.core.analysis.other_clients import unrecorded_writes
from bench.core.analysis.periods import fault_periods
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation, Outcome, Request
from bench.core.text.phrases import compared
from bench.core.timeline import Converged, FaultBegan, RecoveryBegan, RecoveryFinished, RoundEnded, UserCommand
from bench.core.values import quoted, shown
from bench.core.verdict import Anomaly, CheckResult, Verdict, by_precedence
from bench.workloads.key_value.anomalies import classify_wrong_read, is_cut_short
from bench.workloads.key_value.freshness import Replicas
from bench.workloads.key_value.histories import Effect, KeyHistory, key_histories
from bench.workloads.key_value.requests import Cas, Delete, Freshness, Get, GetAll, WriteRequest
from faults.phrases import counted, listed

CHECK = "acknowledged_writes_survive"
KEYS_PER_READ = 500
WITHOUT_LEADER = 'if the system has no leader, and a node may miss a write for good, add unsupported = ["leader"]'


def acknowledged_writes_survive(evidence: Evidence) -> CheckResult:
    """Check that each up-to-date read returns the last acknowledged write of its key, or a possibly later one.

    A read is up to date if it is linearizable, or its node has converged. Reports UNKNOWN if a key has no such read
    after its last acknowledged write.
    """
    written = [history for history in key_histories(evidence).values() if history.acknowledged]
    if not written:
        return CheckResult(CHECK, Verdict.UNKNOWN, "no write was acknowledged, so nothing was checked")
    if diverged := by_precedence(diverged_copies(evidence)):
        return diverged[0]
    wrong = wrong_reads(CHECK, evidence)
    if lost := next((result for result in wrong if result.anomaly is not Anomaly.STALE_READ), None):
        return lost
    if wrong:  # `linearizable` reports a stale read.
        return replace(wrong[0], is_secondary=True)
    written = [history for history in written if not unrecorded_writes(evidence).shared_patterns(history.key)]
    if not written:
        return CheckResult(CHECK, Verdict.SKIPPED, "every written key is shared with other clients")
    readers_of_keys = [_readers(history, evidence.derive(Replicas)) for history in written]
    if unread := readers_of_keys.count(set()):
        reason = f"{unread} of {counted(len(written), 'written key')} not read back after the last acknowledged write"
        return CheckResult(CHECK, Verdict.UNKNOWN, f"{reason}, because the final reads did not complete")
    count = sum(len(history.acknowledged) for history in written)
    each = "each" if count == len(written) else f"of {counted(len(written), 'key')}, the last of each"
    readers_of_all = set.intersection(*readers_of_keys)
    nodes = listed(sorted(readers_of_all)) if readers_of_all else "some node"
    return CheckResult(CHECK, Verdict.VALID, f"{counted(count, 'acknowledged write')}, {each} read back from {nodes}")


def have_same_state(reads: Sequence[Operation]) -> bool:
    """Return whether these reads of one key returned one value, and one version as far as they report any."""
    versions = {read.modify_index for read in reads if read.modify_index and read.value is not None}
    return len({read.value for read in reads}) <= 1 and len(versions) <= 1


def diverged_copies(evidence: Evidence) -> Iterator[CheckResult]:
    """Yield a violation for each key that a converged node's own copy has in another state than the cluster."""
    replicas = evidence.derive(Replicas)
    for history in key_histories(evidence).values():
        ends_s = (write.completed_s if write.ok else write.invoked_s for write, _ in history.writes)
        quiet_s = max(ends_s, default=math.inf)
        reads = [read for read in history.reads if read.invoked_s > quiet_s]
        if have_same_state(reads):
            continue
        of_cluster = list(filter(replicas.is_linearizable, reads))
        for own in itertools.filterfalse(replicas.is_linearizable, reads):
            fresh_s = replicas.converged_since(own)
            before = next((read for read in reversed(of_cluster) if read.completed_s <= fresh_s), None)
            if before is None or have_same_state([before, own]):
                continue
            # A write of unknown outcome may have taken effect just now. A later read would show that.
            later = [read for read in of_cluster if read.completed_s > fresh_s]
            if any(read.invoked_s >= own.completed_s for read in later) and have_same_state([before, *later]):
                yield _diverged_copy(history, own, later[-1], evidence)
                break


def _diverged_copy(history: KeyHistory, own: Operation, of_cluster: Operation, evidence: Evidence) -> CheckResult:
    def state(read: Operation) -> str:
        version = f" in version {read.modify_index}" if own.value == of_cluster.value else ""
        return quoted(read.value, own.value, of_cluster.value) + version

    reason = f"{own.node} has caught up, but its own copy of {shown(history.key)} has {state(own)}, "
    reason += f"and the cluster has {state(of_cluster)}"
    last_writes = {value: write for write, value in history.writes}
    last_writes |= {value: effects[-1].write for value, effects in history.effects.items()}
    writes = [last_writes[value] for value in dict.fromkeys((of_cluster.value, own.value)) if value in last_writes]
    result = violation(CHECK, reason, *writes, own).named(Anomaly.DIVERGED_REPLICAS)
    if any("leader" in began.lacks for began in evidence.records(RecoveryBegan)):
        result = replace(result, advice=(WITHOUT_LEADER,))
    return with_advice_on_copy(result, own.node, evidence)


def batch_reads(keys: Sequence[str]) -> list[Request]:
    return [GetAll(tuple(keys[start : start + KEYS_PER_READ])) for start in range(0, len(keys), KEYS_PER_READ)]


def _readers(history: KeyHistory, replicas: Replicas) -> set[str]:
    """Return the nodes that served a read which had to reflect the key's last acknowledged write."""
    last_s = max(effect.write.completed_s for effect in history.acknowledged)
    return {read.node for read in history.reads if replicas.fresh_s(read) >= last_s}


def count_verified(evidence: Evidence) -> tuple[int, int]:
    """Return the number of acknowledged writes whose loss would have been detected, and their total number.

    A write counts if a later compare-and-set succeeded against its index, or if an up-to-date read returned its value
    after some later write had been acknowledged.
    """
    histories = key_histories(evidence).values()
    acknowledged_s = sorted(effect.write.completed_s for history in histories for effect in history.acknowledged)
    fresh_s = evidence.derive(Replicas).fresh_s
    verified = 0
    for history in histories:
        requests = [effect.write.request for effect in history.acknowledged]
        expected = {request.expected_index for request in requests if isinstance(request, Cas | Delete)} - {None}
        last_read_s = {read.value: fresh_s(read) for read in sorted(history.reads, key=fresh_s)}
        for effect in history.acknowledged:
            written_by_then = bisect.bisect_right(acknowledged_s, last_read_s.get(effect.value, -math.inf))
            was_read = written_by_then > bisect.bisect_right(acknowledged_s, effect.write.completed_s)
            verified += was_read or effect.log_index in expected
    return verified, len(acknowledged_s)


def unread_keys(evidence: Evidence, nodes: Collection[str], since_s: float) -> Sequence[Request]:
    """Return the final reads still due: of written keys without an up-to-date read on `nodes` since `since_s`.

    Nodes that are known to have converged are read in batches, and from their own copies. A key whose writes were
    all refused gets only one attempt, because the system may refuse the key itself.
    """
    due_s = {key: max(since_s, at_s) for key, at_s in evidence.derive(_last_acknowledged_s).items()}
    refused = [key for key in evidence.derive(_refused_keys) if key not in due_s]
    attempted: set[str] = set()
    read_s: dict[str, float] = {}
    replicas = evidence.derive(Replicas)
    for op in evidence.history:
        if op.invoked_s >= since_s and op.node in nodes and isinstance(op.request, (Get, GetAll)):
            attempted.update(op.request.objects)
            if not op.ok:
                continue
            fresh_s = op.invoked_s if op.request.access is Access.LINEARIZABLE_READ else replicas.converged_since(op)
            for key in op.request.objects:
                read_s[key] = max(read_s.get(key, -math.inf), fresh_s)
    keys = tuple(key for key in due_s if read_s.get(key, -math.inf) < due_s[key])
    keys += tuple(key for key in refused if key not in attempted)
    keys = tuple(itertools.filterfalse(unrecorded_writes(evidence).shared_patterns, keys))
    last_due_s = max(due_s.values(), default=since_s)
    converged = (record.nodes for record in evidence.records(Converged) if record.since_s >= last_due_s)
    if any(set(nodes) <= set(members) for members in converged):
        return batch_reads(keys)
    return [Get(key, Freshness.LINEARIZABLE) for key in keys]


def _refused_keys(evidence: Evidence) -> Collection[str]:
    refused = (op for op in evidence.history if isinstance(op.request, WriteRequest) and op.outcome is Outcome.FAILED)
    return dict.fromkeys(key for op in refused for key in op.request.objects)


def _last_acknowledged_s(evidence: Evidence) -> dict[str, float]:
    """Return the keys that may have been written, each with the time of its last acknowledgement, or -infinity."""
    last_s: dict[str, float] = {}
    for op in evidence.history:
        if isinstance(op.request, WriteRequest) and op.outcome is not Outcome.FAILED:
            for key in op.request.objects:
                last_s[key] = max(last_s.get(key, -math.inf), op.completed_s if op.ok else -math.inf)
    return last_s


def wrong_reads(check: str, evidence: Evidence) -> list[CheckResult]:
    """Return a violation of `check` for each key's first read that misses an acknowledged write, in time order."""
    recovery_s = _recovery_s(evidence)
    results = []
    for history in key_histories(evidence).values():
        first_miss = next(_missed_writes(history, evidence.derive(Replicas)), None)
        if first_miss is None:
            continue
        missed, read = first_miss
        if result := classify_wrong_read(check, evidence, read, missed, recovery_s):
            is_of_copy = read.request.access is Access.STALE_READ
            results.append(_as_wrong_copy(result, missed, read, evidence) if is_of_copy else result)
    return by_precedence(results)


def _as_wrong_copy(result: CheckResult, missed: Effect, read: Operation, evidence: Evidence) -> CheckResult:
    """Return the violation of a local read with advice, and with the later write that its node had shown, if any."""
    later = evidence.derive(Replicas).shown_write(read)
    if later and result.anomaly in (Anomaly.STALE_READ, Anomaly.DIVERGED_REPLICAS):
        (key,) = read.request.objects
        (later_key,) = later.read.request.objects
        cited = (missed.write, later.write, later.read, read)
        gap_s = read.invoked_s - later.read.completed_s
        with compared(cited):
            reason = f"{read.node} has skipped a write: its own copy of {shown(key)} "
            reason += f"had {quoted(read.value)} instead of {quoted(missed.value)}, "
            reason += f"{gap_s:.0f} s after it had shown a later write of {shown(later_key)}"
        result = violation(result.check, reason, *cited)
        result = result.named(Anomaly.DIVERGED_REPLICAS)
    return with_advice_on_copy(result, read.node, evidence)


def _recovery_s(evidence: Evidence) -> float:
    """Return the time from which all faults were healed, or infinity if the run stopped before that."""
    if recoveries := list(evidence.records(RecoveryFinished)):
        return max(recovery.since_s for recovery in recoveries)
    last_fault_s = max((began.at_s for began in evidence.records(FaultBegan)), default=0.0)
    last_rounds = (ended for ended in evidence.records(RoundEnded) if ended.at_s > last_fault_s)
    round_ends_s = [ended.at_s for ended in last_rounds if not is_cut_short(ended, evidence)]
    return min(max(round_ends_s, default=math.inf), _healed_by_user_s(evidence))


def _healed_by_user_s(evidence: Evidence) -> float:
    """Return when a user's command first found the cluster converged after all faults had ended, or infinity."""
    ended_s = max((period.until_s for period in fault_periods(evidence.timeline)), default=math.inf)
    later = (command for command in evidence.records(UserCommand) if command.since_s > ended_s)
    return min((command.since_s for command in later if command.has_converged), default=math.inf)


def _missed_writes(history: KeyHistory, replicas: Replicas) -> Iterator[tuple[Effect, Operation]]:
    """Yield (write, read) for each read of the key that missed an acknowledged write which it had to reflect."""
    done = sorted(history.acknowledged, key=lambda effect: effect.write.completed_s)
    by_log = all(effect.log_index is not None for effect in done) and history.has_growing_indexes()

    def span(effect: Effect) -> tuple[float, float]:
        """Return the write's (start, end) in log indexes, or else in time, to decide which write overwrote which."""
        index = effect.log_index or 0  # Writes with one index overlap; `linearizable` reports them.
        return (index, index + 1) if by_log else (effect.write.invoked_s, effect.write.completed_s)

    # `latest[n]` is the write that starts last among the first n + 1 to be acknowledged.
    latest: list[Effect] = list(itertools.accumulate(done, partial(max, key=lambda effect: span(effect)[0])))
    for read in history.reads:
        count = bisect.bisect_right(done, replicas.fresh_s(read), key=lambda effect: effect.write.completed_s)
        if not count:
            continue
        last = latest[count - 1]
        if read.value == last.value:
            continue
        sources = history.effects.get(read.value, ())
        later = (effect for effect in sources if not effect.acknowledged or span(effect)[1] > span(last)[0])
        if not any(effect.write.invoked_s <= read.completed_s for effect in later):
            yield last, read
