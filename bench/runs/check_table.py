"""The table of the built-in checks. It decides which of them a run has, their order, and their stored names.

docs/CONTRIBUTING.md says how to add one.
"""

from collections.abc import Callable, Iterable
from enum import Enum, auto
from typing import NamedTuple

from bench.checkers import availability, crashes, fault_coverage, liveness, statuses
from bench.checkers.traces import elections, transitions
from bench.core.evidence import Evidence
from bench.core.verdict import Check, Finding, Visibility
from bench.ending import obligations
from bench.workloads import WORKLOADS
from bench.workloads.key_value import unrecorded

AnyCheck = Callable[[Evidence], Finding | list[Finding]]
"""A built-in check may return a list of findings, such as one for each kind of crash. A user's check returns one."""


class Use(Enum):
    EVERY_RUN = auto()
    ON_REQUEST = auto()
    """Only a test that names the check in its `checks` has it."""
    NOT_TESTED = auto()
    """The function only lists what a run has not tested. It follows the checks of every run."""


class Row(NamedTuple):
    check: AnyCheck
    use: Use = Use.EVERY_RUN
    visibility: Visibility = Visibility.BLACK_BOX
    """The access to the nodes that the check needs."""


def table(of_workload: Iterable[Check], of_test: Iterable[Check]) -> list[Row]:
    """Return the rows in the order of their findings, with the checks of a workload and a test in their places."""
    return [
        Row(crashes.no_node_crashes),
        Row(elections.one_leader_at_a_time, visibility=Visibility.TRACES),
        Row(transitions.traces_follow_raft, visibility=Visibility.TRACES),
        *map(Row, of_workload),
        Row(statuses.statuses_are_consistent),
        Row(liveness.service_recovers),
        Row(liveness.healthy_majority_is_available),
        *map(Row, of_test),
        Row(elections.leadership_transfer_is_prompt, Use.ON_REQUEST, Visibility.TRACES),
        Row(elections.no_disruptive_elections, Use.ON_REQUEST, Visibility.TRACES),
        Row(fault_coverage.some_fault_hit, Use.ON_REQUEST),
        Row(fault_coverage.faults_hit),
        Row(fault_coverage.no_bench_failure),
        Row(obligations.obligations_are_met),
        Row(availability.enough_operations_succeed),
        Row(fault_coverage.unfollowed_calls, Use.NOT_TESTED),
        Row(unrecorded.unchecked_reads, Use.NOT_TESTED),
        Row(fault_coverage.without_packet_drops, Use.NOT_TESTED),
        Row(fault_coverage.unreached_rounds, Use.NOT_TESTED),
    ]


_OF_WORKLOADS = [check for workload in WORKLOADS.values() for check in workload.all_checks]
BUILT_IN_CHECKS = {row.check.__name__: row for row in table(_OF_WORKLOADS, ())}
"""The rows by the name under which a run stores their check."""
