"""OUTAGE: an operator's request kept failing, although the cluster was idle and had no fault.

Under load or during a fault, a system may refuse a transfer or a change of members for as long as that lasts. The check
covers only the requests of rounds, because a test may send one that the system must refuse.
"""

import itertools
import math
from collections.abc import Iterator, Sequence

from bench.checkers.outages.liveness import first_unwaived, recovery_deadline_s
from bench.checkers.outages.views import fault_free_periods
from bench.checkers.waivers import Outage
from bench.core.evidence import Evidence
from bench.core.operations import Access, Join, Leave, Operation, Transfer
from bench.core.timeline import RoundEnded, Status
from bench.core.verdict import CheckResult, Verdict, cite
from bench.core.violation import FailureSignature
from faults.phrases import counted

CHECK = "operator_requests_succeed"
MIN_ATTEMPTS = 3
"""A system may need a request or two to prepare, as when it first lets the target catch up."""


def operator_requests_succeed(evidence: Evidence) -> list[CheckResult]:
    """Check that a transfer, a join or a leave that a round repeats in an idle cluster succeeds within the deadline."""
    requests = [op for op in evidence.history if isinstance(op.request, Transfer | Join | Leave)]
    if len(requests) < MIN_ATTEMPTS:
        return []
    outages = []
    skipped = []
    for attempts, lasted_s in _ineffective_attempts(requests, evidence):
        if _went_only_to_followers(attempts, evidence):
            reason = f"the requests to {attempts[0].request.function} went only to followers, which may refuse them"
            skipped.append(CheckResult(CHECK, Verdict.SKIPPED, reason))
        else:
            outages.append(_outage(attempts, lasted_s))
    by_design = CheckResult(CHECK, Verdict.SKIPPED, "the requests failed by design")
    return [first_unwaived(outages, evidence, by_design)] if outages else skipped[:1]


def _ineffective_attempts(requests: Sequence[Operation], evidence: Evidence) -> Iterator[tuple[list[Operation], float]]:
    """Yield (attempts, seconds) whenever a round retried an admin request in vain in an idle, healthy cluster."""
    writes = [(op.invoked_s, op.invoked_s) for op in evidence.history if op.request.access is Access.WRITE]
    idle = fault_free_periods(evidence, 0.0, writes)
    for (idle_s, busy_s), ended in itertools.product(idle, evidence.records(RoundEnded)):
        attempts = [op for op in requests if max(idle_s, ended.since_s) <= op.invoked_s <= min(busy_s, ended.at_s)]
        if len(attempts) < MIN_ATTEMPTS or len({op.request.function for op in attempts}) > 1:
            continue
        lasted_s = min(attempts[-1].completed_s, busy_s) - attempts[0].invoked_s
        if lasted_s >= recovery_deadline_s(evidence.settings) and not _has_succeeded(attempts, evidence):
            yield attempts, lasted_s


def _outage(attempts: Sequence[Operation], lasted_s: float) -> Outage:
    since_s = attempts[0].invoked_s
    last = attempts[-1]
    function = last.request.function
    result = "was accepted, but the leader stayed" if last.ok else f"ended with: {last.reason}"
    reason = (
        f"with the load stopped and no fault active, {counted(len(attempts), 'request')} to {function} had no effect"
    )
    reason += f" for {lasted_s:.1f} s; the last, to {last.node}, {result}"
    check_result = CheckResult(
        CHECK,
        Verdict.OUTAGE,
        reason,
        since_s + lasted_s,
        rule=f"no {function}",
        nodes=(last.node,),
        since_s=since_s,
        operations=cite([attempts[0], last]),
        signature=FailureSignature(f"no {function}", "in an idle cluster"),
        advice=(
            f'if this request is not supported, add unsupported = ["{function}"] to your own config (see `extends`)',
        ),
    )
    return Outage(check_result, math.inf)


def _went_only_to_followers(attempts: Sequence[Operation], evidence: Evidence) -> bool:
    statuses = (status for status in evidence.records(Status) if status.at_s <= attempts[-1].completed_s)
    leaders = [status.node for status in statuses if status.role == "Leader"]
    return all(op.response.redirect_to or (leaders and op.node != leaders[-1]) for op in attempts)


def _has_succeeded(attempts: Sequence[Operation], evidence: Evidence) -> bool:
    """Return whether an admin request took effect. A leadership transfer counts only if another node then leads."""
    first = attempts[0]
    if not isinstance(first.request, Transfer):
        return any(op.ok for op in attempts)
    during = (
        status for status in evidence.records(Status) if first.invoked_s <= status.at_s <= attempts[-1].completed_s
    )
    return any(status.role == "Leader" and status.node != first.node for status in during)
