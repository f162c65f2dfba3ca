"""The assumption of bounded clock drift, which leases depend on.

A leader times its lease on its own clock. Its voters and its successor wait slightly longer on theirs, so the lease
expires first unless one clock runs too much faster than another.
"""

from __future__ import annotations

import functools
import math
from collections.abc import Callable, Collection
from typing import NamedTuple

from bench.core.evidence import Evidence
from bench.core.verdict import Finding, Verdict

MAX_RATIO = 1.1
"""The largest ratio of two clock rates that the bundled node tolerates (`node.raft.settings`)."""


def drift_is_bounded(rates: Collection[float]) -> bool:
    """Return whether leases are safe with clocks that run at these rates."""
    return max(rates) <= MAX_RATIO * min(rates)


class ExcessiveDrift(NamedTuple):
    """A change of clock rate that makes leases unsafe."""

    at_s: float
    node: str
    rate: float

    def __str__(self) -> str:
        return f"from {self.at_s:.4f} the clock of {self.node} ran at {self.rate:g} of its rate"


def find_excessive_drift(evidence: Evidence) -> ExcessiveDrift | None:
    """Return the first change of clock rate that exceeds the drift bound, if any."""
    settings = evidence.settings
    baseline_rates = (1 - settings.clock_spread, 1 + settings.clock_spread)
    rates: dict[str, float] = {}
    for record in evidence.timeline:
        if record["event"] == "clock_rate":
            rates[record["node"]] = record["rate"]
            if not drift_is_bounded((*baseline_rates, *rates.values())):
                return ExcessiveDrift(record["at_s"], record["node"], record["rate"])
    return None


def drift_bounded_until_s(evidence: Evidence) -> float:
    """Return when clock drift first exceeded the bound, or infinity."""
    drift = find_excessive_drift(evidence)
    return math.inf if drift is None else drift.at_s


def assumes_bounded_drift(check: Callable[[Evidence], Finding]) -> Callable[[Evidence], Finding]:
    """Make a check report UNKNOWN after excessive clock drift, which also distorts the timestamps in traces.

    A violation from before the drift stays INVALID.
    """

    @functools.wraps(check)
    def wrapper(evidence: Evidence) -> Finding:
        finding, drift = check(evidence), find_excessive_drift(evidence)
        violated_s = finding.at_s if finding.verdict is Verdict.INVALID and finding.at_s is not None else math.inf
        if drift is None or violated_s < drift.at_s:
            return finding
        return Finding(finding.check, Verdict.UNKNOWN, f"{drift}; this check assumes bounded clock drift")

    return wrapper


def clock_jump_reason(evidence: Evidence) -> str | None:
    """Return why a stall after a jump of a wall clock is no proof of a bug (`faults.wall_clock`), or None."""
    node = next((record["node"] for record in evidence.timeline if record["event"] == "clock_offset"), None)
    return node and f"the wall clock of {node} jumped while the kernel's timers did not, which can stall a correct node"
