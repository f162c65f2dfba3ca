"""The check for two leaders at once, based on the nodes' traces and their shared clock."""

import itertools
import math

from bench.checkers.traces.clocks import drift_bounded_until_s
from bench.checkers.traces.leaderships import leaderships
from bench.core.evidence import Evidence
from bench.core.verdict import CheckResult, Verdict
from faults.phrases import counted

OVERLAP = "any overlap matters: a leader with a lease serves reads by itself, and can miss the other leader's writes"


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
