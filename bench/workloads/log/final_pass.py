"""The final pass: append a marker, and read the log on every node from its start until the marker.

A node that returns the marker has caught up, so the loss of an entry shows without a fresh read or a timeout.
"""

from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import replace

from bench.checkers.calls import violation
from bench.core.evidence import Evidence
from bench.core.operations import Operation
from bench.core.phrases import counted, short
from bench.core.verdict import Anomaly, Finding, Verdict
from bench.workloads.log.requests import Read, appends_by_value, entries_of, next_start, position_of, start_of
from faults.phrases import listed

CHECK = "acknowledged_entries_survive"
MARKER = "end-"


class FinalPass:
    """The progress of each node's reader since the acknowledged append `marker`."""

    def __init__(self, history: Sequence[Operation], marker: Operation) -> None:
        self.marker, self.starts = marker, defaultdict[str, int](int)
        self.acknowledged = {value: op for value, ops in appends_by_value(history).items() for op in ops if op.ok}
        self.values = defaultdict[str, set[str]](set)
        """The values that each node has returned."""
        self.last_reads: dict[str, Operation] = {}
        for op in history:
            if isinstance(op.request, Read) and op.invoked_s >= marker.completed_s:
                self.add(op)

    def add(self, read: Operation) -> None:
        if start_of(read) <= self.starts[read.node] <= next_start(read):  # Other clients may still be reading.
            self.starts[read.node], self.last_reads[read.node] = next_start(read), read
            if read.ok:
                self.values[read.node].update(value for _, value in entries_of(read))

    def caught_up(self) -> list[str]:
        return sorted(node for node, values in self.values.items() if self.marker.request.arguments[0] in values)

    def missing(self, node: str) -> list[Operation]:
        return [op for value, op in self.acknowledged.items() if value not in self.values[node]]

    def is_at_end(self, node: str) -> bool:
        return node in self.caught_up() and self.last_reads[node].ok and not self.last_reads[node].value

    def is_finished(self, node: str) -> bool:
        """Return whether the node has no more to show. An entry without a position may still follow the marker."""
        missing = self.missing(node)
        is_lost = all(position_of(op) is not None for op in missing) and any(
            op.completed_s <= self.marker.invoked_s for op in missing
        )
        return node in self.caught_up() and (not missing or (is_lost and self.is_at_end(node)))


def _markers(evidence: Evidence) -> list[Operation]:
    """Return the acknowledged appends of the endings."""
    appends = appends_by_value(evidence.history)
    return [op for value, ops in appends.items() if value.startswith(MARKER) for op in ops if op.ok]


def unread_entries(evidence: Evidence, nodes: Collection[str], since_s: float) -> list[Read]:
    """Return the next read of each node's final pass, or none once one of them has finished it."""
    markers = [op for op in _markers(evidence) if op.invoked_s >= since_s]
    if not markers:
        return [Read(0)]
    final = FinalPass(evidence.history, max(markers, key=lambda op: op.invoked_s))
    if any(map(final.is_finished, nodes)):
        return []
    return [Read(start) for start in sorted({final.starts[node] for node in nodes})]


def next_page(read: Operation) -> Read | None:
    """Return the read that continues this one, or None if it has returned nothing."""
    return Read(next_start(read)) if next_start(read) > start_of(read) else None


def acknowledged_entries_survive(evidence: Evidence) -> Finding:
    """Check that the final pass returns every acknowledged entry. Reports UNKNOWN if no node has caught up."""
    appends = [op for ops in appends_by_value(evidence.history).values() for op in ops if op.ok]
    markers = _markers(evidence)
    if len(markers) == len(appends):
        return Finding(CHECK, Verdict.UNKNOWN, "no entry was acknowledged, so nothing was checked")
    unread = Finding(CHECK, Verdict.UNKNOWN, "the final reads did not reach the end of the log")
    if not markers:
        return unread
    final = FinalPass(evidence.history, max(markers, key=lambda op: op.invoked_s))
    for node in filter(final.is_at_end, final.caught_up()):
        if lost := [op for op in final.missing(node) if op.completed_s <= final.marker.invoked_s]:
            return _loss(min(lost, key=lambda op: op.completed_s), len(lost), final.marker, final.last_reads[node])
    if not final.caught_up() or any(map(final.missing, final.caught_up())):
        return unread
    count = counted(len(appends) - len(markers), "acknowledged entry", "acknowledged entries")
    return Finding(CHECK, Verdict.VALID, f"{count}, each read back from {listed(final.caught_up())}")


def _loss(append: Operation, count: int, marker: Operation, read: Operation) -> Finding:
    where = "" if position_of(append) is None else f" at position {append.value}"
    reason = f"{short(str(append.request.arguments[0]))!r} was acknowledged by {append.node}{where}, but {read.node} "
    reason += f"read the whole log, up to a later entry, without it; it lacks {counted(count, 'entry', 'entries')}"
    return replace(violation(CHECK, reason, append, marker, read).named(Anomaly.LOST_WRITE), rule="lost")
