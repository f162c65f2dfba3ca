"""Requests that the history lacks, because a client other than the bench's sent them without `Cluster.record`.

Each of them may have been any write. A violation that such a write could explain is no proof, and becomes UNKNOWN.
"""

import bisect
import itertools
import math
from collections.abc import Callable
from dataclasses import replace

from bench.core.evidence import Evidence
from bench.core.timeline import UnrecordedRequest, UnrecordedResponse
from bench.core.verdict import Finding, amiss
from faults.phrases import counted

ADVICE = "write with `put`, or in a test inside `cluster.record`; leave the keys of an application to it alone"
IF_RECORDED = "if every write is recorded and the rest are heartbeats, connect to client_address(node, recorded=True)"


class UnrecordedWrites:
    """The periods in which unrecorded requests may have taken effect: from each to the end of its response."""

    def __init__(self, evidence: Evidence) -> None:
        responded_s: dict[int, float] = {}
        for response in evidence.records(UnrecordedResponse):
            until_s = response.at_s if response.is_conclusive else math.inf
            responded_s[response.number] = max(until_s, responded_s.get(response.number, 0.0))
        requests = sorted(evidence.records(UnrecordedRequest), key=lambda request: request.at_s)
        self._starts_s = [request.at_s for request in requests]
        ends_s = (responded_s.get(request.number, math.inf) for request in requests)
        self._latest_ends_s = list(itertools.accumulate(ends_s, max))

    def overlap(self, since_s: float, until_s: float) -> bool:
        """Return whether an unrecorded request may have taken effect in this interval."""
        count = bisect.bisect_right(self._starts_s, until_s)
        return count > 0 and self._latest_ends_s[count - 1] >= since_s


def unless_explained(violation: Finding, evidence: Evidence, find_proof: Callable[[], Finding | None]) -> Finding:
    """Return a violation that no unrecorded write explains, or else the given one as UNKNOWN.

    `find_proof` looks for the former. It is needed only if an unrecorded request came before the violation.
    """
    shown_s = math.inf if violation.at_s is None else violation.at_s
    earlier = [request for request in evidence.records(UnrecordedRequest) if request.at_s <= shown_s]
    if not earlier:
        return violation
    requests = f"{counted(len(earlier), 'request')} that the bench did not record"
    proof = find_proof()
    if proof is not None and proof.verdict.is_violation:
        return replace(proof, notes=(*proof.notes, f"another client sent {requests}, which cannot explain this"))
    last = earlier[-1]
    reason = f"no proof: another client sent {requests} (the last to {last.node} at {last.at_s:.4f}); {ADVICE}"
    details = (f"its writes could explain this: {violation.reason}", *violation.details)
    return amiss(violation.check, reason, details=details, advice=(IF_RECORDED,))
