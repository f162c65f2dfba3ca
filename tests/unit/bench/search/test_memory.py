"""The memory and the time limit of a search, and their effect on the order of rounds."""

import json
import math
import time
from collections.abc import Iterable
from pathlib import Path

import pytest

from bench.core.case import PlannedRound, Rounds
from bench.core.coverage import RoundResult
from bench.core.timeline import RoundEnded
from bench.search import memory
from bench.search.budget import Budget
from bench.search.context import CaseEvent, SearchContext
from bench.search.memory import Entry, Memory
from bench.search.order import Order, plan_rounds
from bench.search.selection import BASIC_ROUNDS, RoundSpec
from bench.search.sweeps import ROUNDS_BEFORE_SWEEPS, SweptSteps
from bench.systems.spec import DEFAULT_SYSTEM, SystemSpec
from tests.unit.bench.searches import INSTALLATION, SHORT_SEARCH, bench, simulate_clusters, specs_of

PLAIN = tuple(spec for spec in specs_of("") if not spec.is_sweep)
EARLIER = Memory({"power_loss": Entry(5, (2.0,))}, {"sweep_install": INSTALLATION})


def result(planned: PlannedRound, seconds: float = 2.0, missed: str = "") -> RoundResult:
    return RoundResult(RoundEnded(seconds, 0, planned, missed, observations=(("it happened", True),)))


def searched(
    specs: tuple[RoundSpec, ...], earlier: Memory, count: int, left_s: float = math.inf, modifiers: Iterable[str] = ()
) -> tuple[list[PlannedRound], list[str]]:
    """Return the first `count` rounds of a search's only case, and the rounds that did not fit. No time passes."""
    swept = SweptSteps({family: (steps,) for family, steps in earlier.steps.items()})
    order = Order(specs, tuple(modifiers), earlier)
    search = SearchContext(
        order, time.time() + left_s, rounds=specs, swept_earlier=swept, remembered=earlier, timed_earlier=earlier
    )
    body = Rounds(rounds=plan_rounds(0, specs))
    executed: list[PlannedRound] = []
    too_long: list[str] = []
    for planned in order(body, 0, lambda: True, search.executions, search.slices(body), search.budget, too_long.append):
        search.events.append(CaseEvent(0, planned.name, pair=str(planned) * (str(planned) != planned.name)))
        executed.append(planned)
        if len(executed) == count:
            break
    return executed, too_long


def nights(specs: tuple[RoundSpec, ...], number: int, count: int, **options: Iterable[str]) -> list[list[str]]:
    remembered = Memory(steps=EARLIER.steps)
    executed = []
    for night in range(1, number + 1):
        rounds, _ = searched(specs, remembered, count, modifiers=options.get("modifiers", ()))
        remembered = remembered.with_rounds(map(result, rounds), night)
        executed.append(list(map(str, rounds)))
    return executed


def test_short_searches_repeat_only_the_basic_rounds_until_all_have_run() -> None:
    executed = nights(PLAIN, number=3, count=20)
    basic = [name for name in BASIC_ROUNDS if name != "contention"]  # That round is first in a case.
    assert all(night[: len(basic)] == basic for night in executed)
    others = [name for night in executed for name in night[len(basic) :]]
    assert len(others) == len(set(others))


def test_later_searches_give_a_round_the_modifiers_that_it_has_not_had() -> None:
    _, *later = nights(PLAIN, number=3, count=len(PLAIN), modifiers=["then_restart", "after_restart"])
    pairs = [name for night in later for name in night if " + " in name]
    assert len(pairs) == len(set(pairs)) > len(PLAIN) / 2
    assert not [name for night in later for name in night[:ROUNDS_BEFORE_SWEEPS] if " + " in name]


def test_short_searches_try_every_step_once_and_then_begin_with_the_oldest() -> None:
    first, second, third, fourth = nights(specs_of("sweep_install["), number=4, count=8)
    assert len({*first, *second, *third}) == 24
    assert set(fourth) == set(first)


@pytest.mark.parametrize("entry", [Entry(1, (60.0,), has_met_precondition=True), Entry(1, (2.0,))])
def test_a_round_that_is_slow_or_useless_waits_until_there_is_enough_for_a_verdict(entry: Entry) -> None:
    usual = {spec.name: Entry(2, (2.0,), has_met_precondition=True) for spec in PLAIN}
    executed, _ = searched(PLAIN, Memory(usual | {"longer_log": entry}), 20)
    assert executed[ROUNDS_BEFORE_SWEEPS].name == "longer_log"


