"""The table of the built-in checks. It decides which of them a run has, their order, and their stored names.

docs/CONTRIBUTING.md says how to add one.
"""

from collections.abc import Callable, Iterable

from bench.checkers import (
    availability,
    client_errors,
    crashes,
    fault_coverage,
    liveness,
    operators,
    statuses,
    unproven_outages,
    views,
)
from bench.checkers.traces import leaderships, transitions
from bench.cluster.recovery import checklist
from bench.core.evidence import Evidence
from bench.core.verdict import Check, CheckResult
from bench.workloads import WORKLOADS
from bench.workloads.key_value import unrecorded

AnyCheck = Callable[[Evidence], CheckResult | list[CheckResult]]
"""A built-in check may return a list of results, such as one for each kind of crash. A user's check returns one."""

TRACE_CHECKS = (leaderships.one_leader_at_a_time, transitions.traces_follow_raft)
"""The checks that read the nodes' traces, which a black-box run omits."""
OPTIONAL_CHECKS = (fault_coverage.some_fault_hit,)
"""The checks that run only if a test lists them in `checks`."""
SKIP_NOTICES = (
    fault_coverage.untracked_syscalls,
    unrecorded.keys_of_other_clients,
    client_errors.client_errors,
    fault_coverage.without_packet_drops,
    fault_coverage.half_closes,
    fault_coverage.uncounted_faults,
    liveness.freezes_of_the_bench,
    fault_coverage.rounds_with_unmet_precondition,
)
"""The functions that only list what a run has skipped. They run after all checks."""


def table(of_workload: Iterable[Check], of_test: Iterable[Check]) -> list[AnyCheck]:
    """Return the checks of every run together with the workload's and the test's checks, in reporting order."""
    return [
        crashes.no_node_crashes,
        *TRACE_CHECKS,
        *of_workload,
        statuses.statuses_are_consistent,
        liveness.service_recovers,
        liveness.healthy_majority_is_available,
        unproven_outages.service_resumes_during_faults,
        views.views_converge,
        operators.operator_requests_succeed,
        *of_test,
        fault_coverage.faults_hit,
        fault_coverage.no_bench_failure,
        checklist.recovery_checks_pass,
        availability.enough_operations_succeed,
    ]


OF_WORKLOADS = [check for workload in WORKLOADS.values() for check in workload.all_checks]
BUILT_IN_CHECKS: dict[str, AnyCheck] = {
    check.__name__: check for check in (*table(OF_WORKLOADS, OPTIONAL_CHECKS), *SKIP_NOTICES)
}
"""The checks by the name under which a run stores them."""
