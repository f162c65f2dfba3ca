"""The checks that all responses describe one log.

An acknowledgement or a read claims that an entry is at a position. A read also claims that the positions which it
passed over are empty. All claims must agree, whatever their times. A gap or a lagging replica is not a violation.
"""

import bisect
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from bench.checkers.fault_coverage import duplicated_writes
from bench.checkers.linearizability.calls import violation
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome
from bench.core.text.phrases import short
from bench.core.verdict import Anomaly, CheckResult, passed
from bench.workloads.log.requests import appends_by_value, entries_of, next_start, position_of, start_of, value_of
from faults.phrases import counted

CHECK = "entries_keep_their_positions"
ANOMALIES = {
    "lost": Anomaly.LOST_WRITE,
    "failed": Anomaly.FAILED_WRITE_APPLIED,
    "duplicated": Anomaly.DUPLICATE_WRITE,
    "diverged": Anomaly.DIVERGED_REPLICAS,
    "went back": Anomaly.NON_MONOTONIC_READ,
}


class ObservedEntry(NamedTuple):
    """The value that an acknowledgement or a read has reported at a position."""

    op: Operation
    position: int
    value: str | None
    """None if a read passed over the position."""

    @property
    def is_read(self) -> bool:
        return bool(entries_of(self.op))

    def __str__(self) -> str:
        if self.value is None:
            return f"a read through {self.op.node} went past position {self.position} without an entry there"
        verb = "read" if self.is_read else "acknowledged"
        return f"{self.op.node} {verb} {short(self.value)!r} at position {self.position}"


def _claims_of(op: Operation) -> list[ObservedEntry]:
    """Return the entries that an operation has reported with their positions."""
    position = position_of(op)
    if position is not None:
        return [ObservedEntry(op, position, value_of(op))]
    return [ObservedEntry(op, position, value) for position, value in entries_of(op)]


def entries_were_appended(evidence: Evidence) -> CheckResult:
    """Check that every entry read comes from an append that had been sent, and had not definitely failed."""
    check = "entries_were_appended"
    appends = appends_by_value(evidence.history)
    duplicated = duplicated_writes(evidence)
    count = 0
    for read in evidence.history:
        for position, value in entries_of(read):
            count += 1
            sent = [op for op in appends.get(value, ()) if op.invoked_s <= read.completed_s]
            if not sent:
                reason = f"{ObservedEntry(read, position, value)}, but no client had sent it"
                return _anomaly("unsent", reason, read, check=check)
            if all(op.outcome is Outcome.FAILED and not duplicated(op) for op in sent):
                entry = ObservedEntry(read, position, value)
                reason = f"{entry}, but its append to {sent[0].node} failed ({sent[0].reason})"
                return _anomaly("failed", reason, sent[0], read, check=check)
    reason = f"{counted(count, 'entry', 'entries')} read, each sent by a client"
    return passed(check, count, reason, "no entry was read")


def entries_keep_their_positions(evidence: Evidence) -> CheckResult:
    """Check that each position has one entry, each entry has one position, and clients keep their order."""
    log = _Log(evidence)
    first_of_each = [next(anomalies, None) for anomalies in (log.reversals(), log.conflicts(), log.copies())]
    if found := [result for result in first_of_each if result is not None]:
        return min(found, key=lambda result: result.at_s or 0.0)
    if reordering := next(log.reorderings(), None):  # Last, because a lost tail also makes positions go back.
        return reordering
    count = len(log.at)
    return passed(CHECK, count, f"all responses agree on {counted(count, 'position')}", "no response has a position")


