"""Selection and execution of checks, at the end of a run or on a stored run.

A check is a function from evidence to a finding. A run stores only the names of its checks. User checks are looked up
only in a file that the user passes, so a stored run can never cause code to be executed.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

from bench import checkers
from bench.checkers import (
    SAFETY,
    availability,
    faults_touched_traffic,
    healthy_majority_is_available,
    interference,
    leadership_transfer_is_prompt,
    no_bench_failure,
    no_disruptive_elections,
    some_fault_touched_traffic,
    stable_storage,
    statuses_are_consistent,
)
from bench.checkers.hung_clients import hung_client_reason
from bench.checkers.liveness import liveness_deadline_s, outage_excuse
from bench.checkers.logs import errors_in_logs, operator_reason
from bench.checkers.starvation import needed_to_serve, starvation_reason
from bench.core.case import Case
from bench.core.cluster import ViolationError
from bench.core.evidence import Evidence
from bench.core.nemesis import RECOVERY_CHECKS
from bench.core.timeouts import TimeLimitError, time_limit
from bench.core.verdict import Check, Finding, Verdict, Visibility, combined
from bench.core.workload import Workload
from bench.runs.store import Findings, StoredRun
from bench.user_code.tracebacks import user_traceback
from bench.workloads import WORKLOADS

WORKLOAD_CHECKS = {check.__name__: check for workload in WORKLOADS.values() for check in workload.all_checks}
BUILT_IN_CHECKS: dict[str, Check] = WORKLOAD_CHECKS | {
    name: function
    for name, function in inspect.getmembers(checkers, inspect.isfunction)
    if inspect.get_annotations(function).get("return") == Finding.__name__
}
TRACE_CHECKS: tuple[Check, ...] = (*SAFETY, leadership_transfer_is_prompt, no_disruptive_elections)
CHECK_VISIBILITY: Mapping[Check, Visibility] = {
    **dict.fromkeys(TRACE_CHECKS, Visibility.TRACES),
    **dict.fromkeys(WORKLOAD_CHECKS.values(), Visibility.BLACK_BOX),
    **dict.fromkeys((healthy_majority_is_available, statuses_are_consistent), Visibility.BLACK_BOX),
}
"""The visibility that each built-in check needs to detect a violation."""
JUST_BEFORE_S = 0.5
LIMIT_S = 120.0
"""The time limit for one check."""
USER_PREFIX = "own:"
OUTCOME = "outcome"
"""The name of the finding for the scenario's own result."""
TIMED_OUT = re.compile(r"(\d[\d.e+-]*) s waiting until: ")
"""A part of the reason for every expired wait, with its length."""
CRASHED = "crashed"
"""The `rule` of the finding for a check that has a bug."""
DID_NOT_END = Finding(OUTCOME, Verdict.UNKNOWN, "the run did not end")


def checks_for_case(case: Case, visibility: Visibility) -> tuple[Check, ...]:
    """Return the checks for a case. Black-box checks use traces only for the nodes' start and stop times."""
    traced = () if visibility is Visibility.BLACK_BOX else SAFETY
    common = (statuses_are_consistent, healthy_majority_is_available, some_fault_touched_traffic, no_bench_failure)
    return (*traced, *WORKLOADS[case.workload].all_checks, *common, availability)


def checks_for_scenario(own: Iterable[Check], visibility: Visibility, workload: Workload) -> tuple[Check, ...]:
    """Return the scenario's own checks plus the common ones.

    Every fault must affect traffic, unless `own` has the weaker `some_fault_touched_traffic`. In black-box mode,
    a workload's checks replace those that read traces: `workload`'s, unless `own` has a check of another one.
    """
    own = tuple(own)
    if visibility is Visibility.BLACK_BOX:
        workload = next((other for other in WORKLOADS.values() if {*own} & {*other.all_checks}), workload)
        own = tuple(dict.fromkeys((*(check for check in own if check not in TRACE_CHECKS), *workload.checks)))
    coverage = () if some_fault_touched_traffic in own else (faults_touched_traffic,)
    return (*own, healthy_majority_is_available, *coverage, no_bench_failure, availability)


def name_of(check: Check) -> str:
    """Return the check's name in a stored run.

    User checks get a prefix, so they cannot shadow built-in ones. `recheck` matches same-named ones by order.
    """
    name = getattr(check, "__name__", type(check).__name__)
    return name if BUILT_IN_CHECKS.get(name) is check else f"{USER_PREFIX}{name}"


def find(name: str, own: Iterable[Check] = ()) -> Check | None:
    return BUILT_IN_CHECKS.get(name) or next((check for check in own if name_of(check) == name), None)


def finding_of(error: ViolationError, now_s: float) -> Finding:
    """Return the finding for a violation detected during the run."""
    finding = error.finding
    detected_by = (
        Visibility.BLACK_BOX if finding.check in ("no_node_crashes", *RECOVERY_CHECKS) else Visibility.WHITE_BOX
    )
    return replace(finding, at_s=now_s if finding.at_s is None else finding.at_s, detected_by=detected_by)


