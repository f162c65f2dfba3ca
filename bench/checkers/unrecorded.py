"""Verdicts for runs in which other clients sent requests that are not in the history.

A failed check runs again without the reads that such a client's decoded write, or a key declared as shared, excuses
(see `waivers`). The second result replaces the first. An undecodable write excuses nothing. But it may have changed
anything, so a violation that it could explain is unproven, and becomes an ERROR.
"""

import math
from collections.abc import Callable
from dataclasses import replace

from bench.checkers.waivers import waive
from bench.core.analysis.other_clients import DISCOVERY, UnrecordedWrites
from bench.core.evidence import Evidence
from bench.core.timeline import RecordingBegan, UnrecordedRequest
from bench.core.verdict import CheckResult, Verdict
from bench.core.workload import KeyState, WasWritten
from faults.phrases import counted

DECLARE = "pass the keys that your own clients write to cluster.share_keys(...); all other keys are then checked"
RECORD = "put its writes inside `cluster.record`, and connect to client_address(node, recorded=True)"
DECLARE_REQUEST = (
    "if a request of yours stopped or removed the node, use cluster.shutdown or cluster.remove_member, "
    "or declare that request as `stop` or `leave` in your own config (see `extends`)"
)


def unless_explained(
    violation: CheckResult,
    evidence: Evidence,
    writes: UnrecordedWrites,
    check_again: Callable[[WasWritten], CheckResult | None],
) -> CheckResult:
    """Return the violation, a passing result if unrecorded clients' `writes` explain it, or an ERROR if they might.

    `check_again(predicate)` repeats the check without the key states that match, or returns None if it cannot.
    """
    detected_s = math.inf if violation.at_s is None else violation.at_s
    if detected_s <= writes.first_s:
        return violation
    waivers: dict[KeyState, str] = {}

    def is_waived(state: KeyState) -> bool:
        waivers[state] = waive(state, evidence)
        return bool(waivers[state])

    earlier = writes.until(detected_s)
    rest = check_again(is_waived)
    if rest is None:
        return _as_unproven(violation, earlier, RECORD)
    if rest.verdict.is_violation:
        proof = check_again(lambda state: is_waived(state) or writes.may_explain(state))
        if proof is not None and proof.verdict.is_violation:
            note = f"other clients sent {_summary(earlier)}, which cannot explain this"
            rest = replace(proof, notes=(*proof.notes, note)) if earlier else proof
        else:
            rest = _as_unproven(rest, writes.until(rest.at_s or math.inf), DECLARE)
    elif rest.verdict is Verdict.UNKNOWN:  # Their keys were not read back.
        rest = replace(
            rest, verdict=Verdict.SKIPPED, reason="other clients wrote some keys last; the rest show no violation"
        )
    return replace(rest, waived=(*rest.waived, *sorted(set(waivers.values()) - {""})))


def with_advice_on_requests(result: CheckResult, evidence: Evidence) -> CheckResult:
    """Return the result, with advice if it is a crash or outage after a request that the bench could not decode."""
    earlier = (request for request in evidence.records(UnrecordedRequest) if request.at_s <= (result.at_s or 0))
    if result.verdict in (Verdict.CRASH, Verdict.OUTAGE) and not all(request.is_understood for request in earlier):
        return replace(result, advice=(DECLARE_REQUEST, *result.advice))
    return result


def _as_unproven(violation: CheckResult, requests: list[UnrecordedRequest], advice: str) -> CheckResult:
    reason = f"{violation.reason}; this is unproven, because other clients sent {_summary(requests)}; {advice}"
    return replace(violation, verdict=Verdict.ERROR, reason=reason)


def _summary(requests: list[UnrecordedRequest]) -> str:
    """Return a phrase with the number of requests and an example: the last undecodable one, or else the last."""
    count = counted(len(requests), "unrecorded request")
    if not requests:
        return count
    last = max(requests, key=lambda request: (not request.is_understood, request.at_s))
    what = last.command or "one that the bench cannot decode"
    if last.keys and last.keys[0] not in what:
        what += f" of {last.keys[0]!r}"
    if last.command not in ("", DISCOVERY) and not last.is_understood:
        what += ", which may write any key"
    return f"{count}, such as {what} (to {last.node} at {last.at_s:.4f})"


def with_note_on_blocks(result: CheckResult, evidence: Evidence) -> CheckResult:
    """Return the result, with a caveat if it is INVALID and relies on operations logged with `Cluster.record`."""
    clients = {began.client for began in evidence.records(RecordingBegan)}
    if result.verdict is not Verdict.INVALID or not clients:
        return result
    cited = {(operation.client, operation.invoked_s) for operation in result.operations}
    recorded = [op for op in evidence.history if op.client in clients]
    if cited:
        objects = set(result.objects)
        recorded = [op for op in recorded if (op.client, op.invoked_s) in cited or objects & set(op.request.objects)]
    if not recorded:
        return result
    note = (
        f"this result relies on {counted(len(recorded), '`record` block')}, such as {recorded[-1].request.describe()}; "
        "it holds only if your client did exactly what each block says"
    )
    return replace(result, notes=(*result.notes, note))
