"""The lanes for client operations, throughput and latency.

An operation gets its own labelled lane if the violation cites it or, if none is cited, a scenario issues it directly.
All others share rows: a client keeps its row until its last operation, and then another client reuses it.
"""

import itertools
import math
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from statistics import median

from bench.checkers.outages.availability import write_gaps
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome
from bench.core.text import phrases
from bench.core.text.event_listing import MAX_LISTED
from bench.core.timeline import RoundEnded
from bench.core.verdict import CheckResult, OperationRef, Verdict
from bench.report.timeline.shapes import Column, Group, Lane, Level, Span
from faults.phrases import counted

MAX_OWN_LANES = 8
"""The maximum number of a scenario's operations with a lane of their own."""
MAX_CITED = 4
"""The same for the operations that a violation cites. More would push the nodes off the screen."""
MIN_BUCKETS = 160
MAX_BUCKETS = 2000
BUCKETS_PER_S = 2
MAX_NAMES_PER_ROW = 2
"""A row with more clients has no name, because the margin is narrow."""
MIN_LATENCY_S = 1e-5


class ClientLanes:
    """Builds the chart lanes for the client operations, throughput and latency between `from_s` and `to_s`."""

    def __init__(
        self, evidence: Evidence, violation: CheckResult | None, from_s: float, to_s: float, *, is_running: bool
    ) -> None:
        self._evidence = evidence
        self._from_s = from_s
        self._to_s = to_s
        references = violation.operations[-MAX_CITED:] if violation else ()
        if violation and violation.since_s is not None and violation.at_s is not None:
            # An outage's requests are only examples, and the first view may end before a late one.
            references = tuple(cited for cited in references if cited.invoked_s <= violation.at_s)
        notes = {_key(cited): cited.note for cited in references}
        is_contradiction = violation is not None and violation.verdict is Verdict.INVALID
        self._objects = violation.objects if violation else ()
        self._wrong = _key(references[-1]) if references and is_contradiction else None
        operations = [op for op in evidence.history if op.invoked_s <= to_s and op.completed_s > from_s]
        self.cited = [(op, notes[_key(op)]) for op in operations if _key(op) in notes] if notes else []
        """The operations that the violation cites, each with a note on its legal results."""
        rest = [op for op in operations if _key(op) not in notes] if notes else operations
        has_rounds = any(evidence.records(RoundEnded))
        has_proof = bool(notes) and violation is not None and violation.verdict is not Verdict.FAILED
        # On the live page, a lane for each request would push the nodes out of view.
        self.scripted = [] if has_proof or has_rounds or is_running else _scripted(rest)
        """The operations of clients that sent only a few, which are presumably the scenario's own."""
        scripted_clients = {op.client for op in self.scripted}
        self.background = [op for op in rest if op.client not in scripted_clients]
        """The remaining operations, in invocation order."""

    def lanes(self, individual: Collection[int]) -> Iterator[Lane]:
        """Yield the clients' chart lanes. `individual` indexes the `background` operations that get their own bars."""
        cited = sorted(self.cited, key=lambda cited: _key(cited[0]) == self._wrong)
        chosen = {id(self.background[index]): self.background[index] for index in individual}
        with phrases.in_run(self._evidence.history), phrases.compared(op for op, _ in cited):
            lanes = [self._own_lane(op, Group.EVIDENCE, note) for op, note in cited]
            with phrases.compared([*self.scripted, *chosen.values()]):  # They could displace the cited difference.
                lanes += [self._own_lane(op, Group.SCENARIO) for op in self.scripted]
                for row in _rows(self.background):
                    lanes.append(Lane(group=Group.CLIENTS, name=_row_label(row), spans=tuple(self._bars(row, chosen))))
        yield from lanes
        yield from self._charts()

    def _own_lane(self, op: Operation, group: Group, note: str = "") -> Lane:
        bar = self._bar(op)
        text = phrases.operation(phrases.focused(op, self._objects))
        kind = "wrong" if _key(op) == self._wrong else bar.kind
        label = f"{text}; {note}" if note else text
        return Lane(group=group, name=f"client {op.client}", spans=(bar._replace(kind=f"{kind} alone", label=label),))

    def _bars(self, row: Iterable[Operation], chosen: Collection[int]) -> Iterator[Span]:
        """Yield a bar for each operation whose `id()` is in `chosen`, and merged bars for the similar ones between."""
        for (alone, _), group in itertools.groupby(row, key=lambda op: (id(op) in chosen, op.is_final)):
            if alone:
                yield from map(self._bar, group)
            else:
                yield self._aggregate(list(group))

    def _bar(self, op: Operation) -> Span:
        described = phrases.operation(phrases.focused(op, self._objects))
        text = f"client {op.client} {described}, {phrases.time_span(op.invoked_s, op.completed_s)}"
        return Span(op.invoked_s, min(op.completed_s, self._to_s), _style(op), text)

    def _aggregate(self, operations: Sequence[Operation]) -> Span:
        until_s = min(max(op.completed_s for op in operations), self._to_s)
        text = f"{counted(len(operations), 'operation')}: {phrases.outcome_counts(operations)}"
        style, _ = Counter(_style(op) for op in operations).most_common(1)[0]
        return Span(operations[0].invoked_s, until_s, f"{style} many", text)

    def _charts(self) -> Iterator[Lane]:
        since_s = self._from_s
        length_s = self._to_s - self._from_s
        bucket_s = length_s / min(max(length_s * BUCKETS_PER_S, MIN_BUCKETS), MAX_BUCKETS)
        latencies: dict[int, list[float]] = defaultdict(list)
        for op in self._evidence.history:
            if op.outcome is Outcome.OK and since_s <= op.completed_s < self._to_s:
                index = int((op.completed_s - since_s) / bucket_s)
                latencies[index].append(op.completed_s - op.invoked_s)
        if latencies:
            buckets = {
                (since_s + index * bucket_s, since_s + (index + 1) * bucket_s): latencies[index]
                for index in sorted(latencies)
            }
            yield _throughput_lane(buckets, self._longest_gap())
            yield _latency_lane(buckets)

    def _longest_gap(self) -> tuple[Span, ...]:
        """Return one bar for the longest period without an acknowledged write, or () if under `phrases.SLOW_S`."""
        gap = next(iter(write_gaps(self._evidence)), None)
        if gap is None or gap.lasted_s < phrases.SLOW_S:
            return ()
        summary = f"{gap.lasted_s:.2f} s without an acknowledged write"
        return (Span(gap.since_s, gap.until_s, "gap", f"longest gap: {summary}, from {gap.since_s:.4f}", summary),)


