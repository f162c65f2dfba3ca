"""Nodes that waited for a core. That can explain a delay, but never a safety violation."""

from __future__ import annotations

from collections import defaultdict

from bench.checkers.leaderships import leaderships, reported_leaderships
from bench.checkers.majorities import majorities
from bench.core.evidence import Evidence
from bench.core.timeline import Started, Starved, Status
from bench.core.verdict import Finding

STARVED_SHARE = 1 / 3
"""A node that was starved for this share of an interval had no fair chance to meet a deadline in it."""
JUST_BEFORE_S = 0.5


def slow_interval(finding: Finding, evidence: Evidence) -> tuple[float, float] | None:
    """Return the interval of the wait that failed, or of the unserved requests just before a failed assertion."""
    if (until_s := finding.at_s) is None or finding.since_s is not None:
        return None if until_s is None else (finding.since_s or 0.0, until_s)
    recent = [operation for operation in evidence.history if until_s - JUST_BEFORE_S < operation.completed_s <= until_s]
    if not recent or any(operation.is_final for operation in recent):
        return None
    return min(operation.invoked_s for operation in recent), until_s


def starved_nodes(evidence: Evidence, since_s: float, until_s: float) -> dict[str, float]:
    """Return the nodes that waited for a core during much of this interval, each with the seconds."""
    starved_s = defaultdict[str, float](float)
    for record in evidence.records(Starved):
        starved_s[record.node] += max(0.0, min(record.at_s, until_s) - max(record.since_s, since_s))
    return {node: seconds for node, seconds in starved_s.items() if seconds > STARVED_SHARE * (until_s - since_s)}


def could_serve_without(starved: set[str], evidence: Evidence, since_s: float, until_s: float) -> bool:
    """Return whether the other nodes were a healthy majority throughout, and included the last leader."""
    periods = [*leaderships(evidence), *reported_leaderships(evidence.records(Status))]
    last = max((period for period in periods if period.since_s < until_s), default=None)
    size = len({start.node for start in evidence.records(Started)})
    healthy = (each.nodes for each in majorities(evidence) if each.since_s <= since_s and until_s <= each.until_s)
    # The others replace a starved leader only once it has lost its leadership.
    needs_leader = last is not None and last.node in starved and last.until_s > since_s
    return not needs_leader and any(2 * len(nodes - starved) > size for nodes in healthy)
