"""The final pass: append a marker, and read the log on every node from its start until the marker.

A node that returns the marker has caught up, so a lost entry is detected without a linearizable read or a timeout.
"""

from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import replace

from bench.checkers.linearizability.calls import violation
from bench.core.evidence import Evidence
from bench.core.operations import Operation
from bench.core.text.phrases import short
from bench.core.verdict import Anomaly, CheckResult, Verdict
from bench.workloads.log.requests import (
    Read,
    acknowledged_appends,
    entries_of,
    next_start,
    position_of,
    start_of,
    value_of,
)
from faults.phrases import counted, listed

CHECK = "acknowledged_entries_survive"
MARKER = "end-"
"""The prefix of the entries that a recovery phase appends."""


class FinalPass:
    """The progress of reading the whole log back from each node at the end of a run.

    `markers` are the recovery phase's acknowledged appends. A node that returns the last marker has caught up.
    """

    def __init__(self, history: Sequence[Operation], markers: Sequence[Operation]) -> None:
        self.marker = max(markers, key=lambda op: op.invoked_s)
        self.acknowledged = {value_of(append): append for append in acknowledged_appends(history)}
        self.starts: dict[str, int] = defaultdict(int)
        """The position from which each node must be read next."""
        self.values: dict[str, set[str]] = defaultdict(set)
        """The values that each node has returned."""
        self.last_reads: dict[str, Operation] = {}
        for op in history:
            if isinstance(op.request, Read) and op.invoked_s >= self.marker.completed_s:
                self._add(op)

    def _add(self, read: Operation) -> None:
        if not start_of(read) <= self.starts[read.node] <= next_start(read):
            return  # Another client's read, elsewhere in the log.
        self.starts[read.node] = next_start(read)
        self.last_reads[read.node] = read
        if read.ok:
            self.values[read.node].update(value for _, value in entries_of(read))

    def caught_up(self) -> list[str]:
        """Return the nodes whose reads have reached the marker, the entry that the recovery phase appended last."""
        return sorted(node for node, values in self.values.items() if value_of(self.marker) in values)

    def missing(self, node: str) -> list[Operation]:
        """Return the acknowledged appends whose entries the node has not returned."""
        return [op for value, op in self.acknowledged.items() if value not in self.values[node]]

    def missing_before_marker(self, node: str) -> list[Operation]:
        """Return the `missing` appends that were acknowledged before the marker was sent."""
        return [op for op in self.missing(node) if op.completed_s <= self.marker.invoked_s]

    def is_at_end(self, node: str) -> bool:
        """Return whether the node has returned the marker, and its last read has found no further entry."""
        return node in self.caught_up() and self.last_reads[node].ok and not self.last_reads[node].value

    def is_finished(self, node: str) -> bool:
        """Return whether the node's log was read far enough to find every acknowledged entry, or to prove a loss.

        An entry that was acknowledged without a position may still follow the marker.
        """
        if node not in self.caught_up():
            return False
        missing = self.missing(node)
        if not missing:
            return True
        if any(position_of(op) is None for op in missing):
            return False
        return bool(self.missing_before_marker(node)) and self.is_at_end(node)


def _markers(evidence: Evidence) -> list[Operation]:
    """Return the acknowledged appends of the recovery phases."""
    return [append for append in acknowledged_appends(evidence.history) if value_of(append).startswith(MARKER)]


def unread_entries(evidence: Evidence, nodes: Collection[str], since_s: float) -> list[Read]:
    """Return the next reads of the log after a marker sent from `since_s` on, or [] once one of `nodes` is finished."""
    markers = [op for op in _markers(evidence) if op.invoked_s >= since_s]
    if not markers:
        return [Read(0)]
    final = FinalPass(evidence.history, markers)
    if any(final.is_finished(node) for node in nodes):
        return []
    return [Read(start) for start in sorted({final.starts[node] for node in nodes})]


def next_page(read: Operation) -> Read | None:
    """Return a request for the entries after those that `read` returned, or None if it returned no entries."""
    return Read(next_start(read)) if next_start(read) > start_of(read) else None


def acknowledged_entries_survive(evidence: Evidence) -> CheckResult:
    """Check that the final reads of the log return every acknowledged entry. Reports UNKNOWN if they are incomplete."""
    appends = acknowledged_appends(evidence.history)
    markers = _markers(evidence)
    if not appends:
        return CheckResult(CHECK, Verdict.UNKNOWN, "no entry was acknowledged, so nothing was checked")
    unread = CheckResult(CHECK, Verdict.UNKNOWN, "the final reads did not reach the end of the log")
    if not markers:
        return unread
    final = FinalPass(evidence.history, markers)
    caught_up = final.caught_up()
    for node in caught_up:
        lost = final.missing_before_marker(node)
        if lost and final.is_at_end(node):
            return _loss(lost, final.marker, final.last_reads[node])
    if not caught_up or any(final.missing(node) for node in caught_up):
        return unread
    count = counted(len(appends), "acknowledged entry", "acknowledged entries")
    return CheckResult(CHECK, Verdict.VALID, f"{count}, each read back from {listed(caught_up)}")


def _loss(lost: Sequence[Operation], marker: Operation, read: Operation) -> CheckResult:
    """Return a lost-write violation for the earliest of the `lost` appends.

    `marker` is the append that began the final pass, and `read` is the read that reached the end of the log.
    """
    append = min(lost, key=lambda op: op.completed_s)
    where = "" if position_of(append) is None else f" at position {append.value}"
    reason = f"{short(value_of(append))!r} was acknowledged by {append.node}{where}, but {read.node} "
    reason += f"read the whole log, up to a later entry, without it; it lacks {counted(len(lost), 'entry', 'entries')}"
    return replace(violation(CHECK, reason, append, marker, read).named(Anomaly.LOST_WRITE), rule="lost")
