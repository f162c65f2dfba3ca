"""The intervals in which nodes led, from their traces or their polled statuses."""

import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from bench.core.evidence import Evidence, TraceRecord
from bench.core.timeline import Killed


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
        for start, leases, ended_s in _leadership_records(trace):
            if leases:
                began_s = leases[0]["at_s"]
                leased_s = math.inf if leases[-1]["until_s"] is None else leases[-1]["until_s"]
            else:  # The leadership ends as soon as it starts.
                began_s = leased_s = start["at_s"]
            killed_s = (at_s for at_s in kills if at_s >= start["at_s"])
            until_s = min(ended_s, leased_s, *killed_s)
            yield Leadership(began_s, until_s, node, start["term"])


def _leadership_records(trace: Iterable[TraceRecord]) -> Iterator[tuple[TraceRecord, list[TraceRecord], float]]:
    """Yield the first record of each leadership, its lease records, and the time of its end record or infinity."""
    start: TraceRecord | None = None
    leases: list[TraceRecord] = []
    for record in trace:
        if record["event"] == "lease":
            leases.append(record)
        elif record["event"] in ("role", "start", "stop"):
            if start is not None:
                yield start, leases, record["at_s"]
            start = record if record.get("role") == "Leader" else None
            leases = []
    if start is not None:
        yield start, leases, math.inf
