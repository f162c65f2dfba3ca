"""The intervals in which nodes led, from their traces or their polled statuses."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from bench.core.evidence import Evidence, TraceRecord
from bench.core.timeline import Killed, Status


@dataclass(frozen=True, order=True)
class Leadership:
    """An interval in which a node reported itself leader. `until_s` is exclusive."""

    since_s: float
    until_s: float
    node: str
    term: int

    def __str__(self) -> str:
        return f"{self.node} in term {self.term} from {self.since_s:.4f} to {self.until_s:.4f}"


def leaderships(evidence: Evidence) -> Iterator[Leadership]:
    """Yield every leadership in the traces.

    A leadership starts with its first lease, because a new leader may have to wait for its predecessor's to expire.
    It ends when its last lease expires, unless the trace or the timeline shows an earlier end: a leader that hangs
    or is killed cannot record that it stepped down.
    """
    for node, trace in evidence.traces.items():
        kills = [kill.at_s for kill in evidence.records(Killed) if kill.node == node]
        for start, records in _leadership_records(trace):
            ends = [record["at_s"] for record in records if record["event"] != "lease"]
            ends += [_leased_until(start, records), *(at_s for at_s in kills if at_s >= start["at_s"])]
            began_s = next((record["at_s"] for record in records if record["event"] == "lease"), start["at_s"])
            yield Leadership(began_s, min(ends), node, start["term"])


def reported_leaderships(statuses: Iterable[Status]) -> Iterator[Leadership]:
    """Yield the leaderships in polled statuses, each from a node's first to its last report as leader of a term."""
    periods: dict[tuple[str, int], Leadership] = {}
    for status in statuses:
        if status.role == "Leader":
            key = status.node, status.term or 0
            since_s = periods[key].since_s if key in periods else status.at_s
            periods[key] = Leadership(since_s, max(since_s, status.since_s), *key)
    yield from periods.values()


def _leadership_records(trace: Iterable[TraceRecord]) -> Iterator[tuple[TraceRecord, list[TraceRecord]]]:
    """Yield the first record of each leadership, with its lease records and its end record, if any."""
    start: TraceRecord | None = None
    records: list[TraceRecord] = []
    for record in trace:
        if record["event"] == "lease":
            records.append(record)
        elif record["event"] in ("role", "start", "stop"):
            if start is not None:
                yield start, [*records, record]
            start, records = (record if record.get("role") == "Leader" else None), []
    if start is not None:
        yield start, records


def _leased_until(start: TraceRecord, records: Iterable[TraceRecord]) -> float:
    """Return when the last lease expires. A leadership without a lease ends as soon as it starts."""
    leases = [record["until_s"] for record in records if record["event"] == "lease"]
    if not leases:
        return float(start["at_s"])
    return math.inf if leases[-1] is None else float(leases[-1])
