"""The final pass: append a marker, and read the log on every node from its start until the marker.

A node that returns the marker has caught up, so the loss of an entry shows without a fresh read or a timeout.
"""

import itertools
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from bench.checkers.calls import violation
from bench.core.evidence import Evidence
from bench.core.operations import Operation
from bench.core.phrases import counted, listed, short
from bench.core.timeline import FileDamaged
from bench.core.verdict import Finding, Verdict
from bench.core.workload import FinalSteps
from bench.workloads.log.requests import Append, Read, appends_by_value, entries_of, next_start, position_of, start_of

CHECK = "acknowledged_entries_survive"
MARKER = "end-"
MAX_LEADER_CHANGES = 50
"""If the node that serves reads changed more often, followers serve them too."""


class FinalPass:
    """The progress of each node's reader since the acknowledged append `marker`."""

    def __init__(self, history: Sequence[Operation], marker: Operation) -> None:
        self.marker, self.starts = marker, defaultdict[str, int](int)
        self.acknowledged = {value: op for value, ops in appends_by_value(history).items() for op in ops if op.ok}
        self.values = defaultdict[str, set[str]](set)
        """The values that each node has returned."""
        self.last_reads: dict[str, Operation] = {}
        readers = [op.node for op in history if op.ok and isinstance(op.request, Read)]
        self._served_before = set(readers)
        self._took_turns = len(list(itertools.groupby(readers))) > MAX_LEADER_CHANGES

    def add(self, read: Operation) -> None:
        if start_of(read) <= self.starts[read.node] <= next_start(read):  # Other clients may still be reading.
            self.starts[read.node], self.last_reads[read.node] = next_start(read), read
            if read.ok:
                self.values[read.node].update(value for _, value in entries_of(read))

    def caught_up(self) -> list[str]:
        return sorted(node for node, values in self.values.items() if self.marker.request.arguments[0] in values)

    def behind(self) -> list[str]:
        """Return the nodes that should still catch up. If one node at a time serves, others may refuse by design."""
        expected = {*self.values, *(self._served_before if len(self.values) > 1 or self._took_turns else ())}
        return sorted(expected.intersection(self.last_reads).difference(self.caught_up()))

    def missing(self, node: str) -> list[Operation]:
        return [op for value, op in self.acknowledged.items() if value not in self.values[node]]

    def is_at_end(self, node: str) -> bool:
        return node in self.caught_up() and self.last_reads[node].ok and not self.last_reads[node].value

    def is_finished(self, node: str) -> bool:
        """Return whether the node has no more to show. An entry without a position may still follow the marker."""
        return node in self.caught_up() and all(
            position_of(op) is not None and self.is_at_end(node) for op in self.missing(node)
        )


def drain(evidence: Evidence, nodes: Sequence[str]) -> FinalSteps:
    for attempt, node in enumerate(itertools.cycle(nodes)):
        if (marker := (yield node, Append(f"{MARKER}{len(evidence.history)}.{attempt}"))).ok:
            break
    final = FinalPass(evidence.history, marker)
    while final.behind() or not final.caught_up() or not all(map(final.is_finished, final.caught_up())):
        for node in itertools.filterfalse(final.is_finished, nodes):
            final.add((yield node, Read(final.starts[node])))


def acknowledged_entries_survive(evidence: Evidence) -> Finding:
    """Check that the final pass returns every acknowledged entry. Reports UNKNOWN if a node has not caught up."""
    appends = [op for ops in appends_by_value(evidence.history).values() for op in ops if op.ok]
    markers = [op for op in appends if str(op.request.arguments[0]).startswith(MARKER)]
    if len(markers) == len(appends):
        return Finding(CHECK, Verdict.UNKNOWN, "no entry was acknowledged, so nothing was checked")
    unread = Finding(CHECK, Verdict.UNKNOWN, "the final reads did not reach the end of the log")
    if not markers:
        return unread
    final = FinalPass(evidence.history, max(markers, key=lambda op: op.invoked_s))
    for op in evidence.history:
        if isinstance(op.request, Read) and op.invoked_s >= final.marker.completed_s:
            final.add(op)
    for node in filter(final.is_at_end, final.caught_up()):
        if lost := [op for op in final.missing(node) if op.completed_s <= final.marker.invoked_s]:
            return _loss(min(lost, key=lambda op: op.completed_s), len(lost), final.marker, final.last_reads[node])
    damaged = {damage.node for damage in evidence.records(FileDamaged)}  # These may refuse, or stop following.
    if behind := sorted({*final.behind()} - damaged if final.caught_up() else final.last_reads):
        reason = f"{listed(behind)} did not read up to the entry that {final.marker.node} acknowledged last"
        why = final.last_reads[behind[0]].reason or f"nothing came from position {final.starts[behind[0]]}"
        return Finding(CHECK, Verdict.UNKNOWN, f"{reason} ({why}); if that takes longer, raise --patience")
    if not final.caught_up() or any(map(final.missing, final.caught_up())):
        return unread
    count = counted(len(appends) - len(markers), "acknowledged entry", "acknowledged entries")
    return Finding(CHECK, Verdict.VALID, f"{count}, each read back from {listed(final.caught_up())}")


def _loss(append: Operation, count: int, marker: Operation, read: Operation) -> Finding:
    where = "" if position_of(append) is None else f" at position {append.value}"
    reason = f"{short(str(append.request.arguments[0]))!r} was acknowledged by {append.node}{where}, but {read.node} "
    reason += f"read the whole log, up to a later entry, without it; it lacks {counted(count, 'entry', 'entries')}"
    return replace(violation(CHECK, f"lost write: {reason}", append, marker, read), rule="lost")
