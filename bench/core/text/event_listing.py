"""A run as lines of text, in time order."""

import itertools
import math
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from bench.core.analysis.periods import DECIMALS
from bench.core.evidence import Evidence
from bench.core.operations import Operation
from bench.core.text import phrases
from bench.core.text.events import Event, event_of, of_divergence, of_member_lists, of_reported_leaders, of_timeline
from bench.core.timeline import ScenarioEnded, Started

MAX_LISTED = 4
"""More consecutive operations than this become one summary, unless their client sent at most this many in all."""


class _Row(NamedTuple):
    event: Event
    operation: Operation | None = None
    """The event's operation, if a summary may replace it."""
    is_request: bool = False


def lines(evidence: Evidence, since_s: float = -math.inf) -> list[str]:
    """Format the faults, role changes and operations from `since_s` on. Long series of operations are summarized."""
    shown: list[Event] = []
    recent = [row for row in _rows(evidence) if row.event.at_s >= since_s]
    for _, group in itertools.groupby(recent, key=lambda row: row.operation is None):
        rows = list(group)
        operations = [row.operation for row in rows if row.operation is not None]
        if len(operations) > MAX_LISTED:
            shown.append(_summarize(operations))
        else:
            shown.extend(_fold_repeats(rows))
    return [_line(event) for event in shown]


def _fold_repeats(rows: Iterable[_Row]) -> Iterator[Event]:
    """Yield the rows' events, with one event for a long run of identical operations, such as the polls of a wait."""
    for (is_request, text), group in itertools.groupby(rows, key=lambda row: (row.is_request, row.event.text)):
        events = [row.event for row in group]
        if is_request and len(events) > MAX_LISTED:
            yield Event(events[0].at_s, ("clients",), f"{text} ({len(events)} times until {events[-1].at_s:.4f})")
        else:
            yield from events


def _rows(evidence: Evidence) -> list[_Row]:
    rows = [_Row(event) for event in _events(evidence, "start", "stop", "role")]
    if not any(evidence.traces.values()):
        rows += map(_Row, (*of_reported_leaders(evidence.timeline), *of_divergence({}, evidence.timeline)))
        rows += map(_Row, of_member_lists(evidence.timeline))
    counts = Counter(operation.client for operation in evidence.history)
    for operation in evidence.history:
        is_busy_client = counts[operation.client] > MAX_LISTED
        rows.append(_Row(_request(operation), operation if is_busy_client else None, is_request=True))
    end_s = next((end.at_s for end in evidence.records(ScenarioEnded)), math.inf)
    rows = [row for row in rows if row.event.at_s <= end_s]
    return sorted(rows, key=lambda row: row.event.at_s)


def log(evidence: Evidence, logged: Iterable[Event]) -> list[str]:
    """Return a simulated run's whole log: faults, state transitions and the `logged` events."""
    kinds = {record["event"] for trace in evidence.traces.values() for record in trace} - {"applied", "lease"}
    events = sorted([*_events(evidence, *kinds), *logged], key=lambda event: round(event.at_s, DECIMALS))
    per_node = [event._replace(who=(node,)) for event in events for node in event.who]  # A log line has one node.
    return [_line(event) for event in per_node]


def line(operation: Operation, cited: Iterable[Operation] = ()) -> str:
    """Format an operation as one line: invocation time, client, request and outcome. See `phrases.cited_operation`."""
    return _line(_request(operation)._replace(text=phrases.cited_operation(operation, cited)))


def _line(event: Event) -> str:
    return f"{event.at_s:9.4f}  {event.subject:9} {event.predicate}"


def _events(evidence: Evidence, *traced: str) -> Iterator[Event]:
    """Yield the timeline's events, and the node trace events named in `traced`. A node start in both appears once."""
    traces = evidence.traces
    yield from of_timeline(
        record for record in evidence.timeline if not (isinstance(record, Started) and traces.get(record.node))
    )
    for node, trace in traces.items():
        yield from (event_of(record, node=node) for record in trace if record["event"] in traced)


def _request(operation: Operation) -> Event:
    return Event(operation.invoked_s, (f"client {operation.client}",), phrases.operation(operation))


def _summarize(operations: Sequence[Operation]) -> Event:
    counts = phrases.outcome_counts(operations)
    summary = f"sent {len(operations)} requests until {operations[-1].invoked_s:.4f}: {counts}"
    return Event(operations[0].invoked_s, ("clients",), summary)
