"""The intervals in which nodes led, according to their traces, and the check that no two overlap."""

import itertools
import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from bench.checkers.traces.clocks import drift_bounded_until_s
from bench.core.evidence import Evidence, TraceRecord
from bench.core.text.phrases import time_span
from bench.core.timeline import Killed
from bench.core.verdict import CheckResult, Verdict
from faults.phrases import counted

OVERLAP = "any overlap matters: a leader with a lease serves reads by itself, and can miss the other leader's writes"


@dataclass(frozen=True, order=True)
class Leadership:
    """An interval in which a node reported itself leader. `until_s` is exclusive."""

    since_s: float
    until_s: float
    node: str
    term: int

    def __str__(self) -> str:
        return f"{self.node} in term {self.term} {time_span(self.since_s, self.until_s)}"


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


def one_leader_at_a_time(evidence: Evidence) -> CheckResult:
    """Check that two nodes never hold a leader's lease at once, even in different terms, unless clocks drift."""
    check = "one_leader_at_a_time"
    bounded_s = drift_bounded_until_s(evidence)
    # A lease starts with the vote requests, so a slow candidate can win with an expired lease and never lead.
    periods = sorted(period for period in leaderships(evidence) if period.since_s < period.until_s)
    for earlier, later in itertools.pairwise(periods):
        # The list is sorted by start, so it is enough to compare neighbours.
        if later.since_s < min(earlier.until_s, bounded_s) and later.node != earlier.node:
            # The later leadership may end first.
            overlap_s = min(earlier.until_s, later.until_s) - later.since_s
            reason = f"two leaders at once {_duration(overlap_s)}: {earlier}; {later}"
            nodes = (later.node, earlier.node)
            terms = (later.term, earlier.term)
            return CheckResult(
                check, Verdict.INVALID, reason, later.since_s, nodes=nodes, terms=terms, notes=(OVERLAP,)
            )
    return passed_within_drift(check, len(periods), f"{counted(len(periods), 'leadership')}, no two at once", bounded_s)


def _duration(overlap_s: float) -> str:
    if math.isinf(overlap_s):
        return "until the end"
    return "for less than 1 ms" if overlap_s < 0.001 else f"for {1000 * overlap_s:.0f} ms"


def passed_within_drift(check: str, count: int, reason: str, bounded_s: float) -> CheckResult:
    """Return VALID for a check that examined `count` leaderships without a violation, or UNKNOWN if there were none.

    Return SKIPPED if `bounded_s`, the time at which clock drift exceeded what leases tolerate, is finite.
    """
    if math.isfinite(bounded_s):
        return CheckResult(check, Verdict.SKIPPED, f"from {bounded_s:.4f} clocks drifted more than leases tolerate")
    if not count:
        return CheckResult(check, Verdict.UNKNOWN, "no trace shows a leader, so nothing was checked")
    return CheckResult(check, Verdict.VALID, reason)
