"""The excuse for slowness while nodes waited for a core. It never applies to a safety violation."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection

from bench.checkers.elections import leaderships, reported_leaderships
from bench.checkers.majorities import majorities
from bench.core.evidence import STARVED, Evidence

STARVED_SHARE = 1 / 3
"""A node that was starved for this share of an interval had no fair chance to meet a deadline in it."""


def starvation_reason(evidence: Evidence, since_s: float, until_s: float, needed: Collection[str]) -> str | None:
    """Return which nodes waited for a core during much of this interval, or None if that explains no delay.

    It explains a delay if one of the `needed` nodes was starved, or if the other nodes were no healthy majority.
    """
    starved_s = defaultdict[str, float](float)
    for record in evidence.timeline:
        if record["event"] == STARVED and record["since_s"] < until_s and since_s < record["at_s"]:
            starved_s[record["node"]] += min(record["at_s"], until_s) - max(record["since_s"], since_s)
    starved = {node for node, seconds in starved_s.items() if seconds >= STARVED_SHARE * (until_s - since_s)}
    if not starved:
        return None
    healthy = (each.nodes for each in majorities(evidence) if each.since_s <= since_s and until_s <= each.until_s)
    if starved.isdisjoint(needed) and any(2 * len(nodes - starved) > len(evidence.traces) for nodes in healthy):
        return None
    nodes = ", ".join(f"{node} for {starved_s[node]:.1f} s" for node in sorted(starved))
    problem = f"from {since_s:.4f} to {until_s:.4f} nodes waited for a core ({nodes})"
    return f"{problem}; run this on a less busy machine, or raise --patience"


def needed_to_serve(evidence: Evidence, nodes: Collection[str], until_s: float) -> set[str]:
    """Return these nodes and the last leader before `until_s`, or all nodes if no leader is known."""
    periods = [*leaderships(evidence), *reported_leaderships(evidence.timeline)]
    last = max((period for period in periods if period.since_s < until_s), default=None)
    return set(evidence.traces) if last is None else {*nodes, last.node}
