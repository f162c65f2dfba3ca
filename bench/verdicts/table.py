"""The table of the built-in checks. It decides which of them a run has, their order, and their stored names.

A run stores only the names of its checks. User checks are looked up only in a file that the user passes, so a stored
run can never cause code to be executed. docs/CONTRIBUTING.md says how to add a check.
"""

from collections.abc import Collection, Iterable, Sequence

from bench.checkers import crashes, fault_coverage, statuses
from bench.checkers.client_errors import client_errors
from bench.checkers.outages import availability, liveness, operators, unproven_outages, views
from bench.checkers.traces import leaderships, transitions
from bench.core.checker import AnyCheck, Checker, Final, Reads, Scope, Use, of_user
from bench.core.evidence import Evidence
from bench.core.verdict import Visibility
from bench.core.workload import Workload
from bench.verdicts import checklist
from bench.workloads import WORKLOADS, other_workloads
from bench.workloads.key_value import unrecorded

USER_PREFIX = "own:"


def table(of_workload: Iterable[Checker], of_test: Iterable[Checker] = ()) -> list[Checker]:
    """Return the records of the general checks around those of the workload and the test, in reporting order."""
    return [
        Checker(crashes.no_node_crashes, Reads.TIMELINE, Scope.RUN, Final.ALL),
        Checker(leaderships.one_leader_at_a_time, Reads.TRACES, Scope.RUN, Final.ALL),
        Checker(transitions.traces_follow_raft, Reads.TRACES, Scope.RUN, Final.ALL),
        *of_workload,
        Checker(statuses.statuses_are_consistent, Reads.TIMELINE, Scope.RUN, Final.ALL),
        Checker(liveness.service_recovers, Reads.TIMELINE, Scope.RUN, Final.VIOLATIONS),
        Checker(liveness.healthy_majority_is_available, Reads.SERVICE, Scope.RUN, Final.ALL),
        # A search ends its faults at any moment, and has rounds that await outages.
        Checker(unproven_outages.service_resumes_during_faults, Reads.TIMELINE, Scope.TEST, Final.NONE, Use.IN_TESTS),
        Checker(views.views_converge, Reads.TIMELINE, Scope.RUN, Final.ALL),
        Checker(operators.operator_requests_succeed, Reads.TIMELINE, Scope.RUN, Final.ALL),
        *of_test,
        Checker(fault_coverage.some_fault_hit, Reads.TIMELINE, Scope.TEST, Final.NONE, Use.ON_REQUEST),
        Checker(fault_coverage.faults_hit, Reads.TIMELINE, Scope.TEST, Final.NONE),
        Checker(fault_coverage.no_bench_failure, Reads.TIMELINE, Scope.RUN, Final.ALL),
        Checker(checklist.recovery_checks_pass, Reads.TIMELINE, Scope.RUN, Final.VIOLATIONS),
        Checker(availability.enough_operations_succeed, Reads.TIMELINE, Scope.TEST, Final.NONE),
        Checker(fault_coverage.untracked_syscalls, Reads.TIMELINE, Scope.RUN, Final.ALL, Use.NOTICE),
        Checker(unrecorded.keys_of_other_clients, Reads.TIMELINE, Scope.RUN, Final.ALL, Use.NOTICE),
        Checker(client_errors, Reads.TIMELINE, Scope.RUN, Final.ALL, Use.NOTICE),
        Checker(fault_coverage.without_packet_drops, Reads.TIMELINE, Scope.RUN, Final.ALL, Use.NOTICE),
        Checker(fault_coverage.half_closes, Reads.TIMELINE, Scope.RUN, Final.ALL, Use.NOTICE),
        Checker(fault_coverage.uncounted_faults, Reads.TIMELINE, Scope.RUN, Final.ALL, Use.NOTICE),
        Checker(liveness.freezes_of_the_bench, Reads.TIMELINE, Scope.RUN, Final.ALL, Use.NOTICE),
        Checker(fault_coverage.rounds_with_unmet_precondition, Reads.TIMELINE, Scope.RUN, Final.ALL, Use.NOTICE),
    ]


BUILT_IN = {
    checker.check.__name__: checker
    for checker in table(checker for workload in WORKLOADS.values() for checker in workload.checkers)
}
"""The records by the name under which a run stores their checks."""


def name_of(check: AnyCheck) -> str:
    """Return the name under which a run stores the check. A user's check gets the prefix "own:" to avoid clashes."""
    name = getattr(check, "__name__", type(check).__name__)
    return name if name in BUILT_IN and BUILT_IN[name].check is check else f"{USER_PREFIX}{name}"


def is_user_check(check: AnyCheck) -> bool:
    return name_of(check) not in BUILT_IN


def checker_of(check: AnyCheck) -> Checker:
    return BUILT_IN.get(name_of(check)) or of_user(check)


def find(name: str, own: Iterable[AnyCheck] = ()) -> AnyCheck | None:
    """Return the check with this stored name: a built-in one, the first of the user's `own`, or None."""
    return BUILT_IN[name].check if name in BUILT_IN else next((check for check in own if name_of(check) == name), None)


def checks_of_run(
    own: Sequence[AnyCheck], visibility: Visibility, workload: Workload | None, *, is_test: bool = True
) -> tuple[AnyCheck, ...]:
    """Return the checks to run, in reporting order: the standard ones, the workload's, and the test's `own`.

    `some_fault_hit` in `own` replaces the check that every fault had an effect. Black-box runs omit trace checks.
    """
    uses = (Use.ALWAYS, Use.IN_TESTS) if is_test else (Use.ALWAYS,)
    checkers = table(workload.checkers if workload else (), map(checker_of, own))
    if visibility is Visibility.BLACK_BOX:
        checkers = [checker for checker in checkers if checker.reads is not Reads.TRACES]
    checks = [checker.check for checker in checkers if checker.use in uses or checker.check in own]
    if fault_coverage.some_fault_hit in own and fault_coverage.faults_hit not in own:
        checks.remove(fault_coverage.faults_hit)
    return tuple(dict.fromkeys(checks))


def checks_of_other_workloads(checks: Collection[AnyCheck], evidence: Evidence) -> list[AnyCheck]:
    """Return the checks of the built-in workloads that clients ran besides the one to which `checks` belong."""
    checked = [workload for workload in WORKLOADS.values() if any(check in checks for check in workload.checks)]
    others = other_workloads(evidence, checked) if checked else []
    return [check for workload in others for check in workload.checks]
