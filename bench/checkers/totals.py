"""Checks of the lists, counters and sets that clients update concurrently.

The `append`, `counter` and `set` workloads (`bench.core.workload`) read a value and replace it by compare-and-set.
The properties checked here follow from linearizability, but need no search: they work on histories of any length and
are easy to verify by hand.
"""

from __future__ import annotations

import itertools
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from bench.checkers.clocks import fresh_reads
from bench.checkers.fault_coverage import duplicated_writes
from bench.checkers.stable_storage import assumes_stable_storage
from bench.core.evidence import Evidence
from bench.core.operations import Cas, Delete, Get, Operation, Outcome, Put
from bench.core.phrases import counted
from bench.core.timeline import line
from bench.core.verdict import Finding, Verdict
from bench.core.workload import COUNTER, LIST, SET

CHECK = "totals_add_up"


class Change(NamedTuple):
    """An attempt to add an element or increment a counter."""

    operation: Operation
    element: str
    maybe_applied: bool
    acknowledged: bool


class Observation(NamedTuple):
    """A value, as shown by a read or an acknowledged change."""

    operation: Operation
    elements: Sequence[str]
    is_fresh: bool
    """Whether it must include all changes acknowledged before the operation was invoked."""


class Violation(NamedTuple):
    reason: str
    operations: tuple[Operation, ...]


class KeyHistory(NamedTuple):
    """The changes and observations of one key."""

    key: str
    changes: Sequence[Change]
    seen: Sequence[Observation]


@assumes_stable_storage
def totals_add_up(evidence: Evidence) -> Finding:
    """Check that lists, counters and sets have no lost, duplicate or unexpected updates, and lists keep their order."""
    histories = list(_key_histories(evidence))
    for history in histories:
        for rule in RULES[_kind_of(history.key)]:
            for violation in rule(history):
                at_s = max(operation.completed_s for operation in violation.operations)
                return Finding(
                    CHECK, Verdict.INVALID, violation.reason, at_s, tuple(map(line, violation.operations))
                ).about(*violation.operations)
    if not histories:
        return Finding(CHECK, Verdict.VALID, "no list, counter or set was changed")
    kinds = Counter(_kind_of(history.key) for history in histories)
    changes = sum(change.acknowledged for history in histories for change in history.changes)
    summary = ", ".join(counted(count, kind.removeprefix("work.")) for kind, count in kinds.items())
    return Finding(CHECK, Verdict.VALID, f"{summary}, with {counted(changes, 'acknowledged change')}")


def _kind_of(key: str) -> str:
    return key.partition("-")[0]


def _key_histories(evidence: Evidence) -> Iterator[KeyHistory]:
    """Yield the history of each list, counter or set key that had only reads and compare-and-sets."""
    fresh = fresh_reads(evidence)
    duplicated = duplicated_writes(evidence)
    by_key: dict[str, list[Operation]] = defaultdict(list)
    for part in evidence.single_key_operations:
        assert isinstance(part.request, Put | Cas | Delete | Get)
        if _kind_of(part.request.key) in RULES:
            by_key[part.request.key].append(part)
    for key, parts in by_key.items():
        changes = [_change(part, duplicated(part)) for part in parts if isinstance(part.request, Cas)]
        reads = [part for part in parts if isinstance(part.request, Get)]
        if changes and len(changes) + len(reads) == len(parts):
            yield KeyHistory(key, changes, [*_observe_reads(reads, fresh), *_observe_changes(changes)])


def _change(operation: Operation, duplicated: bool) -> Change:
    assert isinstance(operation.request, Cas)
    refused = operation.outcome is Outcome.FAILED and not duplicated
    element = operation.request.value.split()[-1]
    return Change(operation, element, not refused, operation.outcome is Outcome.OK)


def _observe_reads(reads: Iterable[Operation], fresh: Callable[[Operation], bool]) -> Iterator[Observation]:
    for read in reads:
        if read.outcome is Outcome.OK:
            assert isinstance(read.request, Get)
            yield Observation(read, (read.value or "").split(), fresh(read))


def _observe_changes(changes: Iterable[Change]) -> Iterator[Observation]:
    for change in changes:
        if change.acknowledged:
            assert isinstance(change.operation.request, Cas)
            yield Observation(change.operation, change.operation.request.value.split(), True)


# Rules


def _find_lost(history: KeyHistory) -> Iterator[Violation]:
    for seen in history.seen:
        if seen.is_fresh:
            present = set(seen.elements)
            for change in history.changes:
                before = change.acknowledged and change.operation.completed_s < seen.operation.invoked_s
                if before and change.element not in present:
                    reason = f"{change.element} was added to {history.key}, but is missing from a later read"
                    yield Violation(reason, (change.operation, seen.operation))


def _find_unexpected(history: KeyHistory) -> Iterator[Violation]:
    invoked_s = {change.element: change.operation.invoked_s for change in history.changes if change.maybe_applied}
    for seen in history.seen:
        for element in seen.elements:
            if element not in invoked_s or invoked_s[element] > seen.operation.completed_s:
                attempts = [change.operation for change in history.changes if change.element == element]
                why = "was refused or added only later" if attempts else "no client added"
                yield Violation(f"{history.key} has {element}, which {why}", (*attempts[:1], seen.operation))


def _find_duplicates(history: KeyHistory) -> Iterator[Violation]:
    for seen in history.seen:
        duplicates = [element for element, count in Counter(seen.elements).items() if count > 1]
        if duplicates:
            yield Violation(f"{history.key} has {duplicates[0]} twice, which was added once", (seen.operation,))


def _find_reordered(history: KeyHistory) -> Iterator[Violation]:
    """Check that each observed list is a prefix of the longer ones."""
    by_length = sorted(history.seen, key=lambda seen: len(seen.elements))
    for shorter, longer in itertools.pairwise(by_length):
        if longer.elements[: len(shorter.elements)] != shorter.elements:
            reason = f"{history.key} was read in two orders, and neither list is a prefix of the other"
            yield Violation(reason, (shorter.operation, longer.operation))


def _find_wrong_counts(history: KeyHistory) -> Iterator[Violation]:
    """Check that a counter lies between the acknowledged and the attempted increments."""
    for seen in history.seen:
        number, read = int(seen.elements[0]) if seen.elements else 0, seen.operation
        if isinstance(read.request, Cas):
            continue
        done = sum(change.acknowledged and change.operation.completed_s < read.invoked_s for change in history.changes)
        attempted = sum(
            change.maybe_applied and change.operation.invoked_s < read.completed_s for change in history.changes
        )
        if (seen.is_fresh and number < done) or number > attempted:
            reason = f"{history.key} was read as {number}, after at least {done} and at most {attempted} increments"
            yield Violation(reason, (read,))


Rule = Callable[[KeyHistory], Iterator[Violation]]
RULES: Mapping[str, Sequence[Rule]] = {
    LIST: (_find_unexpected, _find_duplicates, _find_reordered, _find_lost),
    SET: (_find_unexpected, _find_duplicates, _find_lost),
    COUNTER: (_find_wrong_counts,),
}
"""The rules by key prefix."""
