"""The log workload: clients append unique entries to one log, and follow it from its start.

A position is an integer that grows along the log, possibly with gaps. An acknowledgement or a read claims that an entry
is at a position. A read also claims that the positions which it passed over are empty. All claims must agree, whatever
their times. Reads may be stale, so a lagging replica is not a violation.

In the *final pass*, the recovery phase appends a marker, and reads the log on every node up to it. A node that returns
the marker has caught up, so a lost entry is detected without a linearizable read or a timeout.
"""

import bisect
import itertools
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from random import Random
from typing import Any, ClassVar, NamedTuple

import msgspec

from bench.checkers.fault_coverage import duplicated_writes
from bench.checkers.linearizability.calls import violation
from bench.core.checker import Checker, Final, Reads, Scope
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation, Outcome, Request, Response
from bench.core.text.phrases import compared
from bench.core.values import compared_with, quoted
from bench.core.verdict import Anomaly, Check, CheckResult, Verdict, passed
from bench.core.workload import OpGenerator, WasWritten, Workload
from faults.phrases import counted, listed

READ_SHARE = 0.3
"""The share of requests that are reads. One read can return many entries."""
SURVIVAL_CHECK = "acknowledged_entries_survive"
MARKER = "end-"
"""The prefix of the entries that a recovery phase appends."""
POSITIONS_CHECK = "entries_keep_their_positions"
ANOMALIES = {
    "lost": Anomaly.LOST_WRITE,
    "failed": Anomaly.FAILED_WRITE_APPLIED,
    "duplicated": Anomaly.DUPLICATE_WRITE,
    "diverged": Anomaly.DIVERGED_REPLICAS,
    "went back": Anomaly.NON_MONOTONIC_READ,
}


class Append(Request, frozen=True, gc=False):
    """A request to append one entry to the log. The result is its position, or None if the system reports none."""

    function: ClassVar[str] = "append"
    value: str

    def response_to(self, result: Any, functions: Collection[str]) -> Response:
        if result is not None and (type(result) is not int or result < 0):
            raise ValueError("the entry's position as an integer from 0, or None; raise if the append failed")
        return Response(Outcome.OK, result=result)


class Read(Request, frozen=True, gc=False):
    """A request for successive entries from position `start` on. The result is a list of (position, value) pairs."""

    function: ClassVar[str] = "read"
    access: ClassVar[Access] = Access.STALE_READ
    start: int

    def describe(self) -> str:
        return f"read from position {self.start}"

    def response_to(self, result: Any, functions: Collection[str]) -> Response:
        try:
            entries = Request.response_to(self, result, functions).result
            return Response(Outcome.OK, result=msgspec.convert(entries, list[tuple[int, str]]))
        except (ValueError, msgspec.ValidationError):
            raise ValueError("a list of (position, value) pairs, such as [(7, 'a')], or [] at the end") from None


def entries_of(op: Operation) -> list[tuple[int, str]]:
    """Return the positions and values of a successful read, and nothing for any other operation."""
    return op.value if op.ok and isinstance(op.request, Read) else []


def start_of(read: Operation) -> int:
    return int(read.request.arguments[0])


def next_start(read: Operation) -> int:
    """Return the position after the last entry that the read returned, or its start if it returned none."""
    return max([start_of(read), *(position + 1 for position, _ in entries_of(read))])


def position_of(op: Operation) -> int | None:
    """Return the position at which an append was acknowledged, or None if it has none or `op` is no such append."""
    is_acknowledged = op.ok and op.request.function == Append.function
    return op.value if is_acknowledged and type(op.value) is int else None


def value_of(append: Operation) -> str:
    return str(append.request.arguments[0])


def appends_by_value(history: Iterable[Operation]) -> dict[str, list[Operation]]:
    """Return all appends by their value, whatever their outcome. A scenario may send a value more than once."""
    appends = defaultdict(list)
    for op in history:
        if op.request.function == Append.function:
            appends[value_of(op)].append(op)
    return dict(appends)


def acknowledged_appends(history: Iterable[Operation]) -> list[Operation]:
    """Return the acknowledged appends, with those of the same value next to each other."""
    appends = itertools.chain.from_iterable(appends_by_value(history).values())
    return [append for append in appends if append.ok]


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
        return f"{self.op.node} {verb} {quoted(self.value)} at position {self.position}"


def _claims_of(op: Operation) -> list[ObservedEntry]:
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
    count = len(log.claims_at)
    return passed(
        POSITIONS_CHECK, count, f"all responses agree on {counted(count, 'position')}", "no response has a position"
    )


