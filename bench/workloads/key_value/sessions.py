"""Guarantees that hold even with stale reads: written values, monotonic reads and atomic reads.

A stale read returns any earlier state, and a batch read sees that state at a single instant. If the system claims
`monotonic_reads`, the state never goes back within one incarnation of a node.

The value that a read returns bounds the log index it was served at: from the index of that value's write until the
next acknowledged write of the key. Without indexes, the times of these two writes are the bounds. A value that was
written twice gives no bound. Neither does a missing key, if it may have been deleted.
"""

import bisect
import itertools
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache
from typing import NamedTuple

from bench.checkers.linearizability.calls import violation
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation
from bench.core.text.phrases import focused
from bench.core.values import quoted, shown
from bench.core.verdict import Anomaly, CheckResult, Verdict, passed
from bench.workloads.key_value.anomalies import classify_wrong_read
from bench.workloads.key_value.durability import diverged_copies
from bench.workloads.key_value.freshness import Replicas
from bench.workloads.key_value.histories import KeyHistory, key_histories
from bench.workloads.key_value.requests import Cas, Get, GetAll
from faults.phrases import counted, listed


class Validity(NamedTuple):
    """The inclusive range of log indexes, or else of times, at which a key may have had a value."""

    first: float
    last: float
    overwritten_s: float = 0.0
    """When the write after `last` was invoked. It bounds no earlier read: after a data loss it may reuse an index."""


UNBOUNDED = Validity(0, math.inf)
WITH_BOUND = "returned a value that identifies its write"


class BoundedRead(NamedTuple):
    """A successful read, with the range of log indexes, or else of times, in which each key had the returned value."""

    operation: Operation
    spans: Mapping[str, Validity]
    first: float
    last: float
    """`first` and `last` bound the indexes or times at which all keys had their values."""

    @property
    def newest_key(self) -> str:
        """The key whose value was written last, which sets `first`."""
        return max(self.spans, key=lambda key: self.spans[key].first)

    @property
    def oldest_key(self) -> str:
        """The key whose value was overwritten first, which sets `last`."""
        return min(self.spans, key=lambda key: self.spans[key].last)


def stale_reads_were_written(evidence: Evidence) -> CheckResult:
    """Check that each local read returns the value of a write that may have taken effect by then."""
    check = "stale_reads_were_written"
    histories = key_histories(evidence)
    reads = [op for history in histories.values() for op in history.reads if op.request.access is Access.STALE_READ]
    # At most one compare-and-set can succeed for each key and expected index.
    winners = {
        (op.request.key, op.request.expected_index): op
        for op in evidence.history
        if op.ok and isinstance(op.request, Cas)
    }
    for read in sorted(reads, key=lambda read: read.completed_s):
        history = histories[read.request.objects[0]]
        sources = [effect.write for effect in history.effects.get(read.value, ())]
        if read.value is not None and not any(write.invoked_s <= read.completed_s for write in sources):
            was_refused = not sources and any(value == read.value for _, value in history.writes)
            named = classify_wrong_read(check, evidence, read) if was_refused else None
            return named or _unwritten_value(check, history.key, read, sources)
        if len(sources) != 1 or not isinstance(sources[0].request, Cas):
            continue
        write = sources[0]
        cas = sources[0].request
        winner = winners.setdefault((cas.key, cas.expected_index), write)
        may_recur = not cas.expected_index and None in history.effects  # A deletion restores the index 0.
        if winner.request != cas and not may_recur:
            reason = f"{read.node} returned {shown(cas.key)} from a compare-and-set that lost to another"
            result = violation(check, reason, write, winner, read).named(Anomaly.DIRTY_READ)
            return replace(result, is_secondary=True)
    return passed(check, len(reads), f"{counted(len(reads), 'local read')}, all of written values", "no local read")


