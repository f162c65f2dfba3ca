"""Early verdicts: whether a violation in an unfinished run is final."""

import math
from dataclasses import replace

import msgspec

from bench.checkers.notes import recent_window_s
from bench.checkers.outages import liveness, views
from bench.core.analysis.membership import Membership
from bench.core.evidence import Evidence
from bench.core.operations import Outcome, Response
from bench.core.timeline import Stopped
from bench.core.verdict import CheckResult, Verdict


def is_certain(violation: CheckResult, evidence: Evidence) -> bool:
    """Return whether a violation in an unfinished run is final: no later event can refute or excuse it."""
    if violation.verdict is Verdict.CRASH:
        return _is_certain_crash(violation, evidence)
    if violation.verdict is not Verdict.OUTAGE:
        return True
    if any(entry.outage not in (None, "any") for entry in evidence.expected):
        return False  # Outages up to some length are by design, so this one must be measured to its end.
    if violation.check == liveness.CHECK:
        at_best = liveness.healthy_majority_is_available(_with_pending_requests_served(evidence))
        return any(outage.since_s == violation.since_s for outage in at_best)
    return violation.check in (liveness.RECOVERY, views.CHECK)


def _is_certain_crash(crash: CheckResult, evidence: Evidence) -> bool:
    """Return whether the crash is final: no later event of the run can excuse it as expected.

    A pending request may still remove the node, and file damage explains a panic only once the process has exited.
    """
    node = crash.nodes[0]
    at_s = crash.at_s or 0.0
    if Membership.of(evidence).was_asked_to_leave(node, evidence.end_s):
        return False
    has_ended = any(stop.node == node and stop.at_s >= at_s for stop in evidence.records(Stopped))
    return has_ended or evidence.end_s > at_s + recent_window_s(evidence)


def _with_pending_requests_served(evidence: Evidence) -> Evidence:
    history = []
    for op in evidence.history:
        if math.isinf(op.completed_s):
            completed_s = max(op.invoked_s, evidence.end_s)
            history.append(msgspec.structs.replace(op, response=Response(Outcome.OK), completed_s=completed_s))
        else:
            history.append(op)
    return replace(evidence, history=tuple(history))
