"""The checks that all responses describe one log.

An acknowledgement or a read says which entry is at a position. A read also says that the positions which it passed over
are empty. These statements must agree whenever they were made, so a gap or a lagging replica is no violation.
"""

import bisect
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace

from bench.checkers.calls import violation
from bench.checkers.fault_coverage import duplicated_writes
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome
from bench.core.phrases import counted, short
from bench.core.verdict import Anomaly, Finding, passed
from bench.workloads.log.requests import appends_by_value, entries_of, next_start, position_of, start_of

CHECK = "entries_keep_their_positions"
ANOMALIES = {
    "lost": Anomaly.LOST_WRITE,
    "failed": Anomaly.FAILED_WRITE_APPLIED,
    "duplicated": Anomaly.DUPLICATE_WRITE,
    "diverged": Anomaly.DIVERGED_REPLICAS,
    "went back": Anomaly.NON_MONOTONIC_READ,
}

Claim = tuple[Operation, int, str | None]
"""An operation, a position, and the value that the operation reported there. None if a read passed over it."""


def entries_were_appended(evidence: Evidence) -> Finding:
    """Check that every entry read comes from an append that had been sent, and had not definitely failed."""
    check, count = entries_were_appended.__name__, 0
    appends, duplicated = appends_by_value(evidence.history), duplicated_writes(evidence)
    for read in evidence.history:
        for position, value in entries_of(read):
            count, sent = count + 1, [op for op in appends.get(value, ()) if op.invoked_s <= read.completed_s]
            if all(op.outcome is Outcome.FAILED and not duplicated(op) for op in sent):
                why = f"its append to {sent[0].node} failed ({sent[0].reason})" if sent else "no client had sent it"
                reason = f"{_describe((read, position, value))}, but {why}"
                return _anomaly("failed" if sent else "unsent", reason, *sent[:1], read, check=check)
    return passed(
        check, count, f"{counted(count, 'entry', 'entries')} read, each sent by a client", "no entry was read"
    )


def entries_keep_their_positions(evidence: Evidence) -> Finding:
    """Check that each position has one entry, each entry has one position, and clients keep their order."""
    log = _Log(evidence)
    found = (next(anomalies, None) for anomalies in (log.reversals(), log.conflicts(), log.copies()))
    first = min(filter(None, found), key=lambda finding: finding.at_s or 0.0, default=None)
    if finding := first or next(log.reorderings(), None):  # A lost tail also makes positions go back.
        return finding
    return passed(
        CHECK, len(log.at), f"all responses agree on {counted(len(log.at), 'position')}", "no response has a position"
    )