@pytest.mark.parametrize(("left_s", "fits"), [(50, False), (500, True)])
def test_a_long_round_gets_its_turn_only_in_a_search_that_has_room(left_s: float, fits: bool) -> None:
    usual = {spec.name: Entry(2, (2.0,), has_met_precondition=True) for spec in PLAIN}
    executed, too_long = searched(PLAIN, Memory(usual | {"longer_log": Entry(1, (1.0, 90.0, 100.0))}), 20, left_s)
    assert ("longer_log" in [planned.name for planned in executed]) == fits
    assert set(too_long) == (set() if fits else {"longer_log"})


def test_the_basic_rounds_run_once_although_no_round_fits() -> None:
    executed, _ = searched(PLAIN, Memory({spec.name: Entry(2, (500.0,)) for spec in PLAIN}), 20, left_s=100)
    assert tuple(planned.name for planned in executed) == BASIC_ROUNDS[1:]


@pytest.mark.parametrize("specs", [PLAIN, specs_of("sweep_install[")], ids=["rounds", "sweeps"])
def test_a_case_that_begins_after_the_limit_runs_one_round(specs: tuple[RoundSpec, ...]) -> None:
    executed, _ = searched(specs, EARLIER, 20, left_s=-1)
    assert len(executed) == 1


def test_a_timeout_counts_as_a_duration_only_until_a_run_has_passed() -> None:
    planned = PlannedRound("longer_log")
    timed_out = Memory().with_rounds([result(planned, 30, missed="timed out")])
    assert Budget(0, memory=timed_out).expected_s(planned) == 30
    later = timed_out.with_rounds([result(planned, 3), result(planned, 40, missed="timed out")])
    assert Budget(0, memory=later).expected_s(planned) == 3


def test_a_memory_belongs_to_one_system_in_any_release(tmp_path: Path) -> None:
    memory.save(tmp_path, SystemSpec.parse("etcd@3.5.21"), EARLIER)
    memory.save(tmp_path, DEFAULT_SYSTEM, Memory({"two_votes": Entry(7)}))
    assert memory.load(tmp_path, SystemSpec.parse("etcd")) == EARLIER
    assert memory.load(tmp_path, SystemSpec.parse("etcd@reads=serializable")) == Memory()


@pytest.mark.parametrize(
    ("old", "new"), [('"version":1', '"version":2'), ("[2.0]", "[-2.0]"), ("}}}\n", ""), ('{"version"', '[{"version"')]
)
def test_a_damaged_or_foreign_file_is_an_empty_memory(old: str, new: str, tmp_path: Path) -> None:
    memory.save(tmp_path, DEFAULT_SYSTEM, EARLIER)
    file = tmp_path / memory.FILE
    file.write_text(file.read_text().replace(old, new))
    assert memory.load(tmp_path, DEFAULT_SYSTEM) == Memory()


def test_the_file_has_no_step_with_a_secret(tmp_path: Path) -> None:
    step = "sync Zq81-hunter2.db #1"
    remembered = Memory({f"sweep_append[kill] at `{step}`": Entry(1)}, {"sweep_append": (step,)})
    memory.save(tmp_path, DEFAULT_SYSTEM, remembered, ["Zq81-hunter2"])
    assert "hunter2" not in (tmp_path / memory.FILE).read_text()


def test_each_search_has_new_seeds_which_resume_keeps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    simulate_clusters(monkeypatch)
    firsts = iter([7000, 9000, 11000])
    monkeypatch.setattr("bench.search.explore.random_seeds", lambda **_: ((first := next(firsts), first + 999),))
    ended = [bench(tmp_path, f"{SHORT_SEARCH} --for 1ms --json {more}") for more in ("", "", "--resume")]
    assert "the seeds 7000-7999" in ended[0].stderr
    results = [json.loads(each.stdout) for each in ended]
    assert [each["search"]["seeds"] for each in results] == [[[7000, 7999]], [[9000, 9999]], [[9000, 9999]]]
    assert [each["done_earlier"] for each in results] == [0, 0, 1]
    assert memory.load(tmp_path, DEFAULT_SYSTEM)["short"].has_met_precondition


@pytest.mark.parametrize(("basic_s", "fits"), [(2.0, True), (15.0, False)])
def test_a_slow_system_gets_more_time_for_its_recovery_phase(basic_s: float, fits: bool) -> None:
    timed = Memory({"power_loss": Entry(1, (basic_s,)), "longer_log": Entry(1, (5.0,))})
    assert Budget(time.time() + 40, 3, timed).fits(PlannedRound("longer_log")) == fits
