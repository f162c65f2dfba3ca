"""The table of the built-in checks. It decides which of them a run has, their order, and their stored names.

docs/CONTRIBUTING.md says how to add one.
"""

from collections.abc import Callable, Iterable
from enum import Enum, auto
from typing import NamedTuple

from bench.checkers import availability, client_errors, crashes, fault_coverage, liveness, operators, statuses, views
from bench.checkers.traces import leaderships, transitions
from bench.cluster.recovery import checklist
from bench.core.evidence import Evidence
from bench.core.verdict import Check, CheckResult, Visibility
from bench.workloads import WORKLOADS
from bench.workloads.key_value import unrecorded

AnyCheck = Callable[[Evidence], CheckResult | list[CheckResult]]
"""A built-in check may return a list of results, such as one for each kind of crash. A user's check returns one."""


class CheckScope(Enum):
    EVERY_RUN = auto()
    ON_REQUEST = auto()
    """The check runs only if a test lists it in `checks`."""
    LISTS_SKIPPED = auto()
    """The function only lists what a run has skipped. It runs after all other checks."""


class CheckRow(NamedTuple):
    check: AnyCheck
    use: CheckScope = CheckScope.EVERY_RUN
    visibility: Visibility = Visibility.BLACK_BOX
    """The access to the nodes that the check needs."""


def table(of_workload: Iterable[Check], of_test: Iterable[Check]) -> list[CheckRow]:
    """Return the built-in checks together with the workload's and the test's checks, in reporting order."""
    return [
        CheckRow(crashes.no_node_crashes),
        CheckRow(leaderships.one_leader_at_a_time, visibility=Visibility.TRACES),
        CheckRow(transitions.traces_follow_raft, visibility=Visibility.TRACES),
        *map(CheckRow, of_workload),
        CheckRow(statuses.statuses_are_consistent),
        CheckRow(liveness.service_recovers),
        CheckRow(liveness.healthy_majority_is_available),
        CheckRow(views.views_converge),
        CheckRow(operators.operator_requests_succeed),
        *map(CheckRow, of_test),
        CheckRow(fault_coverage.some_fault_hit, CheckScope.ON_REQUEST),
        CheckRow(fault_coverage.faults_hit),
        CheckRow(fault_coverage.no_bench_failure),
        CheckRow(checklist.recovery_checks_pass),
        CheckRow(availability.enough_operations_succeed),
        CheckRow(fault_coverage.untracked_syscalls, CheckScope.LISTS_SKIPPED),
        CheckRow(unrecorded.keys_of_other_clients, CheckScope.LISTS_SKIPPED),
        CheckRow(client_errors.client_errors, CheckScope.LISTS_SKIPPED),
        CheckRow(fault_coverage.without_packet_drops, CheckScope.LISTS_SKIPPED),
        CheckRow(fault_coverage.half_closes, CheckScope.LISTS_SKIPPED),
        CheckRow(liveness.stalls_of_the_bench, CheckScope.LISTS_SKIPPED),
        CheckRow(fault_coverage.rounds_with_unmet_precondition, CheckScope.LISTS_SKIPPED),
    ]


OF_WORKLOADS = [check for workload in WORKLOADS.values() for check in workload.all_checks]
BUILT_IN_CHECKS = {row.check.__name__: row for row in table(OF_WORKLOADS, ())}
"""The rows by the name under which a run stores their check."""
