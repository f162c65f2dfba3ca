"""The black-box check that acknowledged writes survive.

Acknowledgements carry a log index (modify_index), which identifies the last write of each key. A *fresh* read must
return that write's value, or the value of a write that was acknowledged later or has an unknown outcome.

A read is fresh as of some instant if it must reflect all writes acknowledged before then. A linearizable read is
fresh as of its invocation, and so is a lease read while clock drift is bounded. A stale read is fresh as of the last
time the cluster converged (`agreed` in the timeline), unless its node has restarted since. Other reads are ignored.
"""

import bisect
import itertools
import math
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial

from bench.core.evidence import Evidence
from bench.core.operations import Access, Outcome, Request
from bench.core.periods import fault_periods
from bench.core.phrases import counted
from bench.core.timeline import Commanded, Converged, FaultBegan, RecoveryEnded, RoundEnded
from bench.core.verdict import Anomaly, Finding, Verdict, by_precedence
from bench.workloads.key_value.anomalies import name_wrong_read
from bench.workloads.key_value.histories import Effect, KeyHistory, Read, Replicas, key_histories
from bench.workloads.key_value.requests import Freshness, Get, GetAll, WriteRequest
from faults.phrases import listed

CHECK = "acknowledged_writes_survive"
KEYS_PER_READ = 500


def acknowledged_writes_survive(evidence: Evidence) -> Finding:
    """Check that each fresh read returns the last acknowledged write of its key, or a possibly later one.

    Reports UNKNOWN if a key has no fresh read after its last acknowledged write.
    """
    written = [history for history in key_histories(evidence).values() if history.acknowledged]
    if not written:
        return Finding(CHECK, Verdict.UNKNOWN, "no write was acknowledged, so nothing was checked")
    wrong = wrong_reads(CHECK, evidence)
    if lost := next((finding for finding in wrong if finding.anomaly is not Anomaly.STALE_READ), None):
        return lost
    if wrong:  # `linearizable` reports a stale read.
        return replace(wrong[0], is_secondary=True)
    replicas, each_readers = Replicas(evidence), list[set[str]]()
    for history in written:
        fresh_s = _fresh_s(history, replicas)
        last_s = max(effect.write.completed_s for effect in history.acknowledged)
        readers = {read.operation.node for read, at_s in zip(history.reads, fresh_s, strict=True) if at_s >= last_s}
        each_readers.append(readers)
    if unread := each_readers.count(set()):
        reason = f"{unread} of {counted(len(written), 'written key')} not read back after the last acknowledged write"
        return Finding(CHECK, Verdict.UNKNOWN, f"{reason}, because the final reads did not complete")
    count = sum(len(history.acknowledged) for history in written)
    each = "each" if count == len(written) else f"of {counted(len(written), 'key')}, the last of each"
    nodes = listed(sorted(set.intersection(*each_readers)) or ["some node"])
    return Finding(CHECK, Verdict.VALID, f"{counted(count, 'acknowledged write')}, {each} read back from {nodes}")


def unread_keys(evidence: Evidence, nodes: Collection[str], since_s: float) -> Sequence[Request]:
    """Return reads of the keys that may have been written, and that have no fresh read on these nodes since then.

    Nodes that are known to have converged are read in batches, and from their own copies.
    """
    due_s: dict[str, float] = {}
    read_s: dict[str, float] = {}
    replicas = Replicas(evidence)
    for op in evidence.history:
        if isinstance(op.request, WriteRequest) and op.outcome is not Outcome.FAILED:
            for key in op.request.objects:
                due_s[key] = max(due_s.get(key, since_s), op.completed_s if op.ok else since_s)
        elif op.invoked_s >= since_s and op.ok and op.node in nodes and isinstance(op.request, Get | GetAll):
            fresh_s = op.invoked_s if op.request.access is Access.FRESH_READ else replicas.converged_since(op)
            for key in op.request.objects:
                read_s[key] = max(read_s.get(key, -math.inf), fresh_s)
    keys = tuple(key for key in due_s if read_s.get(key, -math.inf) < due_s[key])
    last_due_s = max(due_s.values(), default=since_s)
    converged = (record.nodes for record in evidence.records(Converged) if record.since_s >= last_due_s)
    if any(set(nodes) <= set(members) for members in converged):
        return [GetAll(keys[start : start + KEYS_PER_READ]) for start in range(0, len(keys), KEYS_PER_READ)]
    return [Get(key, Freshness.LINEARIZABLE) for key in keys]


def wrong_reads(check: str, evidence: Evidence) -> list[Finding]:
    """Return the anomaly of each key's first read that misses an acknowledged write, in the order of time."""
    replicas, found = Replicas(evidence), []
    fault_s = max((it.at_s for it in evidence.records(FaultBegan)), default=0.0)
    healed_s = max((it.at_s for it in evidence.records(RoundEnded) if it.at_s > fault_s), default=math.inf)
    healed_s = min(healed_s, _healed_by_hand_s(evidence))
    ending_s = max((it.since_s for it in evidence.records(RecoveryEnded)), default=healed_s)
    for history in key_histories(evidence).values():
        for missed, read in itertools.islice(_losses(history, _fresh_s(history, replicas)), 1):
            found.append(name_wrong_read(check, evidence, history, read, missed, ending_s))
    return by_precedence(filter(None, found))


def _healed_by_hand_s(evidence: Evidence) -> float:
    """Return when a person's command first found the cluster converged after all faults had ended, or infinity."""
    ended_s = max((period.until_s for period in fault_periods(evidence.timeline)), default=math.inf)
    later = (command for command in evidence.records(Commanded) if command.since_s > ended_s)
    return min((command.since_s for command in later if command.has_converged), default=math.inf)


def _fresh_s(history: KeyHistory, replicas: Replicas) -> list[float]:
    return [op.invoked_s if fresh else replicas.converged_since(op) for op, _, fresh in history.reads]


def _losses(history: KeyHistory, fresh_s: Sequence[float]) -> Iterator[tuple[Effect, Read]]:
    """Yield each write that a read missed. `fresh_s` has the time as of which each read is fresh."""
    done = sorted(history.acknowledged, key=lambda effect: effect.write.completed_s)
    by_log = all(effect.log_index is not None for effect in done) and history.has_growing_indexes()

    def span(effect: Effect) -> tuple[float, float]:
        """Return the write's place in the log, or else in time. A write overwrites all that end before it starts."""
        index = effect.log_index or 0  # Writes with one index overlap; `linearizable` reports them.
        return (index, index + 1) if by_log else (effect.write.invoked_s, effect.write.completed_s)

    latest: list[Effect] = list(itertools.accumulate(done, partial(max, key=lambda effect: span(effect)[0])))
    for read, since_s in zip(history.reads, fresh_s, strict=True):
        count = bisect.bisect_right(done, since_s, key=lambda effect: effect.write.completed_s)
        if not count or read.value == (last := latest[count - 1]).value:
            continue
        sources = history.effects.get(read.value, ())
        later = (effect for effect in sources if not effect.acknowledged or span(effect)[1] > span(last)[0])
        if not any(effect.write.invoked_s <= read.operation.completed_s for effect in later):
            yield last, read
