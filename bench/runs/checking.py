"""Selection and execution of checks, at the end of a run or on a stored run.

A check is a function from evidence to a finding. A run stores only the names of its checks. User checks are looked up
only in a file that the user passes, so a stored run can never cause code to be executed.
"""

from __future__ import annotations

import inspect
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

from bench import checkers
from bench.checkers import (
    SAFETY,
    availability,
    faults_hit,
    healthy_majority_is_available,
    leadership_transfer_is_prompt,
    no_bench_failure,
    no_disruptive_elections,
    some_fault_hit,
    statuses_are_consistent,
)
from bench.checkers.assumptions import NO_INTERFERENCE, PROGRESS, excused
from bench.checkers.availability import too_few_successes
from bench.checkers.exits import INTERRUPTED, NO_CRASHES, WHY_INTERRUPTED, crash, failed_stops
from bench.checkers.fault_coverage import with_causes
from bench.checkers.logs import errors_in_logs
from bench.cluster.recovery import RECOVERY_CHECKS
from bench.core.case import Case
from bench.core.errors import ViolationError
from bench.core.evidence import Evidence
from bench.core.faults import Assumption
from bench.core.timeline import Exited
from bench.core.timeouts import TimeLimitError, time_limit
from bench.core.verdict import Check, Finding, Verdict, Visibility, combined
from bench.core.workload import Workload
from bench.runs.store import Findings, StoredRun
from bench.user_code.tracebacks import line_of, user_traceback
from bench.workloads import WORKLOADS
from bench.workloads.key_value import CLIENTS, CONSISTENCY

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
LIMIT_S = 120.0
"""The time limit for one check."""
USER_PREFIX = "own:"
OUTCOME = "outcome"
"""The name of the finding for the scenario's own result."""
CRASHED = "crashed"
"""The `rule` of the finding for a check that has a bug."""
DID_NOT_END = Finding(OUTCOME, Verdict.UNKNOWN, "the run did not end")


def checks_for_case(case: Case, visibility: Visibility, workload: Workload | None = None) -> tuple[Check, ...]:
    """Return the checks for a case. Black-box checks use traces only for the nodes' start and stop times."""
    traced = () if visibility is Visibility.BLACK_BOX else SAFETY
    common = (statuses_are_consistent, healthy_majority_is_available, some_fault_hit, no_bench_failure)
    return (*traced, *(workload or WORKLOADS[case.workload]).all_checks, *common, availability)


def checks_for_scenario(own: Iterable[Check], visibility: Visibility, workload: Workload) -> tuple[Check, ...]:
    """Return the scenario's own checks plus the common ones.

    Every fault must hit, unless `own` has the weaker `some_fault_hit`. In black-box mode,
    a workload's checks replace those that read traces: `workload`'s, unless `own` has a check of another one, or only
    checks of the user's.
    """
    own = tuple(own)
    if visibility is Visibility.BLACK_BOX and not (own and all(name_of(it).startswith(USER_PREFIX) for it in own)):
        workload = next((it for it in (workload, *WORKLOADS.values()) if {*own} & {*it.all_checks}), workload)
        own = tuple(dict.fromkeys((*(check for check in own if check not in TRACE_CHECKS), *workload.checks)))
    coverage = () if some_fault_hit in own else (faults_hit,)
    return (*own, healthy_majority_is_available, *coverage, no_bench_failure, availability)


def for_workload(checks: Iterable[Check], workload: Workload) -> tuple[Check, ...]:
    """Return the checks of a scenario that works with any workload, with that one's in place of those for keys."""
    swaps = dict.fromkeys(CLIENTS, workload.all_checks) | dict.fromkeys(CONSISTENCY, workload.checks)
    return tuple(dict.fromkeys(new for check in checks for new in swaps.get(check, [check])))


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
    detected_by = Visibility.BLACK_BOX if finding.check in (NO_CRASHES, *RECOVERY_CHECKS) else Visibility.WHITE_BOX
    return replace(finding, at_s=now_s if finding.at_s is None else finding.at_s, detected_by=detected_by)


def excused_online(finding: Finding, evidence: Evidence) -> Finding:
    """Apply the assumptions of a finding that arose during the run: a crash, a missed deadline or an invariant."""
    if finding.verdict is Verdict.INVALID and INTERRUPTED.search(" ".join((finding.reason, *finding.details))):
        return replace(finding, verdict=Verdict.UNKNOWN, reason=f"{finding.reason}; but {WHY_INTERRUPTED}")
    assumed = [Assumption.NO_EVICTION if finding.check == OUTCOME else Assumption.STABLE_STORAGE]
    if finding.check == NO_CRASHES:
        assumed += [Assumption.WORKING_BENCH, Assumption.NO_OPERATOR]
    elif finding.check in (OUTCOME, *RECOVERY_CHECKS):
        assumed += NO_INTERFERENCE if finding.since_s is None else (*PROGRESS, Assumption.CPU_FOR_ALL)
    return with_causes(excused(finding, evidence, assumed), evidence)


def observations(evidence: Evidence, outcome: Finding = DID_NOT_END) -> tuple[Finding, ...]:
    """Return what any run can show besides its `outcome`: crashes, failed stops, logged errors, too little service."""
    exits = (it for it in evidence.records(Exited) if it.is_crash and it.at_s <= evidence.end_s)
    crashes = (replace(crash(exited), detected_by=Visibility.BLACK_BOX) for exited in exits)
    others = (excused_online(it, evidence) for it in crashes if (it.check, it.nodes) != (outcome.check, outcome.nodes))
    return (*others, *failed_stops(evidence), *errors_in_logs(evidence), *too_few_successes(evidence))


def other_workloads(evidence: Evidence, names: Collection[str]) -> Iterator[Finding]:
    """Check the requests of further workloads than the one whose checks are among `names`. Those had no final reads."""
    checked = [it for it in WORKLOADS.values() if any(check.__name__ in names for check in it.all_checks)]
    covered = tuple(kind for workload in checked for kind in workload.request_types)
    unchecked = {type(op.request) for op in evidence.history if checked and not isinstance(op.request, covered)}
    for workload in WORKLOADS.values():
        if unchecked.intersection(workload.request_types):
            unchecked.difference_update(workload.request_types)
            yield from (run_check(check, evidence) for check in workload.checks)
            reason = f"clients also ran the workload {workload.name}, which was not checked for lost writes"
            yield Finding("workload_is_checked", Verdict.UNKNOWN, f"{reason}; pick it with --workload {workload.name}")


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
        reason = f"the check failed: {line_of(error)} {last}".replace(":  ", ": ")
        return Finding(name, Verdict.UNKNOWN, reason, details=tuple(traceback), rule=CRASHED)
    if not isinstance(finding, Finding):
        return Finding(name, Verdict.UNKNOWN, f"the check returned {finding!r}, which is not a Finding", rule=CRASHED)
    if name_of(check).startswith(USER_PREFIX):
        # A user check's assumptions are unknown, so any interference by the bench may have caused its violation.
        finding = excused(finding, evidence, [Assumption.WORKING_BENCH])
    return replace(with_causes(finding, evidence), detected_by=CHECK_VISIBILITY.get(check))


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
        online = (*online, *observations(evidence), *other_workloads(evidence, names))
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
        hint = (
            "pass its file with --scenarios, or its description with --system"
            if bare_name != name
            else "this version of the bench lacks it"
        )
        return Finding(bare_name, Verdict.UNKNOWN, f"there is no such check; {hint}")
    return run_check(check, evidence)