Buckets = Mapping[tuple[float, float], Sequence[float]]
"""The latencies of the operations acknowledged in each (from_s, to_s) bucket."""


def _throughput_lane(buckets: Buckets, gap: tuple[Span, ...]) -> Lane:
    rates = {(from_s, to_s): len(latencies) / (to_s - from_s) for (from_s, to_s), latencies in buckets.items()}
    peak = max(rates.values())
    columns = [Column(*span, 0.0, rate / peak, f"{rate:.3g} acknowledged per second") for span, rate in rates.items()]
    return Lane(group=Group.RATE, name="throughput", columns=tuple(columns), spans=gap)


def _latency_lane(buckets: Buckets) -> Lane:
    """Build the latency lane. The scale is logarithmic, since an outage lasts a thousand times a normal response."""
    shortest_s = min(min(latencies) for latencies in buckets.values())
    longest_s = max(max(latencies) for latencies in buckets.values())
    low = _floor_log10(shortest_s)
    high = _floor_log10(longest_s) + 1

    def height(seconds: float) -> float:
        return (math.log10(max(seconds, MIN_LATENCY_S)) - low) / (high - low)

    columns = [
        Column(*span, height(median(latencies)), height(max(latencies)), _latency_tooltip(latencies))
        for span, latencies in buckets.items()
    ]
    levels = [Level((power - low) / (high - low), _format_duration(10.0**power)) for power in range(low, high + 1)]
    return Lane(group=Group.LATENCY, columns=tuple(columns), levels=tuple(levels))


def _floor_log10(seconds: float) -> int:
    return math.floor(math.log10(max(seconds, MIN_LATENCY_S)))


def _latency_tooltip(latencies: Sequence[float]) -> str:
    typical = _format_duration(median(latencies))
    longest = _format_duration(max(latencies))
    return f"{counted(len(latencies), 'response')}, half of them within {typical}, all within {longest}"


def _format_duration(seconds: float) -> str:
    return f"{seconds:.3g} s" if seconds >= 1 else f"{seconds * 1000:.3g} ms"


def _scripted(operations: Sequence[Operation]) -> list[Operation]:
    """Guess which operations a test sent directly: those of clients that sent few. Return [] if too many match."""
    counts = Counter(op.client for op in operations)
    scripted = [op for op in operations if counts[op.client] <= MAX_LISTED]
    return scripted if len(scripted) <= MAX_OWN_LANES else []


def _key(op: Operation | OperationRef) -> tuple[int, float]:
    return op.client, round(op.invoked_s, 4)


def _style(op: Operation) -> str:
    """Return the operation's CSS class: its outcome, or "refused" if the state machine rejected it, as for a CAS."""
    return "refused" if op.outcome is Outcome.FAILED and op.is_final else op.outcome.value


def _row_label(row: Iterable[Operation]) -> str:
    clients = sorted({op.client for op in row})
    if len(clients) > MAX_NAMES_PER_ROW:
        return ""
    noun = "clients" if len(clients) > 1 else "client"
    return f"{noun} {', '.join(map(str, clients))}"


def _rows(operations: Iterable[Operation]) -> Iterator[list[Operation]]:
    """Yield the operations of each chart row. Clients share a row if one finishes before the next begins."""
    by_client: dict[int, list[Operation]] = defaultdict(list)
    for op in operations:
        by_client[op.client].append(op)
    rows: dict[int, list[Operation]] = defaultdict(list)
    ends_s: dict[int, float] = {}
    for client_ops in sorted(by_client.values(), key=lambda client_ops: client_ops[0].invoked_s):
        row = next((row for row, end_s in ends_s.items() if end_s < client_ops[0].invoked_s), len(rows))
        rows[row] += client_ops
        ends_s[row] = max(op.completed_s for op in client_ops)
    yield from rows.values()
