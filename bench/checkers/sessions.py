"""Guarantees that hold even with stale reads: monotonic reads, atomic batch reads and exactly-once retries.

A stale read returns the state that its node has applied. That state never goes back within one incarnation, and a
batch read sees it at a single instant.

The value that a read returns bounds the log index it was served at: from the index of that value's write until the
next acknowledged write of the key. A value that was written twice gives no bound. Neither does a missing key, if it may
have been deleted.
"""

from __future__ import annotations

import bisect
import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from bench.checkers.clocks import fresh_reads
from bench.checkers.fault_coverage import duplicated_writes
from bench.checkers.stable_storage import assumes_stable_storage
from bench.core.evidence import STARTS, Evidence
from bench.core.operations import Cas, Delete, Get, GetAll, Operation, Outcome, Put
from bench.core.phrases import counted
from bench.core.timeline import line
from bench.core.verdict import Finding, Verdict

RESTART_EVENTS = ("kill", "died", "shut_down", "restart", "start")
"""Events after which a node may serve older data than before."""


class Span(NamedTuple):
    """The inclusive range of log indexes at which a key may have had a value."""

    first: int
    last: float


UNBOUNDED = Span(0, math.inf)


class Read(NamedTuple):
    """A successful read, with the bounds that each key puts on the node's applied index."""

    operation: Operation
    spans: Mapping[str, Span]

    @property
    def first(self) -> int:
        return max((span.first for span in self.spans.values()), default=0)

    @property
    def last(self) -> float:
        return min((span.last for span in self.spans.values()), default=math.inf)


@assumes_stable_storage
def reads_never_go_back(evidence: Evidence) -> Finding:
    """Check that successive reads from one incarnation of a node never return an older state."""
    check = "reads_never_go_back"
    reads, incarnations = _reads(evidence), _incarnations(evidence)
    by_invocation = sorted(reads, key=lambda read: read.operation.invoked_s)
    by_completion = iter(sorted(reads, key=lambda read: read.operation.completed_s))
    newest: dict[tuple[str, int], Read] = {}
    earlier = next(by_completion, None)
    for read in by_invocation:
        while earlier is not None and earlier.operation.completed_s < read.operation.invoked_s:
            incarnation = incarnations.of(earlier.operation)
            if incarnation is not None and (incarnation not in newest or newest[incarnation].first < earlier.first):
                newest[incarnation] = earlier
            earlier = next(by_completion, None)
        incarnation = incarnations.of(read.operation)
        former = newest.get(incarnation) if incarnation is not None else None
        if former is not None and read.last < former.first:
            reason = f"{read.operation.node} returned a value written at index {former.first}, then one last valid "
            reason += f"at index {read.last:g}"
            shown = (line(former.operation), line(read.operation))
            return Finding(check, Verdict.INVALID, reason, read.operation.completed_s, shown).about(
                former.operation, read.operation
            )
    return Finding(check, Verdict.VALID, f"{counted(len(reads), 'read')}, monotonic on each node")


@assumes_stable_storage
def batch_reads_are_atomic(evidence: Evidence) -> Finding:
    """Check that each batch read returns values that existed together at one instant."""
    check = "batch_reads_are_atomic"
    reads = [read for read in _reads(evidence) if isinstance(read.operation.request, GetAll)]
    for read in reads:
        if read.first > read.last:
            newer = max(read.spans, key=lambda key: read.spans[key].first)
            older = min(read.spans, key=lambda key: read.spans[key].last)
            reason = f"{read.operation.node} returned {newer} as written at index {read.first}, but {older} as "
            reason += f"last valid at index {read.last:g}"
            return Finding(check, Verdict.INVALID, reason, read.operation.completed_s, (line(read.operation),)).about(
                read.operation
            )
    return Finding(check, Verdict.VALID, f"{counted(len(reads), 'read')} of several keys, all atomic")


@assumes_stable_storage
def retried_writes_take_effect_once(evidence: Evidence) -> Finding:
    """Check that a retried write with a request ID takes effect at most once (thesis 6.3).

    Its value must not reappear after being overwritten, and must never appear if the write was refused.
    """
    check = "retried_writes_take_effect_once"
    writers = Counter(
        (_key(part), _written_value(part))
        for part in evidence.single_key_operations
        if not isinstance(part.request, Get)
    )
    retried = {
        (_key(part), _written_value(part)): part
        for part in evidence.single_key_operations
        if len(part.tries) > 1 and part.decided and writers[_key(part), _written_value(part)] == 1
    }
    fresh = fresh_reads(evidence)
    overwritten = _AcknowledgedWrites(evidence.single_key_operations)
    for read in evidence.single_key_operations:
        if not isinstance(read.request, Get) or read.outcome is not Outcome.OK or read.value is None:
            continue
        write = retried.get((read.request.key, read.value))
        if write is not None and (why := overwritten.why_invisible(write, read, fresh(read))):
            reason = f"{read.request.key} = {read.value!r} was sent {len(write.tries)} times, {why}, but was read at "
            reason += f"{read.completed_s:.4f}"
            return Finding(check, Verdict.INVALID, reason, read.completed_s, (line(write), line(read))).about(
                write, read
            )
    return Finding(check, Verdict.VALID, f"{counted(len(retried), 'retried write')}, none applied twice")


