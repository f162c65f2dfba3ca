"""Shrinking of failing cases."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import Any

import pytest

from bench.core.case import Case, NodeSettings, Settings
from bench.core.operations import Leave, Transfer
from bench.core.schedule import Admin, Clients, Schedule
from bench.core.verdict import CheckResult, Verdict
from bench.workloads import WORKLOADS
from faults.kinds import Cut, Kill, MessageFaults, Pause
from tests.unit.bench.cases import PASSED
from tools.fuzz_node.cases import case_of
from tools.fuzz_node.reductions import Size, remove_one, size
from tools.fuzz_node.shrink import shrink
from tools.fuzz_node.simulation import SimulateAll, Simulation, simulate, workers

NODES = ("n1", "n2", "n3", "n4", "n5")
LARGE = Case(
    settings=Settings(client_timeout_s=0.5, node=NodeSettings(snapshot_threshold=5, trailing_logs=0)),
    seed=77,
    workload="mixed",
    body=Schedule(
        nodes=NODES,
        members=NODES[:4],
        length_s=9,
        faults=(
            Clients(at_s=0, for_s=9, number=7),
            Kill(at_s=0.137, for_s=1.2, node="n1", during_fsync=True),
            MessageFaults(at_s=1, for_s=3, loss=0.1),
            Cut(at_s=1.937, for_s=3.071, sources=("n1", "n5"), targets=("leader",), both_ways=False),
            Pause(at_s=2.5, for_s=1, node="follower"),
            Admin(at_s=3, for_s=1, node="leader", request=Transfer("n5")),
            Admin(at_s=4, for_s=1, node="leader", request=Leave("n4")),
        ),
        rate_per_s=10.0,
        retries=False,
    ),
)


def violation_of(case: Case, check: str = "property", at_s: float | None = None) -> Simulation:
    return Simulation(case, CheckResult(check, Verdict.INVALID, "it is broken", at_s))


def fake_attempts(fails: Callable[[Case], bool]) -> SimulateAll:
    """Return a stand-in for the simulator that reports a violation whenever `fails` is true."""
    return lambda cases: (violation_of(case) if fails(case) else Simulation(case, PASSED) for case in cases)


def smallest(fails: Callable[[Case], bool], case: Case = LARGE) -> Case:
    assert fails(case)
    *_, last = shrink(violation_of(case), fake_attempts(fails))
    assert last.minimal
    return last.case


def kinds(case: Case) -> list[str]:
    return [type(fault).__name__ for fault in case.schedule.faults]


def test_irrelevant_parts_are_removed() -> None:
    shrunk = smallest(lambda case: {"Cut", "Pause"} <= set(kinds(case)) and len(case.schedule.nodes) > 2)
    assert kinds(shrunk) == ["Cut", "Pause"]
    assert len(shrunk.schedule.nodes) == 3
    assert shrunk.settings == Settings()
    assert shrunk.workload == "keys"
    assert shrunk.schedule.rate_per_s is None
    assert shrunk.schedule.retries


def test_case_that_always_fails_shrinks_to_nothing() -> None:
    shrunk = smallest(lambda _: True)
    assert shrunk.schedule.faults == ()
    assert len(shrunk.schedule.nodes) == 1
    assert shrunk.schedule.length_s == 0


def test_result_has_no_removable_fault_node_or_client() -> None:
    def fails(case: Case) -> bool:
        """Require removing faults in pairs, so that halving alone is not enough."""
        faults, nodes, clients, *_ = size(case)
        return faults % 2 == 1 and faults > 2 and nodes in (5, 4) and clients in (7, 6, 3)

    shrunk = smallest(fails)
    assert [variant for variant in remove_one(shrunk) if fails(variant)] == []
    assert size(shrunk)[:3] == (3, 4, 3)


@pytest.mark.parametrize("other", [{"check": "another property"}, {"rule": "another kind"}])
def test_one_bug_never_turns_into_another(other: dict[str, Any]) -> None:
    def another(cases: Iterable[Case]) -> Iterator[Simulation]:
        return (Simulation(case, replace(violation_of(case).result, **other)) for case in cases)

    *_, last = shrink(violation_of(LARGE), another)
    assert last.case == LARGE


def test_times_become_shorter_and_round() -> None:
    shrunk = smallest(lambda case: any(isinstance(fault, Cut) and fault.for_s > 0.9 for fault in case.schedule.faults))
    (cut,) = shrunk.schedule.faults
    assert cut.at_s == 0
    assert cut.for_s == 1
    assert shrunk.schedule.length_s == 1


def test_case_is_first_truncated_at_the_violation() -> None:
    tried: list[Case] = []

    def attempts(cases: Iterable[Case]) -> Iterator[Simulation]:
        for case in cases:
            tried.append(case)
            yield Simulation(case, PASSED)

    *_, last = shrink(violation_of(LARGE, at_s=2.2), attempts)
    assert kinds(tried[0]) == ["Clients", "Kill", "MessageFaults", "Cut"]
    assert tried[0].schedule.length_s == 2.201
    assert last.attempts == len(tried) == len(set(tried))


def test_removals_are_tried_with_other_seeds() -> None:
    shrunk = smallest(
        lambda case: len(case.schedule.faults) == 7 or (len(case.schedule.faults) == 6 and case.seed == 2)
    )
    assert len(shrunk.schedule.faults) == 6
    assert shrunk.seed == 2


def test_removed_node_is_dropped_from_all_faults() -> None:
    without = next(case for case in remove_one(LARGE) if "n5" not in case.schedule.nodes)
    assert kinds(without) == ["Clients", "Kill", "MessageFaults", "Cut", "Pause", "Admin"]
    assert {name for fault in without.schedule.faults for name in fault.named()} == {"n1", "n4", "leader", "follower"}


def test_one_less_removes_each_fault_and_one_client() -> None:
    faults, variants = LARGE.schedule.faults, list(remove_one(LARGE))
    without = [tuple(other for other in faults if other is not fault) for fault in faults]
    assert [case.schedule.faults for case in variants[: len(faults)]] == without
    assert {size(case).clients for case in variants} == {0, 6, 7}


@pytest.mark.parametrize("seed", range(5))
def test_size_strictly_decreases(seed: int) -> None:
    case = case_of(seed, 5)
    sizes: list[Size] = []
    for step in shrink(violation_of(case), fake_attempts(lambda case: hash(case.to_json()) % 3 == 0)):
        if not sizes or size(step.case) != sizes[-1]:
            sizes.append(size(step.case))
    assert sizes == sorted(set(sizes), reverse=True)
    assert step.minimal


def test_every_workload_has_a_size() -> None:
    simplest = Case(workload="keys", body=LARGE.schedule)
    assert {
        size(Case(workload=name, body=LARGE.schedule)).non_defaults - size(simplest).non_defaults for name in WORKLOADS
    } == {*range(len(WORKLOADS))}


@pytest.mark.long
def test_result_is_independent_of_job_count() -> None:
    failed = simulate(case_of(0, 5, "commit_old_term"))
    assert failed.violation
    results = []
    for jobs in (1, 2):
        with workers(jobs) as simulate_all:
            *_, last = shrink(failed, simulate_all)
        results.append(last)
    assert results[0] == results[1]
    assert results[0].smallest.symptom == failed.symptom
    assert results[0].case.schedule.faults == ()