def excused(finding: Finding, evidence: Evidence) -> Finding:
    """Downgrade a violation to UNKNOWN if the nodes may not be its cause.

    The bench may have failed, traffic may have bypassed a faulty link, a client may have hung, a disk may have lost
    fsynced data, the system may be waiting for an operator, or the nodes may have waited for a core.
    """
    if finding.check != OUTCOME:
        finding = stable_storage.excused(finding, evidence)
    if finding.check == "no_node_crashes":
        return interference.excused(finding, evidence).unless(operator_reason(evidence, finding.nodes))
    if finding.check not in (OUTCOME, *RECOVERY_CHECKS):
        return finding
    other_cause = interference.interference_reason(evidence) or hung_client_reason(evidence)
    if finding.check in RECOVERY_CHECKS or TIMED_OUT.search(finding.reason):
        other_cause = other_cause or outage_excuse(evidence)
    return finding.unless(other_cause or _starvation_reason(finding, evidence))


def _starvation_reason(finding: Finding, evidence: Evidence) -> str | None:
    """Return a reason for UNKNOWN if nodes waited for a core during the wait or request that failed."""
    if (until_s := finding.at_s) is None:
        return None
    # A wait that names no node may be a wait for all of them. So is the wait for convergence.
    nodes = set(re.findall(r"\w+", finding.reason)) & set(evidence.traces) or set(evidence.traces)
    if finding.check in RECOVERY_CHECKS:
        since_s, nodes = until_s - liveness_deadline_s(evidence.settings), set(evidence.traces)
    elif wait := TIMED_OUT.search(finding.reason):
        since_s = until_s - float(wait[1])
    else:
        # An assertion can be about slowness only if no request just before it was served.
        recent = [each for each in evidence.history if until_s - JUST_BEFORE_S < each.completed_s <= until_s]
        if not recent or any(operation.is_final for operation in recent):
            return None
        since_s, nodes = min(each.invoked_s for each in recent), {each.node for each in recent}
    return starvation_reason(evidence, max(since_s, 0.0), until_s, needed_to_serve(evidence, nodes, until_s))


def run_check(check: Check, evidence: Evidence) -> Finding:
    """Run the check. The finding is UNKNOWN if it raises or times out."""
    name = name_of(check).removeprefix(USER_PREFIX)
    try:
        with time_limit(LIMIT_S):
            finding: object = check(evidence)
    except TimeLimitError:
        return Finding(name, Verdict.UNKNOWN, f"the check did not end within {LIMIT_S:g} s")
    except KeyboardInterrupt:
        raise
    except BaseException as error:  # noqa: BLE001
        *traceback, last = user_traceback(error).splitlines()
        return Finding(name, Verdict.UNKNOWN, f"the check failed: {last}", details=tuple(traceback), rule=CRASHED)
    if not isinstance(finding, Finding):
        return Finding(name, Verdict.UNKNOWN, f"the check returned {finding!r}, which is not a Finding", rule=CRASHED)
    if name_of(check).startswith(USER_PREFIX):
        # A user check's assumptions are unknown, so any interference by the bench may have caused its violation.
        finding = interference.excused(finding, evidence)
    return replace(finding, detected_by=CHECK_VISIBILITY.get(check))


@dataclass(frozen=True)
class Recheck:
    """The findings from checking a stored run again, and the original ones."""

    findings: Findings
    stored: Findings | None
    """None if the run did not end."""

    @property
    def verdict(self) -> Verdict:
        return combined(self.findings.all)

    @property
    def agrees(self) -> bool:
        return self.findings == self.stored


def recheck(run: StoredRun, own: Iterable[Check] = ()) -> Recheck:
    """Repeat a stored run's offline checks, taking user checks from `own`. Raises UserError."""
    stored = run.findings()
    online = (DID_NOT_END,) if stored is None else stored.online
    was_run = stored is None or not stored.all or combined(stored.all) is not Verdict.SKIPPED
    names = run.manifest.checks if was_run else ()
    evidence = run.evidence()
    if stored is None or not stored.all:  # Nothing has checked the run yet.
        online = (*online, *errors_in_logs(evidence))
    unused = list(own)
    return Recheck(
        Findings(online=online, offline=tuple(_run_by_name(name, unused, evidence) for name in names)), stored
    )


def _run_by_name(name: str, unused: list[Check], evidence: Evidence) -> Finding:
    """Run the named check, and remove it from `unused` if it is there."""
    check = find(name, unused)
    if check in unused:
        unused.remove(check)
    if check is None:
        bare_name = name.removeprefix(USER_PREFIX)
        hint = "pass its file with --scenarios" if bare_name != name else "this version of the bench lacks it"
        return Finding(bare_name, Verdict.UNKNOWN, f"there is no such check; {hint}")
    return run_check(check, evidence)