class _Log:
    """The entries that reads and acknowledgements reported at each log position, and their contradictions."""

    def __init__(self, evidence: Evidence) -> None:
        history = sorted(evidence.history, key=lambda op: op.completed_s)
        self._appends = appends_by_value(history)
        self._duplicated = duplicated_writes(evidence)
        self._reads = [op for op in history if entries_of(op)]
        self.claims_at: dict[int, list[ObservedEntry]] = defaultdict(list)
        """The reports of each position's entry, oldest first."""
        self._positions_of: dict[str | None, dict[int, ObservedEntry]] = defaultdict(dict)
        """The first report of each value at each of its positions."""
        for op in history:
            for claim in _claims_of(op):
                self.claims_at[claim.position].append(claim)
                self._positions_of[claim.value].setdefault(claim.position, claim)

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
        positions = sorted(self.claims_at)
        passed_over: dict[int, list[ObservedEntry]] = defaultdict(list)
        for read in self._reads:
            first = bisect.bisect_left(positions, start_of(read))
            end = bisect.bisect_left(positions, next_start(read))
            returned = {position for position, _ in entries_of(read)}
            for position in set(positions[first:end]) - returned:
                passed_over[position].append(ObservedEntry(read, position, None))
        for position in positions:
            claims = self.claims_at[position] + passed_over.get(position, [])
            if len({claim.value for claim in claims}) > 1:
                yield self._conflict(sorted(claims, key=lambda claim: claim.op.completed_s))

    def _conflict(self, claims: Sequence[ObservedEntry]) -> CheckResult:
        """Classify conflicting reports of one position as a lost, moved, skipped or diverged entry.

        An acknowledged entry is lost or moved if no node's last read has it at that position.
        """
        last_read = {claim.op.node: claim.value for claim in claims if claim.is_read}
        entries = [claim for claim in claims if claim.value is not None]
        missing = [claim for claim in entries if claim.value not in last_read.values()]
        gone = [claim for claim in missing if self._acknowledgement(claim) is not None]
        # An acknowledgement shows a loss better than a read does.
        first = min(gone, key=lambda claim: claim.is_read, default=entries[0])
        other = next(claim for claim in claims if claim.value != first.value)
        if not gone:
            return self._result("skipped" if other.value is None else "diverged", first, other, claims)
        elsewhere = [claim for claim in self._positions_of[first.value].values() if claim.position != first.position]
        if elsewhere:
            return self._result("moved", first, elsewhere[0], claims)
        return self._result("lost", first, other, claims)

    def copies(self) -> Iterator[CheckResult]:
        """Yield a violation for each value seen at more positions than it has appends that may have succeeded."""
        for value, places in self._positions_of.items():
            appends = self._appends.get(value or "", [])
            sent = [op for op in appends if op.outcome is not Outcome.FAILED]
            if not sent or len(places) <= len(sent) or any(self._duplicated(op) for op in appends):
                continue
            first, *_, last = places.values()
            claims = [claim for position in places for claim in self.claims_at[position]]
            read_at = {claim.position for claim in claims if claim.value == value and claim.is_read}
            is_duplicated = len(read_at) > len(sent) and all(claim.value == value for claim in claims)
            yield self._result("duplicated" if is_duplicated else "moved", first, last, claims)

    def reorderings(self) -> Iterator[CheckResult]:
        """Yield a violation wherever the log has a client's successive acknowledged appends in reverse order."""
        latest: dict[tuple[int, str], tuple[Operation, ObservedEntry]] = {}
        for value, (append, *repeats) in self._appends.items():
            places = self._positions_of.get(value, {})
            if not append.ok or repeats or len(places) != 1:
                continue
            (claim,) = places.values()
            # Without a position, an acknowledgement may only mean that this node has buffered the entry.
            buffering_node = append.node if position_of(append) is None else ""
            sender = append.client, buffering_node
            if sender in latest:
                earlier_append, earlier_claim = latest[sender]
                if earlier_append.completed_s < append.invoked_s and claim.position < earlier_claim.position:
                    with compared([earlier_append, append]):
                        reason = f"{earlier_claim}, but {claim}, which client {append.client} sent later"
                    yield _anomaly("reordered", reason, earlier_append, append)
            latest[sender] = append, claim

    def _acknowledgement(self, claim: ObservedEntry) -> Operation | None:
        return next((op for op in self._appends.get(claim.value or "", ()) if op.ok), None)

    def _result(
        self, rule: str, first: ObservedEntry, second: ObservedEntry, claims: Sequence[ObservedEntry]
    ) -> CheckResult:
        """Return the violation for two log entries that contradict each other. `claims` has the related reports."""
        cited = []
        with compared_with(claim.value for claim in (*claims, first, second)):
            reason = str(first)
            contradiction = str(second)
            details = _details([*claims, second])
        acknowledgement = self._acknowledgement(first)
        if first.is_read and acknowledgement is not None:
            cited.append(acknowledgement)
            reason += f", an entry that {acknowledgement.node} acknowledged"
        conjunction = "and" if rule == "duplicated" else "but"
        reason += f", {conjunction} {contradiction}"
        cited.append(first.op)
        if (confirmation := _last_confirmation(first, second, claims)) is not None:
            cited.append(confirmation)
        cited.append(second.op)
        cited.sort(key=lambda op: op.completed_s)
        return replace(_anomaly(rule, reason, *cited), details=details)


