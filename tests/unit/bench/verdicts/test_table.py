"""The selection, the order and the stored names of the checks follow from one table."""

from typing import Any

import pytest

from bench.checkers.fault_coverage import some_fault_hit
from bench.core.case import PlannedRound
from bench.core.evidence import Evidence
from bench.core.timeline import (
    BenchFroze,
    Exited,
    HalfClosed,
    Killed,
    NoPacketDrops,
    Record,
    RoundEnded,
    ScenarioEnded,
    Stopped,
    UntrackedSyscall,
)
from bench.core.verdict import Check, CheckResult, Verdict, Visibility
from bench.runs.checking import check_all
from bench.verdicts.table import BUILT_IN, checker_of, checks_of_run, find, name_of, table
from bench.workloads import VARIANTS, WORKLOADS
from faults.errors import UserError
from faults.kinds import Kill
from faults.links import Link


def mine(evidence: Evidence) -> CheckResult:
    return CheckResult("mine", Verdict.VALID, "it holds")


def selected(visibility: Visibility, *own: Check) -> list[str]:
    return [name_of(check) for check in checks_of_run(own, visibility, WORKLOADS["log"])]


def test_a_run_has_the_checks_of_every_run_around_those_of_its_workload_and_its_test() -> None:
    names = selected(Visibility.TRACES, mine)
    landmarks = ["no_node_crashes", "entries_were_appended", "service_recovers", "own:mine"]
    landmarks += ["faults_hit", "recovery_checks_pass"]
    assert [name for name in names if name in landmarks] == landmarks
    assert {"some_fault_hit", "linearizable"}.isdisjoint(names)


def test_a_black_box_run_omits_exactly_the_checks_of_traces() -> None:
    with_traces = set(selected(Visibility.TRACES, mine))
    without = set(selected(Visibility.BLACK_BOX, mine))
    assert with_traces - without == {"one_leader_at_a_time", "traces_follow_raft"}


def test_the_weaker_check_of_hits_replaces_the_stronger_one() -> None:
    assert "faults_hit" not in selected(Visibility.TRACES, some_fault_hit)


def test_each_built_in_check_is_found_by_a_name_of_its_own() -> None:
    for workload in (*WORKLOADS.values(), *VARIANTS):
        for checker in table(workload.checkers):
            assert find(name_of(checker.check)) is checker.check
            assert checker_of(checker.check) == checker, "two records of one check differ"


def test_a_built_in_check_may_have_several_results_and_what_was_skipped_follows() -> None:
    timeline = (NoPacketDrops(0, "no permission"), Exited(1, "n1", 1), Exited(2, "n2", -11))
    results = check_all([BUILT_IN["no_node_crashes"].check], Evidence((), {}, timeline))
    assert [result.verdict for result in results] == [Verdict.CRASH, Verdict.CRASH, Verdict.SKIPPED]


@pytest.mark.parametrize(
    ("record", "name"),
    [
        (UntrackedSyscall(1, "n1", "io_uring", "its writes escape the faults"), "io_uring"),
        (HalfClosed(1, Link("n1", "n2")), "half-close"),
        (BenchFroze(3, 1, 2), "availability during freezes"),
        (RoundEnded(2, 1, PlannedRound("power_loss"), missed="it timed out"), "the precondition of power_loss"),
    ],
)
def test_whatever_limits_a_run_is_listed_as_skipped(record: Record, name: str) -> None:
    results = check_all([], Evidence((), {}, (record,)))
    assert {result.check: result.verdict for result in results} == {name: Verdict.SKIPPED}


def test_a_users_check_that_returns_no_result_is_an_error() -> None:
    (result,) = check_all([lambda _: []], Evidence((), {}, ()))
    assert result.verdict is Verdict.ERROR


def test_a_users_check_sees_a_kill_of_the_test_but_not_the_stop_of_the_cluster() -> None:
    def stops(evidence: Evidence) -> CheckResult:
        return CheckResult("stops", Verdict.VALID, ",".join(stop.node for stop in evidence.records(Stopped)))

    (result,) = check_all([stops], Evidence((), {}, (Killed(1, "n1"), ScenarioEnded(2), Killed(3, "n2"))))
    assert result.reason == "n1"


@pytest.mark.parametrize("kind", [Kill, "FaultBegan", (Killed, Stopped)])
def test_records_refuses_anything_but_a_class_of_the_timeline(kind: Any) -> None:
    with pytest.raises(UserError, match="cannot select records by"):
        Evidence((), {}, ()).records(kind)