def _unwritten_value(check: str, key: str, read: Operation, later_writes: Sequence[Operation]) -> CheckResult:
    why = "no client wrote"
    if later_writes:
        why = f"was not written until {min(write.invoked_s for write in later_writes):.4f}"
    reason = f"{read.node} read {shown(key)} = {quoted(read.value)} at {read.completed_s:.4f}, which {why}"
    return violation(check, reason, read).named(Anomaly.UNWRITTEN_VALUE)


def reads_never_go_back(evidence: Evidence) -> CheckResult:
    """Check that successive reads from one incarnation of a node never return an older state, if that is claimed."""
    check = "reads_never_go_back"
    claim = evidence.guarantees.get("monotonic_reads", "none")
    if claim == "none":
        return CheckResult(check, Verdict.SKIPPED, "the system config does not claim monotonic_reads")
    reads = list(_bounded_reads(evidence, Get, GetAll))
    if claim == "stale":  # A node may forward a linearizable read, whose result then says nothing about its own state.
        reads = [read for read in reads if read.operation.request.access is Access.STALE_READ]
    replicas = evidence.derive(Replicas)
    by_completion = iter(sorted(reads, key=lambda read: read.operation.completed_s))
    newest: dict[tuple[str, int] | None, BoundedRead] = {}
    earlier = next(by_completion, None)
    for read in sorted(reads, key=lambda read: read.operation.invoked_s):
        while earlier is not None and earlier.operation.completed_s < read.operation.invoked_s:
            incarnation = replicas.incarnation(earlier.operation)
            if incarnation is not None and (incarnation not in newest or newest[incarnation].first < earlier.first):
                newest[incarnation] = earlier
            earlier = next(by_completion, None)
        former = newest.get(replicas.incarnation(read.operation))
        if former is not None and read.last < former.first:
            reason = f"{read.operation.node} returned a value written {_at(former.first, evidence)}, "
            reason += f"then one last valid {_at(read.last, evidence)}"
            keys = read.oldest_key, former.newest_key
            result = violation(check, reason, focused(former.operation, keys), focused(read.operation, keys))
            return replace(result.named(Anomaly.NON_MONOTONIC_READ), is_secondary=True)
    count = sum(read.first > 0 for read in reads)
    return passed(check, count, f"{counted(count, 'read')}, monotonic on each node", f"no read {WITH_BOUND}")


def batch_reads_are_atomic(evidence: Evidence) -> CheckResult:
    """Check that each batch read returns values that existed together at one instant."""
    check = "batch_reads_are_atomic"
    is_excluded = evidence.derive(Replicas).is_excluded  # A filtered copy lacks some keys at every instant.
    reads = [read for read in _bounded_reads(evidence, GetAll) if not is_excluded(read.operation)]
    for read in reads:
        if read.first > read.last:
            keys = (read.oldest_key, read.newest_key)
            older, newer = (quoted(key, *keys) for key in keys)
            reason = f"{read.operation.node} returned a value of {newer} written {_at(read.first, evidence)}, "
            reason += f"together with a value of {older} that was last current {_at(read.last, evidence)}"
            result = violation(check, reason, focused(read.operation, keys))
            if any(copy.nodes[0] == read.operation.node for copy in diverged_copies(evidence)):
                # `acknowledged_writes_survive` reports that cause, with both values.
                return replace(result.named(Anomaly.FRACTURED_READ), is_secondary=True)
            return _as_skipped_write(result, read, read.oldest_key, evidence) or result.named(Anomaly.FRACTURED_READ)
    count = sum(read.first > 0 and len(read.spans) > 1 for read in reads)
    return passed(check, count, f"{counted(count, 'read')} of several keys, all atomic", f"no batch read {WITH_BOUND}")


