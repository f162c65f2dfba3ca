"""The assumption of bounded clock drift, which leases depend on.

A leader times its lease on its own clock. Its voters and its successor wait slightly longer on theirs, so the lease
expires first unless one clock runs too much faster than another.
"""

import math
from collections.abc import Collection

from bench.core.analysis.periods import fault_periods
from bench.core.evidence import Evidence
from faults.kinds import ClockDrift

MAX_RATIO = 1.1
"""The largest ratio of two clock rates that a lease must tolerate (docs/reference/contract.md)."""


def drift_is_bounded(rates: Collection[float]) -> bool:
    return max(rates) <= MAX_RATIO * min(rates)


def drift_bounded_until_s(evidence: Evidence) -> float:
    """Return when a fault first made the clock rates differ by more than `MAX_RATIO`, or infinity."""
    spread = evidence.settings.node.clock_spread
    periods = fault_periods(evidence.timeline)
    drifts = [(period, period.fault.rate) for period in periods if isinstance(period.fault, ClockDrift)]
    for began, _ in drifts:
        rates = [rate for period, rate in drifts if period.since_s <= began.since_s <= period.until_s]
        if not drift_is_bounded((1 - spread, 1 + spread, *rates)):
            return began.since_s
    return math.inf
