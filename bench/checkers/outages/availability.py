"""The gaps between acknowledged writes, and whether enough operations succeeded to prove anything."""

import bisect
import itertools
import math
from collections import Counter
from typing import NamedTuple

from bench.core.analysis.periods import awake_between
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation
from bench.core.timeline import BenchFroze
from bench.core.verdict import CheckResult, Remedy, Verdict
from faults.phrases import counted

MAX_RETRY_DELAY_S = 1.0
"""The longest pause after a failed write that still counts as part of an outage. Workload clients pause less."""
ENOUGH_OPERATIONS = 20
"""The successes that make a run conclusive. A share alone would depend on how fast requests fail in an outage."""
ENOUGH_SHARE = 0.05
"""Fewer successes suffice if they are this share of all operations."""


class WriteGap(NamedTuple):
    """An interval in which clients attempted writes and none was acknowledged."""

    lasted_s: float
    since_s: float

    @property
    def until_s(self) -> float:
        return self.since_s + self.lasted_s


def enough_operations_succeed(evidence: Evidence) -> list[CheckResult]:
    """Return an UNKNOWN result if too few writes or operations succeeded to prove anything, or else no result."""
    sent = [operation for operation in evidence.history if operation.request.access is not Access.ADMIN]
    writes = [operation for operation in sent if operation.request.access is Access.WRITE]
    for noun, operations in ("write", writes), ("operation", sent):
        errors = Counter(operation.reason or "no response" for operation in operations if not operation.is_final)
        served = len(operations) - errors.total()
        has_enough = served >= ENOUGH_OPERATIONS or served >= ENOUGH_SHARE * len(operations)
        if len(operations) >= ENOUGH_OPERATIONS and not has_enough:
            error, _ = errors.most_common(1)[0]
            reason = (
                f"only {served} of {counted(len(operations), noun)} succeeded, so little was checked "
                f"(most common error: {error}); check the client"
            )
            return [
                CheckResult(
                    enough_operations_succeed.__name__, Verdict.UNKNOWN, reason, remedies=(Remedy.TIMEOUT_SCALE,)
                )
            ]
    return []


def write_gaps(evidence: Evidence) -> list[WriteGap]:
    """Return the gaps between acknowledged writes, longest first, not counting time in which the bench was frozen."""
    end_s = evidence.end_s
    writes = [op for op in evidence.history if op.request.access is Access.WRITE and op.invoked_s <= end_s]
    freezes = list(evidence.records(BenchFroze))
    acknowledged_s = sorted(write.completed_s for write in writes if write.is_final)  # A final refusal counts too.
    gaps = []
    for since_s, until_s in _demand_periods(writes, end_s):
        first = bisect.bisect_right(acknowledged_s, since_s)
        end = bisect.bisect_left(acknowledged_s, until_s)
        boundaries_s = [since_s, *acknowledged_s[first:end], until_s]
        for before_s, after_s in itertools.pairwise(boundaries_s):
            gaps.append(WriteGap(awake_between(freezes, before_s, after_s), before_s))
    return sorted(gaps, key=lambda gap: (-gap.lasted_s, gap.since_s))


def _demand_periods(writes: list[Operation], end_s: float) -> list[tuple[float, float]]:
    """Return the intervals in which a write was in flight or about to be retried. Idle time is not an outage."""
    spans: list[tuple[float, float]] = []
    demand_until_s = -math.inf
    for write in sorted(writes, key=lambda write: write.invoked_s):
        completed_s = min(write.completed_s, end_s)
        if write.invoked_s <= demand_until_s:
            since_s, until_s = spans.pop()
            spans.append((since_s, max(until_s, completed_s)))
        else:
            spans.append((write.invoked_s, completed_s))
        retry_delay_s = 0.0 if write.is_final else MAX_RETRY_DELAY_S
        demand_until_s = max(demand_until_s, completed_s + retry_delay_s)
    return spans
