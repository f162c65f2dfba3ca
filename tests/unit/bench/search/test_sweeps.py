"""The choice of the steps of sweeps in a search, and what the search records of them."""

import itertools
from collections.abc import Iterator, Sequence

import pytest

from bench.cluster.round_engine.sweep import END, OCCURS
from bench.core.case import PlannedRound, Rounds
from bench.core.timeline import RoundEnded
from bench.scenarios.round_helpers import GETS_SNAPSHOT
from bench.scenarios.rounds import ROUNDS, SWEEPS
from bench.search.cases import SearchSpace
from bench.search.context import CaseEvent, SearchContext
from bench.search.order import Order, plan_rounds
from bench.search.selection import RoundSpec, modifiers_of
from bench.search.sweeps import LATER_SHARE, ROUNDS_BEFORE_SWEEPS, SHARE, SweptSteps
from tests.unit.bench.cases import rounds_of
from tests.unit.bench.searches import INSTALLATION, specs_of

ROUND_S = 2.0


def ended(planned: PlannedRound, *, occurs: bool = True, missed: str = "") -> RoundEnded:
    lists = planned.point == END or not occurs
    return RoundEnded(1, 0, planned, missed, INSTALLATION if lists else (), ((OCCURS, occurs),))


class Cases:
    """The cases of one search, which take turns. Every round takes `ROUND_S`, and only the `absent` step is missed."""

    def __init__(self, specs: tuple[RoundSpec, ...], count: int = 1, absent: str = "") -> None:
        self.search = SearchContext(Order(specs), rounds=specs)
        self._absent = absent
        self._orders = [self._order(seed) for seed in range(count)]

    def _order(self, seed: int) -> Iterator[PlannedRound]:
        search = self.search
        body = Rounds(rounds=plan_rounds(seed, search.rounds))
        slices = search.slices(body)
        return search.order(body, seed, lambda: True, search.executions, slices)

    def run(self, turns: int) -> list[PlannedRound]:
        events = self.search.events
        executed = []
        for _ in range(turns):
            begun = []
            for order in self._orders:
                planned = next(order)
                begun.append(planned)
                events.append(CaseEvent(0, planned.name, pair=str(planned) if planned.point else ""))
            for planned in begun:
                step = ended(planned, occurs=planned.point != self._absent) if planned.point else None
                events.append(CaseEvent(0, planned.name, seconds=ROUND_S, ended=step))
            executed += begun
        return executed


def share_of_steps(executed: Sequence[PlannedRound]) -> float:
    return sum(bool(planned.point) for planned in executed) / len(executed)


def test_a_kill_comes_first_where_the_old_state_has_changed_and_last_at_a_temporary_file() -> None:
    steps = SWEEPS["sweep_install[kill]"].steps(INSTALLATION)
    assert steps[:3] == ["rename snapshot.tmp snapshot #1", "sync state.db #2", "sync state.db #1"]
    assert steps[-2:] == ["create snapshot.tmp #1", "sync snapshot.tmp #1"]
    assert sorted(steps) == sorted(INSTALLATION)


def test_only_syncs_can_fail_and_each_file_has_its_turn_before_any_has_a_second() -> None:
    steps = SWEEPS["sweep_install[failed_fsync]"].steps(INSTALLATION)
    assert steps == ["sync snapshot.tmp #1", "sync state.db #1", "sync state.db #2", "sync state.db #3"]


@pytest.mark.parametrize(
    ("fault", "point", "text"),
    [
        ("kill", "sync state.db #2", "killed after the 2nd sync of state.db, while it installed a snapshot"),
        ("power_loss", "sync . #1", "lost power before the 1st sync of the data folder, while it installed a snapshot"),
        ("failed_fsync", "sync a #3 #1", "got an error from the 1st sync of a #3, while it installed a snapshot"),
        ("power_loss", END, "lost power just after it installed a snapshot"),
    ],
)
def test_a_step_is_described_by_its_fault_its_call_and_its_activity(fault: str, point: str, text: str) -> None:
    assert SWEEPS[f"sweep_install[{fault}]"].describe(point) == text


def test_cases_share_one_listing_and_try_each_step_before_any_twice() -> None:
    specs = specs_of("sweep_install[")
    cases = Cases(specs, count=3)
    executed = cases.run(turns=9)
    known = {(spec.name, step) for spec in specs for step in SWEEPS[spec.name].steps(INSTALLATION)}
    assert len(known) == 24
    assert {(planned.name, planned.point) for planned in executed} == known
    assert cases.search.swept().count(specs) == {"sweep_install": (24, 24)}