def _as_skipped_write(result: CheckResult, read: BoundedRead, key: str, evidence: Evidence) -> CheckResult | None:
    """Return a non-atomic batch read's violation, reclassified if the node never applied a write to `key`, or None.

    The evidence is that the node returned a later state before the read began. If another node has the write, the
    replicas have diverged.
    """
    op = read.operation
    replicas = evidence.derive(Replicas)
    reads = _bounded_reads(evidence, Get, GetAll)
    stale = [other for other in reads if other.operation.request.access is Access.STALE_READ]
    own = (other for other in stale if replicas.incarnation(other.operation) == replicas.incarnation(op))
    if not any(other.operation.completed_s < op.invoked_s and other.first > read.last for other in own):
        return None
    nearby = (other for other in stale if other.operation.node != op.node and key in other.spans)
    current_nodes = sorted({other.operation.node for other in nearby if other.spans[key].first > read.spans[key].first})
    if not current_nodes:
        return replace(result.named(Anomaly.FRACTURED_READ), is_secondary=True)  # The write may be lost everywhere.
    reason = f"{result.reason}; so it has skipped a write, unlike {listed(current_nodes)}"
    return replace(result, reason=reason).named(Anomaly.DIVERGED_REPLICAS)


def _has_indexes(evidence: Evidence) -> bool:
    return any(op.modify_index for op in evidence.history if op.ok and op.request.access is Access.WRITE)


def _at(bound: float, evidence: Evidence) -> str:
    return f"at index {bound:.0f}" if _has_indexes(evidence) else f"at {bound:.4f}"


def _bounded_reads(evidence: Evidence, *kinds: type[Get | GetAll]) -> Iterator[BoundedRead]:
    spans_of = cache(_spans_in_log if _has_indexes(evidence) else _spans_in_time)
    histories = key_histories(evidence)
    for read in evidence.history:
        if read.ok and isinstance(read.request, kinds):
            values = {read.request.key: read.value} if isinstance(read.request, Get) else read.values
            bounds = {key: spans_of(histories[key]).get(values.get(key), UNBOUNDED) for key in read.request.objects}
            first = max((span.first for span in bounds.values()), default=0)
            overwritten = (span for span in bounds.values() if span.overwritten_s <= read.completed_s)
            last = min((span.last for span in overwritten), default=math.inf)
            yield BoundedRead(read, bounds, first, last)


def _spans_in_log(history: KeyHistory) -> dict[str | None, Validity]:
    """Return the range of log indexes in which the key had each value, where known. None stands for an absent key."""
    if not history.has_growing_indexes():
        return {}
    written = sorted(
        (effect.log_index, effect.write.invoked_s) for effect in history.acknowledged if effect.log_index is not None
    )

    def span_from(index: int) -> Validity:
        place = bisect.bisect_right(written, (index, math.inf))
        if place == len(written):
            return Validity(index, math.inf)
        next_index, overwritten_s = written[place]
        return Validity(index, next_index - 1, overwritten_s)

    spans: dict[str | None, Validity] = {}
    if None not in history.effects:  # The key was never deleted.
        spans[None] = span_from(0)
    for value, effects in history.effects.items():
        index, *others = {effect.log_index for effect in effects}
        if value is not None and index is not None and not others:
            spans[value] = span_from(index)
    return spans


def _spans_in_time(history: KeyHistory) -> dict[str | None, Validity]:
    """Return when the key may have had each value: from its write's invocation until a later write is acknowledged."""
    writes = sorted((effect.write for effect in history.acknowledged), key=lambda write: write.invoked_s)
    completions_s = (write.completed_s for write in reversed(writes))
    first_completed_s = list(itertools.accumulate(completions_s, min, initial=math.inf))[::-1]

    def replaced_s(written_s: float) -> float:
        return first_completed_s[bisect.bisect_right(writes, written_s, key=lambda write: write.invoked_s)]

    spans: dict[str | None, Validity] = {}
    if None not in history.effects:  # The key was never deleted.
        spans[None] = Validity(0, replaced_s(-math.inf))
    for value, (effect, *others) in history.effects.items():
        if value is not None and not others:
            last_s = replaced_s(effect.write.completed_s) if effect.acknowledged else math.inf
            spans[value] = Validity(effect.write.invoked_s, last_s)
    return spans
