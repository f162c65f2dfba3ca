"""The kinds of log lines that are new since a fault, in the order in which they are likely to name a failure's cause.

Access logs and heartbeats have the same patterns before and after a fault, so they drop out however many they are.
The log is read once, and only one line of each kind is kept.
"""

import bisect
import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache, partial
from typing import NamedTuple

from bench.checkers.logs import CAUSE
from bench.checkers.notes import causes_since_s
from bench.core.analysis.periods import disturbances, fault_periods
from bench.core.evidence import Evidence, LogLine
from bench.core.timeline import Ready, Started, Status
from bench.core.verdict import CheckResult, Verdict
from bench.report.logs.patterns import LOST_PEER, NETWORK, RULE, Severity, pattern_of, severity_of
from faults.kinds import Stop

RECONNECT_S = 2.0
"""A node may report a lost peer for this long after the peer has returned."""
MIN_RECURRENCE_S = 1.0
"""Lines within this time are one event, such as the same error for each peer."""
SAME_RECORD_S = 0.1
"""An exception within this time of a node's previous line belongs to that line."""
RECURRENCE_BONUS = 2
"""For a kind of line that was still being logged in the second half of the time since it first appeared."""
NETWORK_PENALTY = 1.5
"""For a line about connections or timeouts, which is more often an effect than a cause, unless it recurs unprovoked."""
RULE_BONUS = 1
"""For a complaint that names a limit or a setting. A cause of that kind is often logged only once."""
WRAPPER_PENALTY = 1.5
"""For a line that only introduces an exception, as in "Unexpected error:"."""
REPEAT_PENALTY = 2
"""For a kind of line that the cluster has survived after an earlier fault."""
SIMILAR_SHARE = 0.6
"""Two kinds of lines say the same if they have this share of their words in common."""
STUCK = "stuck node"
"""The role of the node that should have served in an outage. Even its plain lines matter."""


class NewLine(NamedTuple):
    line: LogLine
    """The first line of its pattern since the fault."""
    nodes: Counter[str]
    """The number of lines with that pattern, by node."""
    is_repeat: bool
    """Whether the pattern has also followed a fault of an earlier round or test."""
    is_explained: bool
    """Whether it only reports a lost peer, at times when another node was down or a fault was active."""
    score: float
    pattern: str


@dataclass(slots=True)
class _Occurrences:
    """The lines of one pattern."""

    first_s: float
    is_exception: bool
    last_s: float = 0.0
    precedes_fault: bool = False
    since_fault: LogLine | None = None
    """The first line since the fault."""
    nodes: Counter[str] = field(default_factory=Counter)
    """The number of lines since the fault, by node."""
    exception: str = ""
    """The pattern of the exception that last followed one of these lines, as in Java and Python."""
    first_unprovoked_s: float | None = None
    """The time of the first line since the fault for which no fault or stopped node would explain a lost peer."""
    last_unprovoked_s: float = 0.0

    @property
    def recurs_unprovoked(self) -> bool:
        first_s = self.first_unprovoked_s
        return first_s is not None and self.last_unprovoked_s - first_s >= MIN_RECURRENCE_S


def suspected_fault_s(evidence: Evidence, result: CheckResult | None, until_s: float) -> float | None:
    """Return the start of the earliest fault that may have caused `result`, or None if no fault began by `until_s`.

    The faults of earlier rounds and tests are ignored, unless there are no others.
    """
    periods = [period for period in fault_periods(evidence.timeline) if period.since_s <= until_s]
    if result:
        since_s = causes_since_s(result, evidence)
        periods = [period for period in periods if period.until_s >= since_s] or periods
    return periods[0].since_s if periods else None


def new_lines(
    log: Iterable[LogLine], evidence: Evidence, fault_s: float | None, stuck_until_s: float | None
) -> list[NewLine]:
    """Return one example of each kind of log message that is new since the fault at `fault_s`, the best first.

    A warning or error that first followed an earlier fault counts too, because a fault may do harm only when repeated.
    If `fault_s` is None, every kind counts, and later lines come first among equals.
    Lines that recur until `stuck_until_s` are preferred. Pass None if the cluster was not stuck.
    """
    since_s = fault_s or 0.0
    healthy_until_s = min([since_s, *(period.since_s for period in fault_periods(evidence.timeline))])
    ready_s = next((ready.at_s for ready in evidence.records(Ready) if not ready.is_forming), 0.0)
    found = []
    for pattern, seen in _by_pattern(log, evidence, since_s).items():
        line = seen.since_fault
        if line is None or seen.first_s < healthy_until_s:
            continue
        severity = severity_of(line.message, pattern)
        is_lost_peer = severity < Severity.PANIC and bool(LOST_PEER.search(seen.exception or pattern))
        ends_explained = is_lost_peer and seen.last_unprovoked_s < seen.last_s
        is_explained = ends_explained and not seen.recurs_unprovoked
        if seen.precedes_fault and (is_explained or severity < Severity.WARNING):
            continue
        score: float = severity
        recurred_s = seen.last_s - line.at_s
        lasts = stuck_until_s is not None and recurred_s >= max(MIN_RECURRENCE_S, stuck_until_s - seen.last_s)
        if lasts and (is_explained or not ends_explained):
            score += RECURRENCE_BONUS
        if seen.exception:
            score -= WRAPPER_PENALTY
        if severity > Severity.PLAIN and not is_lost_peer and RULE.search(pattern):
            score += RULE_BONUS
        elif (is_lost_peer or NETWORK.search(pattern)) and not seen.recurs_unprovoked:
            score -= NETWORK_PENALTY
        if seen.precedes_fault:
            score -= REPEAT_PENALTY
        if seen.first_s < ready_s:  # The cluster started despite this line.
            score = min(score, 0)
        found.append(NewLine(line, seen.nodes, seen.precedes_fault, is_explained, score, pattern))
    found.sort(key=lambda new: new.line.at_s, reverse=fault_s is None)
    return sorted(found, key=lambda new: (new.is_explained, -new.score))


