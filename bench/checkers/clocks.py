"""Whether clocks ran about alike, on which every promise rests that a lease keeps.

A leader counts its lease by its own clock, and its voters and its successor wait for the end of that by theirs. They
wait somewhat longer than the lease, so it is over first as long as no clock runs that much faster than another.
"""

from __future__ import annotations

import functools
import math
from collections.abc import Callable, Collection
from typing import NamedTuple

from bench.checkers.calls import FRESH
from bench.core.evidence import Evidence
from bench.core.operations import Freshness, Get, Operation
from bench.core.verdict import Finding, Verdict

MOST_RATIO = 1.1
"""What our node allows for (`node.raft.settings`)."""


def alike(rates: Collection[float]) -> bool:
    """Whether leases end in time by clocks that run at these rates."""
    return max(rates) <= MOST_RATIO * min(rates)


class Unlike(NamedTuple):
    """The first clock that ran so that leases end too late."""

    at_s: float
    node: str
    rate: float

    def __str__(self) -> str:
        return f"from {self.at_s:.4f} the clock of {self.node} ran at {self.rate:g} of its rate"


def unlike(evidence: Evidence) -> Unlike | None:
    """None if all clocks ran about alike."""
    settings = evidence.settings
    usual = (1 - settings.clock_spread, 1 + settings.clock_spread)
    rates: dict[str, float] = {}
    for record in evidence.timeline:
        if record["event"] == "clock_rate":
            rates[record["node"]] = record["rate"]
            if not alike((*usual, *rates.values())):
                return Unlike(record["at_s"], record["node"], record["rate"])
    return None


def alike_until_s(evidence: Evidence) -> float:
    """Infinity if all clocks ran about alike to the end."""
    differ = unlike(evidence)
    return math.inf if differ is None else differ.at_s


def fresh_reads(evidence: Evidence) -> Callable[[Operation], bool]:
    """Which reads see whatever was acknowledged before they were asked for: by a lease, those that were answered while
    clocks ran alike."""
    until_s = alike_until_s(evidence)

    def is_fresh(read: Operation) -> bool:
        assert isinstance(read.request, Get)
        freshness = read.request.freshness
        return freshness is Freshness.LINEARIZABLE or (freshness in FRESH and read.completed_s < until_s)

    return is_fresh


def rests_on_clocks(check: Callable[[Evidence], Finding]) -> Callable[[Evidence], Finding]:
    """The same check, which says nothing of what came after clocks had ceased to run alike: by such clocks traces are
    dated, too."""

    @functools.wraps(check)
    def judged(evidence: Evidence) -> Finding:
        found, differ = check(evidence), unlike(evidence)
        broken_s = found.at_s if found.verdict is Verdict.INVALID and found.at_s is not None else math.inf
        if differ is None or broken_s < differ.at_s:
            return found
        return Finding(found.check, Verdict.UNKNOWN, f"{differ}; this rests on clocks that run about alike")

    return judged