def test_sweeps_of_a_group_begin_at_different_steps() -> None:
    specs = tuple(spec for spec in specs_of("sweep_install") if spec.name.endswith("[kill]"))
    points = [planned.point for planned in Cases(specs).run(turns=9) if planned.point != END]
    assert sorted(points) == sorted(INSTALLATION[1:])


def test_a_step_that_does_not_occur_is_not_counted_and_starves_no_other() -> None:
    specs = specs_of("sweep_install[kill]")
    cases = Cases(specs, absent="sync state.db #2")
    points = [planned.point for planned in cases.run(turns=14)]
    assert points[7] == "sync state.db #2", "its second attempt follows all the other steps"
    assert points.count("sync state.db #2") <= 3
    assert cases.search.swept().count(specs) == {"sweep_install": (6, 7)}


def test_a_step_after_which_the_node_was_not_checked_is_not_counted() -> None:
    specs = specs_of("sweep_install[kill]")
    timed_out = ended(PlannedRound(specs[0].name, point=END), missed="timed out")
    assert SweptSteps().with_rounds([timed_out], specs).count(specs) == {"sweep_install": (0, 7)}


def test_a_call_that_few_runs_make_is_no_step() -> None:
    (spec,) = specs_of("sweep_append[kill]")
    usual = (END, "sync log #1")
    swept = SweptSteps({spec.family: (usual, (*usual, "create snapshot #1"), usual)})
    assert swept.steps(spec) == list(usual)


def test_a_run_that_misses_its_activity_does_not_outvote_the_steps() -> None:
    (spec,) = specs_of("sweep_install[kill]")
    planned = PlannedRound(spec.name, point=END)
    from_log = RoundEnded(1, 0, planned, points=(END, "sync log #1"), observations=((GETS_SNAPSHOT, False),))
    swept = SweptSteps().with_rounds([ended(planned), from_log, from_log], [spec])
    assert sorted(swept.steps(spec)) == sorted(INSTALLATION)


def test_sweeps_begin_after_the_simplest_rounds_and_give_way_once_every_step_is_tried() -> None:
    others = tuple(spec for spec in specs_of("") if not spec.is_sweep)
    executed = Cases(others + specs_of("sweep_install[", "sweep_append")).run(turns=400)
    first_step = next(position for position, planned in enumerate(executed) if planned.point)
    assert len({planned.name for planned in executed[:first_step]}) == ROUNDS_BEFORE_SWEEPS
    assert share_of_steps(executed[:60]) == pytest.approx(SHARE, abs=0.07)
    assert share_of_steps(executed) == pytest.approx(LATER_SHARE, abs=0.02)


def test_a_step_leaves_its_repetition_only_to_a_step_of_the_same_activity() -> None:
    specs = specs_of("sweep_install[", "sweep_append")
    search = SearchContext(Order(specs), rounds=specs)
    slices = search.slices(Rounds(rounds=plan_rounds(0, specs)))
    chain = []
    for planned in slices():
        chain.append((SWEEPS[planned.name].family, slices.continues))
        search.events.append(CaseEvent(0, planned.name, pair=str(planned)))
        search.events.append(CaseEvent(0, planned.name, seconds=0, ended=ended(planned)))
    families, continues = zip(*chain, strict=True)
    assert len(set(families)) == 1
    assert continues == (True, True, True, False)


def test_a_sweep_without_a_step_looks_for_one_again() -> None:
    specs = specs_of("sweep_shutdown[failed_fsync]")
    search = SearchContext(Order(specs), rounds=specs, swept_earlier=SweptSteps({"sweep_shutdown": ((END,),)}))
    body = Rounds(rounds=plan_rounds(0, specs))
    slices = search.slices(body)
    planned = list(itertools.islice(search.order(body, 0, lambda: False, search.executions, slices), 5))
    assert {each.point for each in planned} == {END}


def test_a_sweep_gets_no_modifier() -> None:
    (spec,) = specs_of("sweep_append[kill]")
    assert modifiers_of(spec, ["then_restart"]) == []


def test_sweeps_run_only_on_the_smallest_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.search.cases.unsupported_here", lambda _: frozenset())
    for rounds in (SWEEPS, ROUNDS):
        bodies = [rounds_of(SearchSpace().with_rounds(rounds.values()).case_of(seed)) for seed in range(7)]
        assert {body.nodes for body in bodies if any(planned.name in SWEEPS for planned in body.rounds)} == {3}