class _Log:
    """The entries that reads and acknowledgements reported at each log position, and their contradictions."""

    def __init__(self, evidence: Evidence) -> None:
        history = sorted(evidence.history, key=lambda op: op.completed_s)
        self._appends = appends_by_value(history)
        self._duplicated = duplicated_writes(evidence)
        self._reads = [op for op in history if entries_of(op)]
        self.at: dict[int, list[ObservedEntry]] = defaultdict(list)
        """The claims about each position that has an entry, oldest first."""
        self._places: dict[str | None, dict[int, ObservedEntry]] = defaultdict(dict)
        """The first claim of each value at each of its positions."""
        for op in history:
            for claim in _claims_of(op):
                self.at[claim.position].append(claim)
                self._places[claim.value].setdefault(claim.position, claim)

    def reversals(self) -> Iterator[CheckResult]:
        """Yield a violation for each entry that a read returned out of order, or from before the requested position."""
        for read in self._reads:
            least = start_of(read)
            for position, value in entries_of(read):
                if position < least:
                    reason = f"{ObservedEntry(read, position, value)}, when position {least} or later was expected"
                    yield _anomaly("went back", reason, read)
                least = position + 1

    def conflicts(self) -> Iterator[CheckResult]:
        """Yield a violation for each log position on whose entry two responses disagree."""
        positions = sorted(self.at)
        passed_over: dict[int, list[ObservedEntry]] = defaultdict(list)
        for read in self._reads:
            first = bisect.bisect_left(positions, start_of(read))
            end = bisect.bisect_left(positions, next_start(read))
            returned = {position for position, _ in entries_of(read)}
            for position in set(positions[first:end]) - returned:
                passed_over[position].append(ObservedEntry(read, position, None))
        for position in positions:
            claims = self.at[position] + passed_over.get(position, [])
            if len({claim.value for claim in claims}) > 1:
                yield self._conflict(sorted(claims, key=lambda claim: claim.op.completed_s))

    def _conflict(self, claims: Sequence[ObservedEntry]) -> CheckResult:
        """Classify conflicting reports of one position as a lost, moved, skipped or diverged entry.

        An acknowledged entry is lost or moved if no node's last read has it at that position.
        """
        last_read = {claim.op.node: claim.value for claim in claims if claim.is_read}
        entries = [claim for claim in claims if claim.value is not None]
        gone = [claim for claim in entries if claim.value not in last_read.values() and self._acknowledgement(claim)]
        # An acknowledgement shows a loss better than a read does.
        first = min(gone, key=lambda claim: claim.is_read, default=entries[0])
        other = next(claim for claim in claims if claim.value != first.value)
        if not gone:
            return self._result("skipped" if other.value is None else "diverged", first, other, claims)
        if elsewhere := [claim for claim in self._places[first.value].values() if claim.position != first.position]:
            return self._result("moved", first, elsewhere[0], claims)
        return self._result("lost", first, other, claims)

    def copies(self) -> Iterator[CheckResult]:
        """Yield a violation for each value seen at more positions than it has appends that may have succeeded."""
        for value, places in self._places.items():
            appends = self._appends.get(value or "", [])
            sent = [op for op in appends if op.outcome is not Outcome.FAILED]
            if not sent or len(places) <= len(sent) or any(self._duplicated(op) for op in appends):
                continue
            first, *_, last = places.values()
            claims = [claim for position in places for claim in self.at[position]]
            read_at = {claim.position for claim in claims if claim.value == value and claim.is_read}
            is_duplicated = len(read_at) > len(sent) and all(claim.value == value for claim in claims)
            yield self._result("duplicated" if is_duplicated else "moved", first, last, claims)

    def reorderings(self) -> Iterator[CheckResult]:
        """Yield a violation wherever the log has a client's successive acknowledged appends in reverse order."""
        latest: dict[tuple[int, str], tuple[Operation, ObservedEntry]] = {}
        for value, (append, *repeats) in self._appends.items():
            places = self._places.get(value, {})
            if not append.ok or repeats or len(places) != 1:
                continue
            (claim,) = places.values()
            # Without a position, an acknowledgement may only mean that this node has buffered the entry.
            buffering_node = append.node if position_of(append) is None else ""
            sender = append.client, buffering_node
            if sender in latest:
                earlier_append, earlier_claim = latest[sender]
                if earlier_append.completed_s < append.invoked_s and claim.position < earlier_claim.position:
                    reason = f"{earlier_claim}, but {claim}, which client {append.client} sent later"
                    yield _anomaly("reordered", reason, earlier_append, append)
            latest[sender] = append, claim

    def _acknowledgement(self, claim: ObservedEntry) -> Operation | None:
        return next((op for op in self._appends.get(claim.value or "", ()) if op.ok), None)

    def _result(
        self, rule: str, first: ObservedEntry, second: ObservedEntry, claims: Sequence[ObservedEntry]
    ) -> CheckResult:
        """Return the violation for two contradicting observations. `claims` has all observations of their positions."""
        cited = []
        reason = str(first)
        acknowledgement = self._acknowledgement(first)
        if first.is_read and acknowledgement:
            cited.append(acknowledgement)
            reason += f", an entry that {acknowledgement.node} acknowledged"
        conjunction = "and" if rule == "duplicated" else "but"
        reason += f", {conjunction} {second}"
        cited.append(first.op)
        if confirmation := _last_confirmation(first, second, claims):
            cited.append(confirmation)
        cited.append(second.op)
        cited.sort(key=lambda op: op.completed_s)
        return replace(_anomaly(rule, reason, *cited), details=_details([*claims, second]))


def _last_confirmation(
    first: ObservedEntry, second: ObservedEntry, claims: Sequence[ObservedEntry]
) -> Operation | None:
    """Return the last operation in which the node of `second` confirmed `first` before contradicting it, or None."""
    agreeing = [claim.op for claim in claims if (claim.position, claim.value) == (first.position, first.value)]
    earlier = [op for op in agreeing if op.completed_s < second.op.invoked_s]
    repeats = [op for op in earlier[1:] if op.node == second.op.node]
    return repeats[-1] if repeats else None


def _details(claims: Sequence[ObservedEntry]) -> tuple[str, ...]:
    """Return a report line for each distinct observation, with the time and client of its first occurrence."""
    first_by_text: dict[str, Operation] = {}
    for claim in sorted(claims, key=lambda claim: claim.op.completed_s):
        first_by_text.setdefault(str(claim), claim.op)
    lines = []
    for text, op in first_by_text.items():
        client = f"client {op.client}"
        lines.append(f"{op.completed_s:9.4f}  {client:9} {text}")
    return tuple(lines)


def _anomaly(rule: str, reason: str, *operations: Operation, check: str = CHECK) -> CheckResult:
    result = replace(violation(check, reason, *operations), rule=rule)
    if rule in ANOMALIES:
        return result.named(ANOMALIES[rule])
    return replace(result, reason=f"{rule} entry: {reason}")
