"""The execution of checks: during a run, after each of its tests, at its end, or on a stored run.

`bench.verdicts` selects the checks and revises their results. This module adds time limits, caches and the run's files.
"""

import math
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from functools import partial

from bench.checkers.fault_coverage import faults_hit
from bench.checkers.outages.liveness import recovery_deadline_s
from bench.core.analysis.periods import fault_periods
from bench.core.checker import AnyCheck, Final, Reads, Scope
from bench.core.evidence import Evidence
from bench.core.operations import Access, Operation
from bench.core.timeline import FaultArmed, FaultBegan, FaultEnded
from bench.core.user_code.timeouts import Limit, TimeLimitError, time_limit, time_limits
from bench.core.user_code.tracebacks import line_of, type_and_message, user_traceback
from bench.core.verdict import UNDECIDED, CheckResult, Verdict, by_precedence
from bench.runs.manifest import RunKind
from bench.runs.store import CheckResults, RunState, StoredRun
from bench.verdicts.revision import revised_results
from bench.verdicts.table import USER_PREFIX, checker_of, checks_of_other_workloads, find, is_user_check, name_of

LIMIT_S = 120.0
"""The time limit for one check."""
OUTCOME = "outcome"
"""The check name under which a run stores the outcome of the test itself."""
CRASHED = "crashed"
"""The `rule` of the result for a check that has a bug."""
DID_NOT_END = CheckResult(OUTCOME, Verdict.ERROR, "the run did not end")
NO_RECOVERY = CheckResult(
    "recovery",
    Verdict.SKIPPED,
    "an interactive run ends without reading all data back, so it can miss a lost write or a node that does not "
    "recover; to check for those, use `replay` or the test from `show --as-test`",
)


def check_all(checks: Iterable[AnyCheck], evidence: Evidence) -> tuple[CheckResult, ...]:
    """Return the revised results of the checks. Each check has a time limit, and its exception becomes an ERROR."""
    with time_limits(LIMIT_S) as limit:
        return revised_results(checks, evidence, partial(run_check, limit=limit))


class RepeatedChecks:
    """The checks of a run that is checked after each test, and again once its cluster has stopped.

    The checks of the history and the traces are expensive. Once passed, they run again only if their input has grown.
    """

    def __init__(self, checks: Sequence[AnyCheck]) -> None:
        self._checks = checks
        self._passed: dict[AnyCheck, tuple[object, list[CheckResult]]] = {}
        """The extent of each check's last input, and its results."""

    def check(self, evidence: Evidence, since_s: float = 0.0) -> tuple[CheckResult, ...]:
        """Run the checks for the test that began at `since_s`.

        The checks that faults took effect and enough requests succeeded see only that test. The others see all tests.
        """
        own = _of_last_test(evidence, since_s)

        def run(check: AnyCheck, whole: Evidence) -> list[CheckResult]:
            checker = checker_of(check)
            if checker.scope is Scope.TEST:
                return run_check(check, own, limit)
            if checker.reads not in (Reads.VALUES, Reads.TRACES) or check in failed:
                return run_check(check, whole, limit)
            traced = list(map(len, whole.traces.values())) if checker.reads is Reads.TRACES else []
            extent = [op.completed_s for op in whole.history], traced
            last_extent, results = self._passed.get(check, (None, []))
            if extent != last_extent:
                results = run_check(check, whole, limit)
            if any(result.verdict.exit_status for result in results):
                failed.add(check)  # A revision may now run it on parts of the evidence.
            else:
                self._passed[check] = extent, results
            return results

        failed = set[AnyCheck]()
        with time_limits(LIMIT_S) as limit:
            return revised_results(self._checks, evidence, run)


def _of_last_test(evidence: Evidence, since_s: float) -> Evidence:
    """Return the evidence without the faults and requests that began before `since_s`."""
    faults = FaultArmed | FaultBegan | FaultEnded
    earlier = {record.number for record in evidence.timeline if isinstance(record, faults) and record.at_s < since_s}
    timeline = (record for record in evidence.timeline if not (isinstance(record, faults) and record.number in earlier))
    history = (op for op in evidence.history if op.invoked_s >= since_s)
    return replace(evidence, timeline=tuple(timeline), history=tuple(history))


def violations_so_far(checks: Collection[AnyCheck], evidence: Evidence, since_s: float) -> list[CheckResult]:
    """Return an unfinished run's violations, the worst first, or [] if the part after `since_s` looks correct."""
    checkers = map(checker_of, [*checks, *checks_of_other_workloads(checks, evidence)])
    checks = [each.check for each in checkers if each.reads is not Reads.TRACES and each.final is not Final.NONE]
    try:
        if not _is_suspicious_since(checks, evidence, since_s):
            return []
        return violations_among(revised_results(checks, evidence, run_unguarded))
    except Exception:  # noqa: BLE001  The run goes on, and its final checks report a check that raises.
        return []


def violations_among(results: Iterable[CheckResult]) -> list[CheckResult]:
    return [result for result in by_precedence(results) if result.verdict.is_violation]


