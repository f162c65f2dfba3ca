"""Checks of the lists, counters and sets that clients update concurrently.

The `append`, `counter` and `set` workloads read a value and replace it by compare-and-set.
The properties checked here follow from linearizability, but need no search: they work on histories of any length and
are easy to verify by hand.
"""

import itertools
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace

from bench.checkers.calls import violation
from bench.core.evidence import Evidence
from bench.core.operations import Operation
from bench.core.phrases import counted
from bench.core.verdict import Finding, Verdict
from bench.workloads.key_value.generators import COUNTER, LIST, SET
from bench.workloads.key_value.histories import KeyHistory, Read, key_histories
from bench.workloads.key_value.requests import Cas

CHECK = "totals_add_up"

Violations = Iterator[tuple[str, Sequence[Operation]]]
"""Each violation's reason, and the operations that show it."""


def totals_add_up(evidence: Evidence) -> Finding:
    """Check that lists, counters and sets have no lost, duplicate or unexpected updates, and lists keep their order."""
    histories = [
        history
        for history in key_histories(evidence).values()
        if _kind_of(history) in RULES and {type(write.request) for write, _ in history.writes} == {Cas}
    ]
    if not histories:
        return Finding(CHECK, Verdict.SKIPPED, "no list, counter or set was changed")
    for history in histories:
        for rule in RULES[_kind_of(history)]:
            for reason, operations in rule(history):
                finding = violation(CHECK, f"{reason}, on {operations[-1].node}", *operations)
                return replace(finding, at_s=max(op.completed_s for op in operations), is_secondary=True)
    kinds = Counter(_kind_of(history).removeprefix("work_") for history in histories)
    changes = sum(len(history.acknowledged) for history in histories)
    summary = ", ".join(counted(count, kind) for kind, count in kinds.items())
    return Finding(CHECK, Verdict.VALID, f"{summary}, with {counted(changes, 'acknowledged change')}")


def _kind_of(history: KeyHistory) -> str:
    return history.key.partition("-")[0]


def _observations(history: KeyHistory) -> Iterator[tuple[Read, list[str]]]:
    """Yield each value that a read or an acknowledged change shows, with its elements."""
    for seen in (*history.reads, *(Read(change.write, change.value, True) for change in history.acknowledged)):
        yield seen, (seen.value or "").split()


def _added(value: str | None) -> str:
    return (value or "").split()[-1]


def _find_lost(history: KeyHistory) -> Violations:
    added = [(change.write, _added(change.value)) for change in history.acknowledged]
    for seen, elements in _observations(history):
        present = set(elements)
        for write, element in added if seen.is_fresh else ():
            if write.completed_s < seen.operation.invoked_s and element not in present:
                reason = f"missed write: {element} was added to {history.key}, but is missing from a later read"
                yield reason, (write, seen.operation)


def _find_unexpected(history: KeyHistory) -> Violations:
    invoked_s = {_added(value): effects[-1].write.invoked_s for value, effects in history.effects.items()}
    for seen, elements in _observations(history):
        for element in elements:
            if element not in invoked_s or invoked_s[element] > seen.operation.completed_s:
                attempts = [write for write, value in history.writes if _added(value) == element]
                why = "was refused or added only later" if attempts else "no client added"
                yield f"unexpected element: {history.key} has {element}, which {why}", (*attempts[:1], seen.operation)


def _find_duplicates(history: KeyHistory) -> Violations:
    for seen, elements in _observations(history):
        for element in (element for element, count in Counter(elements).items() if count > 1):
            yield f"write took effect twice: {history.key} has {element} twice", (seen.operation,)


def _find_reordered(history: KeyHistory) -> Violations:
    """Check that each observed list is a prefix of the longer ones."""
    by_length = sorted(_observations(history), key=lambda observation: len(observation[1]))
    for (one, shorter), (other, longer) in itertools.pairwise(by_length):
        if longer[: len(shorter)] != shorter:
            reason = f"replicas differ: {history.key} was read in two orders, and neither list is a prefix of the other"
            yield reason, (one.operation, other.operation)


def _find_wrong_counts(history: KeyHistory) -> Violations:
    """Check that a counter lies between the acknowledged and the attempted increments."""
    # A compare-and-set takes effect at most once, even if the network duplicates it.
    attempts = {effect.write for effects in history.effects.values() for effect in effects}
    for read, value, is_fresh in history.reads:
        number = int(value or "0")
        done = sum(change.write.completed_s < read.invoked_s for change in history.acknowledged)
        attempted = sum(write.invoked_s < read.completed_s for write in attempts)
        if (is_fresh and number < done) or number > attempted:
            reason = f"{history.key} was read as {number}, after at least {done} and at most {attempted} increments"
            yield f"wrong count: {reason}", (read,)


RULES: Mapping[str, Sequence[Callable[[KeyHistory], Violations]]] = {
    LIST: (_find_unexpected, _find_duplicates, _find_reordered, _find_lost),
    SET: (_find_unexpected, _find_duplicates, _find_lost),
    COUNTER: (_find_wrong_counts,),
}
"""The rules by key prefix."""
