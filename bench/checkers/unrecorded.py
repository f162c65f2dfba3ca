"""Verdicts for runs in which other clients sent requests that are not in the history.

The bench checks the keys that it wrote. A failed check runs again without the keys that the test has declared as
shared. If it then fails only on keys that the test has named, another client may be the cause, so it is an ERROR.
"""

import math
from collections.abc import Callable, Collection
from dataclasses import replace

from bench.checkers.waivers import waive
from bench.core.analysis.other_clients import UnrecordedWrites, unrecorded_writes
from bench.core.evidence import Evidence
from bench.core.operations import Access
from bench.core.timeline import (
    Exited,
    KeysExposed,
    KeysShared,
    Logged,
    RecordingBegan,
    RecoveryBegan,
    UnrecordedRequest,
)
from bench.core.verdict import CheckResult, Verdict
from bench.core.workload import KeyState, WasWritten
from faults.phrases import counted

REPLAY = "use `replay` to repeat the commands without that client"
WITHOUT_APPLICATION = "repeat the commands without it, or add cluster.share_keys(...) to the test from `show --as-test`"
RECORD = "put its writes inside `cluster.record`, and connect to client_address(node, recorded=True)"
UNNOTICED_FLUSH = (
    "the bench does not notice that a fixture has emptied the database if a fixture also injects a fault, or reads a "
    "key before it writes that key again"
)
DECLARE_REQUEST = (
    'if your own client stopped or removed a node, send that request inside cluster.record("shutdown", node="n1") '
    'or cluster.record("leave", "n3", node="n1")'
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

    rest = check_again(is_waived)
    if rest is None:
        is_proven = writes.first_s > -math.inf and detected_s <= writes.undeclared_s
        return violation if is_proven else _as_unproven(violation, evidence, RECORD)
    if rest.verdict.is_violation:
        proof = check_again(lambda state: is_waived(state) or writes.may_explain(state))
        if proof is not None and proof.verdict.is_violation:
            rest = proof
        else:
            advice = _advice_to_share(rest.objects)
            if any(shared.are_own for shared in evidence.records(KeysShared)):  # An earlier test used this cluster.
                advice += f"; {UNNOTICED_FLUSH}"
            rest = _as_unproven(rest, evidence, advice)
    elif rest.verdict is Verdict.UNKNOWN:  # Their keys were not read back.
        rest = replace(
            rest, verdict=Verdict.SKIPPED, reason="other clients wrote some keys last; the rest show no violation"
        )
    own_keys = {key for shared in evidence.records(KeysShared) if shared.are_own for key in shared.patterns}
    listed_waivers = {waiver for state, waiver in waivers.items() if waiver and state.key not in own_keys}
    return replace(rest, waived=(*rest.waived, *sorted(listed_waivers)))


def with_advice_on_requests(result: CheckResult, evidence: Evidence) -> CheckResult:
    """Return a crash or an outage with advice if the test has its own client, or an ERROR if that may be the cause."""
    if result.verdict is Verdict.OUTAGE and (keys := _unreadable_keys(result, evidence)):
        return _as_unproven(result, evidence, _advice_to_share(keys))
    if node := _stopped_by_tool(result, evidence):
        doubt = f"this is unproven, because another client may have stopped or removed {node}"
        advice = "use the commands `shutdown` and `member` for that"
        return replace(result, verdict=Verdict.ERROR, reason=f"{result.reason}; {doubt}; {advice}", advice=())
    has_client = any(exposure.at_s <= (result.at_s or 0) for exposure in evidence.records(KeysExposed))
    if result.verdict in (Verdict.CRASH, Verdict.OUTAGE) and has_client:
        return replace(result, advice=(*result.advice, DECLARE_REQUEST))
    return result


def _stopped_by_tool(result: CheckResult, evidence: Evidence) -> str:
    """Return a node whose clean exit may explain the result, and may have been requested under `up`, or else ""."""
    since_s = min((request.at_s for request in evidence.records(UnrecordedRequest)), default=math.inf)
    panicked = {logged.node for logged in evidence.records(Logged) if logged.panic}
    for exited in evidence.records(Exited):
        is_clean = exited.exit_code == 0 and exited.node not in panicked
        is_that_crash = result.verdict is Verdict.CRASH and result.at_s == exited.at_s and exited.node in result.nodes
        precedes_outage = result.verdict is Verdict.OUTAGE and exited.at_s <= (result.at_s or 0)
        if is_clean and since_s <= exited.at_s and (is_that_crash or precedes_outage):
            return exited.node
    return ""


def _unreadable_keys(outage: CheckResult, evidence: Evidence) -> set[str]:
    """Return the keys that another client may have made unreadable, as by a change of type, if nothing else failed."""
    writes = unrecorded_writes(evidence)
    if math.isinf(writes.undeclared_s):
        return set()
    since_s = outage.since_s or 0
    for began in evidence.records(RecoveryBegan):
        if since_s - evidence.settings.deadline_s <= began.at_s <= since_s:  # Its write shows that the node serves.
            since_s = began.at_s
    during = [op for op in evidence.history if since_s <= op.invoked_s <= (outage.at_s or math.inf)]
    if not any(op.ok for op in during):
        return set()
    reads = [op for op in during if op.request.access in (Access.LINEARIZABLE_READ, Access.STALE_READ)]
    readable = {key for op in reads if op.ok for key in op.request.objects}
    suspects = set[str]()
    for last in {op.node: op for op in reads}.values():
        unread = set(last.request.objects) - readable
        exposed = {key for key in unread if writes.may_explain(KeyState(key, last.completed_s))}
        if not last.ok and not exposed and last.node in outage.nodes:
            return set()
        suspects |= exposed
    return suspects


def _advice_to_share(keys: Collection[str]) -> str:
    arguments = ", ".join(map(repr, sorted(keys))) or "..."
    return f"if yours did, add cluster.share_keys({arguments}) to the test, and otherwise cluster.share_keys()"


def _as_unproven(violation: CheckResult, evidence: Evidence, advice: str) -> CheckResult:
    if any(evidence.records(UnrecordedRequest)):
        advice = WITHOUT_APPLICATION if any(evidence.records(KeysExposed)) else REPLAY
    reason = f"{violation.reason}; this is unproven, because another client may have changed the data; {advice}"
    return replace(violation, verdict=Verdict.ERROR, reason=reason)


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