def _is_suspicious_since(checks: Iterable[AnyCheck], evidence: Evidence, since_s: float) -> bool:
    """Return whether a check fails on the recent history. This is a cheap filter, which a full check must confirm.

    Workload checks get all operations on the objects used since `since_s`. The others get the recent operations, and
    every admin request. Without an old removal, its node would count as a member again: its exit would cause a full
    check each time, and an outage of the remaining majority would cause none.
    """
    recent_s = since_s - recovery_deadline_s(evidence.settings)
    kept = (op for op in evidence.history if op.completed_s >= recent_s or op.request.access is Access.ADMIN)
    recent = replace(evidence, history=tuple(kept))
    in_use = replace(evidence, history=_on_objects_in_use(evidence.history, since_s))
    results = (run_unguarded(check, in_use if checker_of(check).reads is Reads.VALUES else recent) for check in checks)
    return any(map(violations_among, results))


def _on_objects_in_use(history: Sequence[Operation], since_s: float) -> tuple[Operation, ...]:
    """Return all operations on the objects used since `since_s`, and on objects written together with them."""
    objects = {name for op in history if op.completed_s >= since_s for name in op.request.objects}
    writes = (op.request.objects for op in history if op.request.access is Access.WRITE)
    batches = [names for names in writes if len(names) > 1]
    while shared := {name for names in batches if not objects.isdisjoint(names) for name in names} - objects:
        objects |= shared
    return tuple(op for op in history if objects.issuperset(op.request.objects))


def run_check(check: AnyCheck, evidence: Evidence, limit: Limit = lambda: time_limit(LIMIT_S)) -> list[CheckResult]:
    """Run the check within the time `limit`, and return its results. If it raises or times out, return one ERROR."""
    name = name_of(check).removeprefix(USER_PREFIX)
    try:
        with limit():
            return run_unguarded(check, evidence)
    except TimeLimitError:
        return [CheckResult(name, Verdict.ERROR, f"the check did not end within {LIMIT_S:g} s", rule=UNDECIDED)]
    except KeyboardInterrupt:
        raise
    except BaseException as error:  # noqa: BLE001
        summary = type_and_message(error)
        traceback = user_traceback(error).removesuffix(summary).splitlines()
        reason = f"the check failed: {line_of(error)} {summary}".replace(":  ", ": ")
        return [CheckResult(name, Verdict.ERROR, reason, details=tuple(traceback), rule=CRASHED)]


def run_unguarded(check: AnyCheck, evidence: Evidence) -> list[CheckResult]:
    """Run the check without a time limit, and without catching its exceptions."""
    result = check(evidence)
    if isinstance(result, CheckResult):
        return [result]
    if not is_user_check(check):
        return result
    reason = f"the check returned {result!r}, which is not a CheckResult"
    return [CheckResult(name_of(check).removeprefix(USER_PREFIX), Verdict.ERROR, reason, rule=CRASHED)]


def recheck(run: StoredRun, own: Collection[AnyCheck] = ()) -> CheckResults:
    """Check a stored run's evidence again, and return the new results. Writes nothing.

    A user's check must be in `own`; a check that is not found is UNKNOWN. Raises UserError for an unreadable file.
    """
    stored = run.results()
    if stored is not None and stored.all and not stored.offline:  # The run was skipped.
        return stored
    unused = list(own)
    checks = [_take_check(name, unused) for name in run.manifest.checks]
    offline = check_run(run.manifest.kind, checks, run.evidence(), is_running=run.state is RunState.RUNNING)
    if stored is not None and stored.all:
        online = stored.online
    elif run.manifest.kind is RunKind.UP and run.state is not RunState.ABORTED:
        online = (NO_RECOVERY,)
    else:
        online = (DID_NOT_END,)
    return CheckResults(online=online, offline=offline)


def check_run(
    kind: RunKind, checks: Iterable[AnyCheck], evidence: Evidence, *, is_running: bool = False
) -> tuple[CheckResult, ...]:
    """Run the checks on a run's evidence. An interactive run skips those that need a recovery phase to decide."""
    if kind is RunKind.UP:
        return revised_results(checks, evidence, partial(_run_without_recovery, is_running=is_running))
    return check_all(checks, evidence)


def _run_without_recovery(check: AnyCheck, evidence: Evidence, *, is_running: bool) -> list[CheckResult]:
    """Run a check on an interactive run. A check that cannot decide for lack of a recovery phase counts as skipped."""
    results = run_check(check, evidence)
    if not any(result.verdict is Verdict.UNKNOWN and result.rule != UNDECIDED for result in results):
        return results
    if checker_of(check).reads is Reads.VALUES and checker_of(check).final is not Final.ALL:
        return [CheckResult(name_of(check), Verdict.SKIPPED, "not every acknowledged write was read back")]
    has_active_fault = any(math.isinf(period.until_s) for period in fault_periods(evidence.timeline))
    if check is faults_hit and is_running and has_active_fault:
        reason = "the hits of a fault are counted when it ends, or at `down`"
        return [CheckResult(name_of(check), Verdict.SKIPPED, reason)]
    return results


def _take_check(name: str, unused: list[AnyCheck]) -> AnyCheck:
    """Find the check that a stored run names, and remove it from `unused`. If missing, return one that says UNKNOWN."""
    if check := find(name, unused):
        if check in unused:
            unused.remove(check)  # Several of the user's checks can share a name.
        return check
    if name.startswith(USER_PREFIX):
        hint = "pass its system config with --system, or run its test again"
    else:
        hint = "this version of the bench lacks it"
    return lambda _: CheckResult(name.removeprefix(USER_PREFIX), Verdict.UNKNOWN, f"there is no such check; {hint}")
