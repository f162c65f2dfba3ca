"""The cases of a third-party search, the number of its clusters, and what it takes to be VALID."""

from __future__ import annotations

from collections import Counter

import pytest

from bench.core.case import Case
from bench.core.schedule import Clients, CrashPoints
from bench.core.verdict import Visibility
from bench.scenarios import SCENARIOS
from bench.search.campaign import BASIC_FAULTS, Exploration
from bench.search.cases import SearchSpace
from bench.search.load import WINDOW_S, ClusterCount

SPACE = SearchSpace(3, system="etcd", world="live", without=frozenset({"upgrades", "clock_drift", "message_faults"}))


def cases(space: SearchSpace, number: int) -> list[Case]:
    return [space.case_of(seed) for seed in range(space.first_seed, space.first_seed + number)]


@pytest.mark.parametrize("first_seed", [0, 1234])
def test_the_first_ten_cases_have_every_kind(first_seed: int) -> None:
    first = cases(SPACE._replace(first_seed=first_seed), 10)
    assert {case.kind for case in first} == {"scenario", "crash-point run", "sequence", "random schedule"}


def test_a_random_schedule_writes_first_unless_its_faults_aim_at_the_start() -> None:
    schedules = [it.schedule for it in cases(SPACE, 200) if it.kind == "random schedule" and it.workload != "bulk"]
    first_s = [min(it.at_s for it in schedule.faults if not isinstance(it, Clients)) for schedule in schedules]
    assert 0 in first_s
    assert min(at_s for at_s in first_s if at_s) >= 2


def test_each_kind_of_disk_fault_has_a_scenario_among_the_first_cases() -> None:
    needs = {need for case in cases(SPACE, 24) if case.scenario for need in SCENARIOS[case.scenario].needs}
    assert {"power_loss", "full_disk", "failed_fsync", "damaged_files", "slow_disk"} <= needs


def test_every_scenario_that_applies_is_played_once_and_no_other() -> None:
    played = Counter(case.scenario for case in cases(SPACE, 300) if case.scenario)
    assert set(played.values()) == {1}
    assert {name for name in played if not SPACE.without.isdisjoint(SCENARIOS[name].needs)} == set()
    assert {"power_loss", "split_brain[two_halves-nothing_in-hold]"} <= played.keys()


def test_only_scenarios_join_a_node_that_cannot_run_before_it_is_a_member() -> None:
    played = cases(SearchSpace.of("live", "etcd", Visibility.BLACK_BOX, None, None, None, None, None), 150)
    assert "join_and_leave" in {case.scenario for case in played}
    assert not any("join" in fault.all_needs for case in played for fault in case.schedule.faults)


def test_some_random_schedules_have_five_nodes_unless_the_size_is_given() -> None:
    assert {len(case.plan.nodes) for case in cases(SPACE, 30) if case.kind == "random schedule"} == {3, 5}
    assert {len(case.plan.nodes) for case in cases(SPACE._replace(most_nodes=3), 100)} == {3}


def test_an_old_kernel_keeps_the_crash_points_that_it_can_play() -> None:
    space = SPACE._replace(without=SPACE.without | {"after_file_calls"})
    steps = [step for case in cases(space, 60) for step in case.schedule.faults if isinstance(step, CrashPoints)]
    assert {step.kind for step in steps} == {"power", "full"}


def test_every_case_survives_its_file() -> None:
    for case in cases(SPACE, 20):
        assert Case.from_json(case.to_json()) == case


@pytest.mark.parametrize(
    ("result", "words"),
    [
        (Exploration(seeds=((0, 99),), hit=("crash", "pause", "cut")), "no power loss has hit"),
        (Exploration(seeds=((0, 3),), hit=BASIC_FAULTS), "VALID takes 10 cases"),
        (Exploration(seeds=((0, 11),), unknown=((12, 20),), hit=BASIC_FAULTS), "have no verdict"),
    ],
)
def test_a_search_says_why_it_has_tested_too_little(result: Exploration, words: str) -> None:
    assert words in result.why_too_little(SPACE)


def test_a_fault_that_the_system_cannot_have_is_not_required() -> None:
    result = Exploration(seeds=((0, 9),), hit=("crash", "pause", "cut"))
    assert not result.why_too_little(SPACE._replace(without=frozenset({"power_loss"})))


@pytest.mark.parametrize(("share_per_cluster", "expected"), [(0.01, 8), (0.2, 4), (0.4, 2), (2.0, 1)])
def test_clusters_are_added_until_the_cores_are_nearly_busy(share_per_cluster: float, expected: int) -> None:
    now_s, count = 0.0, 0
    capacity = ClusterCount(8, lambda: min(1.0, count * share_per_cluster), lambda: now_s)
    for _ in range(20):
        count, now_s = capacity(), now_s + WINDOW_S
    assert count == expected