class _AcknowledgedWrites:
    """The acknowledged writes by key, for finding overwritten values."""

    def __init__(self, parts: Iterable[Operation]) -> None:
        self._by_key: dict[str, list[Operation]] = defaultdict(list)
        for part in parts:
            if not isinstance(part.request, Get) and part.outcome is Outcome.OK and part.modify_index is not None:
                self._by_key[_key(part)].append(part)

    def why_invisible(self, write: Operation, read: Operation, is_fresh: bool) -> str:
        """Return why the read must not see the write's value, or an empty string."""
        if write.outcome is Outcome.FAILED:
            return f"was refused ({write.reason})"
        later = [
            other
            for other in self._by_key[_key(write)]
            if is_fresh
            and (other.modify_index or 0) > (write.modify_index or math.inf)
            and other.completed_s < read.invoked_s
        ]
        return f"was overwritten at index {later[0].modify_index}" if later else ""


class _Versions:
    """The log indexes of one key's values."""

    def __init__(self) -> None:
        self._indexes_by_value: dict[str, set[int | None]] = defaultdict(set)
        self._write_indexes: list[int] = []
        self._may_be_deleted = False

    def add(self, value: str | None, index: int | None) -> None:
        """Record a write that may have taken effect. `index` is None if unknown."""
        if value is None:
            self._may_be_deleted = True
        else:
            self._indexes_by_value[value].add(index)
        if index is not None:
            bisect.insort(self._write_indexes, index)

    def span(self, value: str | None) -> Span:
        if value is None:
            return UNBOUNDED if self._may_be_deleted else Span(0, self._before_next(0))
        indexes = self._indexes_by_value.get(value, {None})
        if len(indexes) > 1 or None in indexes:
            return UNBOUNDED
        (index,) = indexes
        assert index is not None
        return Span(index, self._before_next(index))

    def _before_next(self, index: int) -> float:
        place = bisect.bisect_right(self._write_indexes, index)
        return self._write_indexes[place] - 1 if place < len(self._write_indexes) else math.inf


def _reads(evidence: Evidence) -> list[Read]:
    """Return the successful reads in history order."""
    duplicated = duplicated_writes(evidence)
    versions: dict[str, _Versions] = defaultdict(_Versions)
    for part in evidence.single_key_operations:
        if not isinstance(part.request, Get):
            for index in _indexes(part, duplicated(part)):
                versions[_key(part)].add(_written_value(part), index)
    reads = [operation for operation in evidence.history if isinstance(operation.request, Get | GetAll)]
    return [
        Read(read, {key: versions[key].span(value) for key, value in _read_values(read)})
        for read in reads
        if read.outcome is Outcome.OK
    ]


def _read_values(read: Operation) -> Iterator[tuple[str, str | None]]:
    if isinstance(read.request, Get):
        yield read.request.key, read.value
    elif isinstance(read.request, GetAll):
        yield from ((key, read.values.get(key)) for key in read.request.keys)


def _indexes(write: Operation, duplicated: bool) -> Iterator[int | None]:
    """Yield the log index of each possible effect of the write, or None if it is unknown."""
    if write.outcome is not Outcome.FAILED:
        yield write.modify_index if write.outcome is Outcome.OK else None
    if duplicated:
        yield None


def _key(part: Operation) -> str:
    assert isinstance(part.request, Put | Cas | Delete)
    return part.request.key


def _written_value(write: Operation) -> str | None:
    return write.request.value if isinstance(write.request, Put | Cas) else None


class _Incarnations:
    """The boundaries between the incarnations of each node."""

    def __init__(self, began_s: Mapping[str, Iterable[float]]) -> None:
        self._began_s = {node: sorted(times) for node, times in began_s.items()}

    def of(self, operation: Operation) -> tuple[str, int] | None:
        """Return the incarnation that served the operation, or None if the node may have restarted during it."""
        began_s = self._began_s.get(operation.node, [])
        before = bisect.bisect_right(began_s, operation.invoked_s)
        if before != bisect.bisect_right(began_s, operation.completed_s):
            return None
        return operation.node, before


def _incarnations(evidence: Evidence) -> _Incarnations:
    began_s: dict[str, list[float]] = defaultdict(list)
    for record in evidence.timeline:
        if record["event"] in RESTART_EVENTS:
            began_s[record["node"]].append(record["at_s"])
    for node, trace in evidence.traces.items():
        began_s[node] += [record["at_s"] for record in trace if record["event"] in STARTS]
    return _Incarnations(began_s)
