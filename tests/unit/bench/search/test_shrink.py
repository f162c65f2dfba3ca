"""What is left of a case that breaks a promise."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import Any

import pytest

from bench.core.case import Case, Settings
from bench.core.operations import Leave, Transfer
from bench.core.schedule import Ask, Clients, Crash, Cut, Noise, Pause, Schedule
from bench.core.verdict import Finding, Verdict, Visibility
from bench.core.workload import WORKLOADS
from bench.search.explore import case_of
from bench.search.pool import Tries, simulated_pool
from bench.search.reductions import Size, one_less, size
from bench.search.shrink import shrink
from bench.search.trial import Violation, run_trial

NODES = ("n1", "n2", "n3", "n4", "n5")
LARGE = Case(
    schedule=Schedule(
        nodes=NODES,
        members=NODES[:4],
        length_s=9,
        faults=(
            Clients(at_s=0, for_s=9, number=7),
            Crash(at_s=0.137, for_s=1.2, node="n1", torn=True),
            Noise(at_s=1, for_s=3, loss=0.1),
            Cut(at_s=1.937, for_s=3.071, sources=("n1", "n5"), targets=("leader",), both_ways=False),
            Pause(at_s=2.5, for_s=1, node="follower"),
            Ask(at_s=3, for_s=1, node="leader", what=Transfer("n5")),
            Ask(at_s=4, for_s=1, node="leader", what=Leave("n4")),
        ),
    ),
    settings=Settings(snapshot_threshold=5, trailing_logs=0, client_timeout_s=0.5),
    seed=77,
    workload="mixed",
    rate_per_s=10.0,
    retries=False,
)


def broken(case: Case, check: str = "promise", at_s: float | None = None) -> Violation:
    return Violation(case, Finding(check, Verdict.INVALID, "it is broken", at_s), "")


def convicting(breaks: Callable[[Case], bool]) -> Tries:
    """In the place of a cluster."""
    return lambda cases: (broken(case) if breaks(case) else None for case in cases)


def smallest(breaks: Callable[[Case], bool], case: Case = LARGE) -> Case:
    assert breaks(case)
    *_, last = shrink(broken(case), convicting(breaks))
    assert last.minimal
    return last.case


def kinds(case: Case) -> list[str]:
    return [type(fault).__name__ for fault in case.schedule.faults]


def test_what_has_no_part_in_it_is_left_out() -> None:
    left = smallest(lambda case: {"Cut", "Pause"} <= set(kinds(case)) and len(case.schedule.nodes) > 2)
    assert kinds(left) == ["Cut", "Pause"]
    assert len(left.schedule.nodes) == 3
    assert (left.settings, left.workload, left.rate_per_s, left.retries) == (Settings(), "keys", None, True)


def test_where_nothing_is_needed_nothing_is_left() -> None:
    left = smallest(lambda _: True)
    assert (left.schedule.faults, len(left.schedule.nodes), left.schedule.length_s) == ((), 1, 0)


def test_at_the_end_no_single_fault_node_or_client_can_be_left_out() -> None:
    def breaks(case: Case) -> bool:
        """Pairs matter, so that halves alone would not find the way."""
        faults, nodes, clients, *_ = size(case)
        return faults % 2 == 1 and faults > 2 and nodes in (5, 4) and clients in (7, 6, 3)

    left = smallest(breaks)
    assert [less for less in one_less(left) if breaks(less)] == []
    assert size(left)[:3] == (3, 4, 3)


@pytest.mark.parametrize("other", [{"check": "another promise"}, {"rule": "another kind"}])
def test_one_bug_never_turns_into_another(other: dict[str, Any]) -> None:
    def another(cases: Iterable[Case]) -> Iterator[Violation]:
        return (Violation(case, replace(broken(case).finding, **other), "") for case in cases)

    *_, last = shrink(broken(LARGE), another)
    assert last.case == LARGE


def test_times_become_shorter_and_round() -> None:
    left = smallest(lambda case: any(isinstance(fault, Cut) and fault.for_s > 0.9 for fault in case.schedule.faults))
    (cut,) = left.schedule.faults
    assert (cut.at_s, cut.for_s, left.schedule.length_s) == (0, 1, 1)


def test_what_comes_after_the_promise_is_broken_goes_first() -> None:
    tried: list[Case] = []

    def tries(cases: Iterable[Case]) -> Iterator[Violation | None]:
        for case in cases:
            tried.append(case)
            yield None

    *_, last = shrink(broken(LARGE, at_s=2.2), tries)
    assert kinds(tried[0]) == ["Clients", "Crash", "Noise", "Cut"]
    assert tried[0].schedule.length_s == 2.201
    assert last.tries == len(tried) == len(set(tried))


def test_a_change_that_moves_the_dice_is_tried_with_other_seeds() -> None:
    left = smallest(lambda case: len(case.schedule.faults) == 7 or (len(case.schedule.faults) == 6 and case.seed == 2))
    assert (len(left.schedule.faults), left.seed) == (6, 2)


def test_a_node_that_goes_leaves_no_name_behind() -> None:
    without = next(case for case in one_less(LARGE) if "n5" not in case.schedule.nodes)
    assert kinds(without) == ["Clients", "Crash", "Noise", "Cut", "Pause", "Ask"]
    assert {name for fault in without.schedule.faults for name in fault.named()} == {"n1", "n4", "leader", "follower"}


def test_each_single_fault_and_a_single_client_is_left_out_in_the_end() -> None:
    faults, left = LARGE.schedule.faults, list(one_less(LARGE))
    without = [tuple(one for one in faults if one is not fault) for fault in faults]
    assert [case.schedule.faults for case in left[: len(faults)]] == without
    assert {size(case).clients for case in left} == {0, 6, 7}


@pytest.mark.parametrize("seed", range(5))
def test_every_step_goes_down_so_that_the_search_ends(seed: int) -> None:
    """For whatever a case is like, and whatever is tried of it."""
    case = case_of(seed, 5)
    sizes: list[Size] = []
    for step in shrink(broken(case), convicting(lambda case: hash(case.to_json()) % 3 == 0)):
        if not sizes or size(step.case) != sizes[-1]:
            sizes.append(size(step.case))
    assert sizes == sorted(set(sizes), reverse=True)
    assert step.minimal


def test_every_workload_has_a_size() -> None:
    usual = Case(schedule=LARGE.schedule, workload="keys")
    assert {size(Case(schedule=LARGE.schedule, workload=name)).unusual - size(usual).unusual for name in WORKLOADS} == {
        *range(len(WORKLOADS))
    }


def test_a_case_becomes_as_small_however_many_processes_try() -> None:
    found = run_trial(case_of(0, 5, "commit_old_term")).violation
    assert found is not None
    ends = []
    for jobs in (1, 2):
        with simulated_pool(Visibility.WHITE_BOX, jobs) as tries:
            *_, last = shrink(found, tries)
            ends.append(last)
    assert ends[0] == ends[1]
    assert ends[0].violation.fingerprint == found.fingerprint
    assert ends[0].case.schedule.faults == ()