def _last_confirmation(
    first: ObservedEntry, second: ObservedEntry, claims: Sequence[ObservedEntry]
) -> Operation | None:
    """Return the last operation in which a node still reported the entry `first` before reporting `second`, or None."""
    agreeing = [claim.op for claim in claims if (claim.position, claim.value) == (first.position, first.value)]
    earlier = [op for op in agreeing if op.completed_s < second.op.invoked_s]
    repeats = [op for op in earlier[1:] if op.node == second.op.node]
    return repeats[-1] if repeats else None


def _details(claims: Sequence[ObservedEntry]) -> tuple[str, ...]:
    first_by_text: dict[str, Operation] = {}
    for claim in sorted(claims, key=lambda claim: claim.op.completed_s):
        first_by_text.setdefault(str(claim), claim.op)
    lines = []
    for text, op in first_by_text.items():
        client = f"client {op.client}"
        lines.append(f"{op.completed_s:9.4f}  {client:9} {text}")
    return tuple(lines)


def _anomaly(rule: str, reason: str, *operations: Operation, check: str = POSITIONS_CHECK) -> CheckResult:
    result = replace(violation(check, reason, *operations), rule=rule)
    if rule in ANOMALIES:
        return result.named(ANOMALIES[rule])
    return replace(result, reason=f"{rule} entry: {reason}")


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
        """Return the appends that the node lacks, although they were acknowledged before the run's final append."""
        return [op for op in self.missing(node) if op.completed_s <= self.marker.invoked_s]

    def is_at_end(self, node: str) -> bool:
        """Return whether the node's log was read to its end: past the run's final append, up to an empty response."""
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
    """Return the acknowledged appends with which recovery phases marked the end of the log for their final reads."""
    return [append for append in acknowledged_appends(evidence.history) if value_of(append).startswith(MARKER)]


def unread_entries(evidence: Evidence, nodes: Collection[str], since_s: float) -> list[Read]:
    """Return the next final reads of the log, or [] once one of `nodes` has returned the whole log since `since_s`."""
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
        return CheckResult(SURVIVAL_CHECK, Verdict.UNKNOWN, "no entry was acknowledged, so nothing was checked")
    unread = CheckResult(SURVIVAL_CHECK, Verdict.UNKNOWN, "the final reads did not reach the end of the log")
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
    return CheckResult(SURVIVAL_CHECK, Verdict.VALID, f"{count}, each read back from {listed(caught_up)}")


def _loss(lost: Sequence[Operation], marker: Operation, read: Operation) -> CheckResult:
    """Return a lost-write violation for the earliest of the `lost` appends.

    `marker` is the append that began the final pass, and `read` is the read that reached the end of the log.
    """
    append = min(lost, key=lambda op: op.completed_s)
    where = "" if position_of(append) is None else f" at position {append.value}"
    reason = f"{quoted(value_of(append))} was acknowledged by {append.node}{where}, but {read.node} "
    reason += f"read the whole log, up to a later entry, without it; it lacks {counted(len(lost), 'entry', 'entries')}"
    return replace(violation(SURVIVAL_CHECK, reason, append, marker, read).named(Anomaly.LOST_WRITE), rule="lost")


def _generator(client: int, rng: Random) -> OpGenerator:
    start = 0
    for count in itertools.count():
        if count and rng.random() < READ_SHARE:
            read = yield Read(start)
            start = next_start(read)
        else:
            yield Append(f"{client}.{count}")


def _despite_other_clients(check: Check, evidence: Evidence, _: WasWritten) -> CheckResult | None:
    """Run the check, but return None if appends by unrecorded clients could explain its violation.

    Such clients can append any entry, even a duplicate, but cannot remove or move an entry.
    """
    result = check(evidence)
    return None if result.rule in ("unsent", "failed", "duplicated") else result


LOG_WORKLOAD = Workload(
    name="log",
    generator=_generator,
    needs=("append", "read"),
    unread=unread_entries,
    next_read=next_page,
    write=lambda name, text: Append(f"{name}={text}"),
    checkers=(
        Checker(acknowledged_entries_survive, Reads.VALUES, Scope.RUN, Final.VIOLATIONS),
        Checker(entries_were_appended, Reads.VALUES, Scope.RUN, Final.ALL),
        Checker(entries_keep_their_positions, Reads.VALUES, Scope.RUN, Final.ALL),
    ),
    despite_other_clients=_despite_other_clients,
    request_types=(Append, Read),
)