class _Log:
    """All claims of a history, and the anomalies among them."""

    def __init__(self, evidence: Evidence) -> None:
        history = sorted(evidence.history, key=lambda op: op.completed_s)
        self._appends, self._duplicated = appends_by_value(history), duplicated_writes(evidence)
        self._reads = [op for op in history if entries_of(op)]
        self.at = defaultdict[int, list[Claim]](list)
        """The claims about each position that has an entry, oldest first."""
        self._places = defaultdict[str, dict[int, Claim]](dict)
        """The first claim of each value at each of its positions."""
        for op in history:
            position = position_of(op)
            for at, value in entries_of(op) if position is None else [(position, str(op.request.arguments[0]))]:
                self.at[at].append(claim := (op, at, value))
                self._places[value].setdefault(at, claim)

    def reversals(self) -> Iterator[Finding]:
        for read in self._reads:
            least = start_of(read)
            for position, value in entries_of(read):
                if position < least:
                    reason = f"{_describe((read, position, value))}, when position {least} or later was due"
                    yield _anomaly("went back", reason, read)
                least = position + 1

    def conflicts(self) -> Iterator[Finding]:
        positions, passed = sorted(self.at), defaultdict[int, list[Claim]](list)
        for read in self._reads:
            first, end = (bisect.bisect_left(positions, bound) for bound in (start_of(read), next_start(read)))
            for position in set(positions[first:end]).difference(at for at, _ in entries_of(read)):
                passed[position].append((read, position, None))
        for position in positions:
            claims = self.at[position] + passed.get(position, [])
            if len({value for _, _, value in claims}) > 1:
                yield self._conflict(sorted(claims, key=lambda claim: claim[0].completed_s))

    def _conflict(self, claims: Sequence[Claim]) -> Finding:
        """Name the anomaly. An acknowledged entry has left the position if no node's last read has it there."""
        remaining = {op.node: value for op, _, value in claims if entries_of(op)}.values()
        gone = [it for it in claims if it[2] is not None and it[2] not in remaining and self._acknowledgements(it[2])]
        oldest = next(it for it in claims if it[2] is not None)
        first = min(gone, key=lambda it: bool(entries_of(it[0])), default=oldest)
        other = next(claim for claim in claims if claim[2] != first[2])
        elsewhere = [it for at, it in self._places[first[2] or ""].items() if at != first[1]]
        if gone and elsewhere:
            return self._finding("moved", first, elsewhere[0], claims)
        return self._finding("lost" if gone else "skipped" if other[2] is None else "diverged", first, other, claims)

    def copies(self) -> Iterator[Finding]:
        """Yield each entry that has more positions than appends. An unknown outcome means once or never."""
        for value, places in self._places.items():
            sent = [op for op in self._appends.get(value, ()) if op.outcome is not Outcome.FAILED]
            if len(places) > len(sent) > 0 and not any(map(self._duplicated, self._appends[value])):
                (first, *_, last), claims = places.values(), [it for at in places for it in self.at[at]]
                read_at = {at for op, at, read in claims if read == value and entries_of(op)}
                stays = len(read_at) > len(sent) and all(read == value for _, _, read in claims)
                yield self._finding("duplicated" if stays else "moved", first, last, claims)

    def reorderings(self) -> Iterator[Finding]:
        """Yield each entry that precedes one which was acknowledged to its client before it was sent."""
        latest: dict[tuple[int, str], tuple[Operation, Claim]] = {}
        for value, (append, *repeats) in self._appends.items():
            if append.ok and not repeats and len(places := self._places.get(value, {})) == 1:
                # Without a position, an acknowledgement may only mean that this node has buffered the entry.
                sender, (claim,) = (append.client, append.node if position_of(append) is None else ""), places.values()
                earlier, before = latest.get(sender, (append, claim))
                if earlier.completed_s < append.invoked_s and claim[1] < before[1]:
                    reason = f"{_describe(before)}, but {_describe(claim)}, which client {append.client} sent later"
                    yield _anomaly("reordered", reason, earlier, append)
                latest[sender] = append, claim

    def _acknowledgements(self, value: str | None) -> list[Operation]:
        return [op for op in self._appends.get(value or "", ()) if op.ok]

    def _finding(self, rule: str, first: Claim, second: Claim, claims: Sequence[Claim]) -> Finding:
        """Return a violation whose details have each node's first claim of each kind."""
        acknowledged = self._acknowledgements(first[2])[:1] if entries_of(first[0]) else []
        before = [op for op, *entry in claims if entry == [*first[1:]] and op.completed_s < second[0].invoked_s]
        still_there = [op for op in before[1:] if op.node == second[0].node][-1:]
        operations = sorted([*acknowledged, first[0], *still_there, second[0]], key=lambda op: op.completed_s)
        by = "".join(f", an entry that {op.node} acknowledged" for op in acknowledged)
        reason = f"{_describe(first)}{by}, {'and' if rule == 'duplicated' else 'but'} {_describe(second)}"
        shown: dict[str, Operation] = {}
        for claim in sorted([*claims, second], key=lambda claim: claim[0].completed_s):
            shown.setdefault(_describe(claim), claim[0])
        details = tuple(f"{op.completed_s:9.4f}  {f'client {op.client}':9} {text}" for text, op in shown.items())
        return replace(_anomaly(rule, reason, *operations), details=details)


def _describe(claim: Claim) -> str:
    op, position, value = claim
    if value is None:
        return f"a read through {op.node} went past position {position} without an entry there"
    return f"{op.node} {'read' if entries_of(op) else 'acknowledged'} {short(value)!r} at position {position}"


def _anomaly(rule: str, reason: str, *operations: Operation, check: str = CHECK) -> Finding:
    finding = replace(violation(check, reason, *operations), rule=rule)
    if rule in ANOMALIES:
        return finding.named(ANOMALIES[rule])
    return replace(finding, reason=f"{rule} entry: {reason}")