def _by_pattern(log: Iterable[LogLine], evidence: Evidence, fault_s: float) -> dict[str, _Occurrences]:
    disturbed = cache(partial(_disturbed_intervals, evidence))
    by_pattern: dict[str, _Occurrences] = {}
    previous: dict[str, tuple[float, _Occurrences]] = {}
    for line in log:
        pattern = pattern_of(line.message)
        if not pattern:
            continue
        seen = by_pattern.get(pattern)
        if seen is None:
            seen = by_pattern[pattern] = _Occurrences(line.at_s, is_exception=bool(CAUSE.match(line.message)))
        if line.at_s < fault_s:
            seen.precedes_fault = True
            continue
        previous_s, wrapper = previous.get(line.node, (0.0, seen))
        if seen.is_exception and wrapper is not seen and line.at_s - previous_s <= SAME_RECORD_S:
            wrapper.exception = pattern
        previous[line.node] = line.at_s, seen
        seen.since_fault = seen.since_fault or line
        seen.last_s = line.at_s
        seen.nodes[line.node] += 1
        if not _is_within(disturbed(line.node), line.at_s):
            seen.last_unprovoked_s = line.at_s
            if seen.first_unprovoked_s is None:
                seen.first_unprovoked_s = line.at_s
    return by_pattern


def _disturbed_intervals(evidence: Evidence, node: str) -> list[tuple[float, float]]:
    """Return the disjoint intervals in which a fault or a stopped node explains that `node` loses a peer, in order.

    The node's own downtime explains nothing after its restart, because the new process has only new connections.
    """
    merged: list[tuple[float, float]] = []
    periods = [*fault_periods(evidence.timeline), *disturbances(evidence)]
    for period in sorted(periods, key=lambda period: period.since_s):
        since_s = period.since_s
        until_s = period.until_s
        if period.target != node or not (period.fault is None or isinstance(period.fault, Stop)):
            until_s += max(RECONNECT_S, evidence.restart_s)
        if merged and since_s <= merged[-1][1]:
            since_s, earlier_until_s = merged.pop()
            until_s = max(until_s, earlier_until_s)
        merged.append((since_s, until_s))
    return merged


def _is_within(intervals: Sequence[tuple[float, float]], at_s: float) -> bool:
    position = bisect.bisect(intervals, (at_s, math.inf))
    return position > 0 and at_s <= intervals[position - 1][1]


def select(ranked: Sequence[NewLine], roles: Mapping[str, str], count: int) -> list[NewLine]:
    """Return `count` of the `ranked` lines: the best, the best of each further role, and then the others in order.

    A line that resembles a selected one comes after those, and one that the fault explains comes last.
    """
    unexplained = [new for new in ranked if not new.is_explained]
    best_of_role: dict[str, NewLine] = {}
    for new in unexplained:
        for node in new.nodes:
            if new.score > 0 or roles[node] == STUCK:
                best_of_role.setdefault(roles[node], new)
    selected: dict[str, NewLine] = {}
    for new in (*best_of_role.values(), *unexplained):
        if len(selected) < count and not any(_are_similar(new.pattern, pattern) for pattern in selected):
            selected[new.pattern] = new
    for new in ranked:
        if len(selected) < count:
            selected.setdefault(new.pattern, new)
    return list(selected.values())


def _are_similar(first: str, second: str) -> bool:
    first_words = set(first.split())
    second_words = set(second.split())
    return len(first_words & second_words) >= SIMILAR_SHARE * len(first_words | second_words)


def roles_at(until_s: float, evidence: Evidence, result: CheckResult | None) -> dict[str, str]:
    """Return a name for each node's part in `result`: `STUCK`, or its configured role and whether it led."""
    roles = {start.node: start.role for start in evidence.records(Started)}
    reported = {status.node: status.role for status in evidence.records(Status) if status.at_s <= until_s}
    for node in roles:
        if result and result.verdict is Verdict.OUTAGE and node in result.nodes[:1]:
            roles[node] = STUCK
        elif reported.get(node) == "Leader":
            roles[node] += " leader"
    return roles
