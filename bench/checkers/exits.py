"""Nodes that crashed, and graceful stops that failed."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace

from bench.checkers.assumptions import AFTERMATH_S, PROGRESS, excused
from bench.checkers.logs import EXPECTED_WITHOUT
from bench.core.evidence import Evidence
from bench.core.faults import Assumption, Shutdown
from bench.core.periods import fault_periods
from bench.core.timeline import Exited, ShutDown
from bench.core.verdict import Finding, Verdict

NO_CRASHES, CLEAN_STOPS = "no_node_crashes", "nodes_stop_cleanly"
INTERRUPTED = re.compile(r"\bEINTR\b|[Ii]nterrupted system call")
WHY_INTERRUPTED = "the bench's interception may have caused that EINTR; install signal handlers with SA_RESTART"


def crash(exited: Exited) -> Finding:
    """Return the violation for an exit that nothing explains."""
    reason = f"{exited.node} exited unexpectedly with status {exited.exit_code}"
    return Finding(NO_CRASHES, Verdict.INVALID, reason, exited.at_s, _last_output(exited), nodes=(exited.node,))


def failed_stops(evidence: Evidence) -> Iterator[Finding]:
    """Report each graceful stop that was forced or ended with a failure status.

    The latter is UNKNOWN, because some correct programs exit with 1 after SIGTERM.
    """
    for stop in evidence.records(ShutDown):
        finding = Finding(CLEAN_STOPS, Verdict.UNKNOWN, "", stop.at_s, _last_output(stop), nodes=(stop.node,))
        if stop.forced:
            reason = f"{stop.node} did not exit at SIGTERM, and was killed after {stop.at_s - stop.since_s:.0f} s"
            hang = replace(finding, verdict=Verdict.INVALID, reason=reason, since_s=stop.since_s)
            yield _excused_hang(hang, evidence)
        elif status := stop.failure_status:
            advice = f"if that is normal, add to the description: stop_statuses = [{status}]"
            advice = WHY_INTERRUPTED if INTERRUPTED.search(stop.printed) else advice
            yield replace(finding, reason=f"{stop.node} exited with status {status} at a graceful stop; {advice}")


def _excused_hang(hang: Finding, evidence: Evidence) -> Finding:
    """A node may hand over its work before it exits, so it needs its peers, and must have got over its own faults."""
    (node,), since_s, until_s = hang.nodes, hang.since_s or 0.0, hang.at_s or 0.0
    for period in fault_periods(evidence.timeline):
        is_own = period.target == node
        is_this_stop = is_own and isinstance(period.fault, Shutdown) and period.until_s >= until_s
        ended_s = period.until_s + is_own * AFTERMATH_S * evidence.settings.patience
        if period.since_s < until_s and since_s < ended_s and not is_this_stop:
            excuse = f"from {period.since_s:.4f} {period.target} was {period.state}; raise --patience, or stop it alone"
            return replace(hang, verdict=Verdict.UNKNOWN, reason=f"{hang.reason}; but {excuse}")
    return excused(hang, evidence, (*PROGRESS, *EXPECTED_WITHOUT, Assumption.CPU_FOR_ALL))


def _last_output(record: Exited | ShutDown) -> tuple[str, ...]:
    return tuple(map(str.strip, f"last output: {record.printed}".splitlines()))
