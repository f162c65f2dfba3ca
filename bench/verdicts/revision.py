"""The results of a run's checks, and the steps that revise them.

No check sees another's result. The steps here do, and most of them only add notes or decide which violation a report
shows first. Two can change a verdict. A violation that the unrecorded writes of another client may explain becomes an
ERROR, and so does one that a bug in the client's code may explain.
"""

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial

from bench.checkers.client_errors import unless_client_error
from bench.checkers.notes import with_notes, with_other_anomalies, with_secondary_outage, with_unread_data
from bench.checkers.outages.liveness import is_without_data
from bench.checkers.unrecorded import unless_explained, with_advice_on_requests, with_note_on_blocks
from bench.core.analysis.other_clients import UnrecordedWrites
from bench.core.analysis.periods import last_correct_s
from bench.core.checker import AnyCheck, Reads, Use
from bench.core.evidence import Evidence
from bench.core.text.phrases import in_run
from bench.core.timeline import FaultBegan
from bench.core.verdict import CheckResult, Remedy, Verdict, Visibility
from bench.verdicts.table import BUILT_IN, checker_of, checks_of_other_workloads, is_user_check
from bench.workloads import WORKLOADS
from bench.workloads.custom import OWN_CHECK

NO_DATA = CheckResult("the checks of data", Verdict.SKIPPED, "the system config has no writes and reads")
DATA_NOT_CHECKED = f"the data was not checked: {NO_DATA.reason}"

RunCheck = Callable[[AnyCheck, Evidence], list[CheckResult]]


def revised_results(checks: Iterable[AnyCheck], evidence: Evidence, run: RunCheck) -> tuple[CheckResult, ...]:
    """Execute each check with `run`. Return the results with explanatory notes, plus SKIPPED for untested parts."""
    without_data = [NO_DATA] if is_without_data(evidence) else []
    omitted = (Reads.VALUES, Reads.SERVICE) if without_data else ()
    checks = [check for check in checks if checker_of(check).reads not in omitted]
    notices = (checker.check for checker in BUILT_IN.values() if checker.use is Use.NOTICE)
    with in_run(evidence.history):
        results = [
            *_results_of(checks, evidence, run),
            *map(_with_workload_remedy, _results_of(checks_of_other_workloads(checks, evidence), evidence, run)),
            *without_data,
            *_results_of(notices, evidence, run),
        ]
    noted = [with_notes(result, evidence) for result in _with_earliest_first(results, evidence)]
    linked = [unless_client_error(result, evidence) for result in with_secondary_outage(noted, evidence)]
    return tuple(with_unread_data(with_other_anomalies(linked), evidence))


def _results_of(checks: Iterable[AnyCheck], evidence: Evidence, run: RunCheck) -> Iterator[CheckResult]:
    for check in checks:
        checker = checker_of(check)
        examined = checker.examines(evidence) if checker.examines else evidence
        visibility = Visibility.TRACES if checker.reads is Reads.TRACES else Visibility.BLACK_BOX
        for result in run(check, examined):
            if result.verdict.is_violation:
                result = _despite_other_clients(result, check, examined, run)
            yield replace(result, detected_by=None if is_user_check(check) else visibility)


def _despite_other_clients(violation: CheckResult, check: AnyCheck, evidence: Evidence, run: RunCheck) -> CheckResult:
    """Reassess a violation, in case unrecorded writes by other clients explain it. Return the revised result."""
    workload = next((workload for workload in WORKLOADS.values() if check in workload.checks), None)
    if workload is not None:
        check_again = partial(workload.despite_other_clients, lambda part: run(check, part)[0], evidence)
        writes = UnrecordedWrites(evidence, knows_all_calls=not workload.request_types)
        result = unless_explained(violation, evidence, writes, check_again)
    elif is_user_check(check) and (violation.operations or violation.check == OWN_CHECK):
        result = unless_explained(violation, evidence, UnrecordedWrites(evidence, knows_all_calls=True), lambda _: None)
    else:
        return with_advice_on_requests(violation, evidence)
    return with_note_on_blocks(result, evidence)


def _with_workload_remedy(result: CheckResult) -> CheckResult:
    if result.verdict is not Verdict.UNKNOWN:
        return result
    return replace(result, remedies=(*result.remedies, Remedy.WORKLOAD))


def _with_earliest_first(results: Sequence[CheckResult], evidence: Evidence) -> Sequence[CheckResult]:
    """Return the results, in which the earliest INVALID is not `is_secondary` if all others describe later events.

    A stale read is often the first sign of a lost write. It is a violation of its own if that write was still intact
    afterwards, and went missing only after another fault.
    """
    invalid = [result for result in results if result.verdict is Verdict.INVALID]
    earliest = min(invalid, key=lambda result: math.inf if result.at_s is None else result.at_s, default=None)
    if earliest is None or earliest.at_s is None:
        return results
    at_s = earliest.at_s
    next_fault_s = min((began.at_s for began in evidence.records(FaultBegan) if began.at_s > at_s), default=math.inf)

    def is_later_event(other: CheckResult) -> bool:
        return other.at_s is not None and other.at_s > next_fault_s and last_correct_s(other, other.at_s) > at_s

    primary = [result for result in invalid if not result.is_secondary]
    if primary and all(map(is_later_event, primary)):
        return [replace(result, is_secondary=False) if result is earliest else result for result in results]
    return results
