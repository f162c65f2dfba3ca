"""Shrinking on real processes, where a failure recurs only sometimes."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from bench.core import steps
from bench.core.case import Case, LoadSize, PlannedRound, Rounds
from bench.core.coverage import Coverage
from bench.core.operations import Operation
from bench.core.steps import Steps
from bench.core.timeline import RoundEnded, UserCommand
from bench.core.verdict import Anomaly, CheckResult, Verdict
from bench.core.violation import FailureSignature
from bench.runs.result import Run
from bench.search.case_result import CaseResult
from bench.search.case_runner import CaseRunner
from bench.search.pool import WorkerPool
from bench.search.shrink import ShrinkProgress, fallbacks, shrink_case
from bench.workloads.key_value.requests import Freshness, Get, Put
from faults.kinds import FullDisk, Kill, Pause
from tests.recorded_runs import OK, store_run
from tests.unit.bench.cases import rounds_of
from tests.unit.bench.records import active
from tests.unit.bench.searches import this_process

PLANNED = tuple(map(PlannedRound, "abcdef"))
CASE = Case(body=Rounds(rounds=PLANNED))
LOST_WRITE = CheckResult(
    "lost_write", Verdict.INVALID, "", signature=FailureSignature("lost write", faults=("full_disk", "cut"))
)
OTHER_BUG = CheckResult("other", Verdict.CRASH, "")
Fails = Callable[[Case], bool]
Shrink = Callable[[Case, Fails], ShrinkProgress]


def scripted(fails: Fails, folder: Path, lost_write: CheckResult = LOST_WRITE) -> CaseRunner:
    """Return a runner with a lost write that shows only in the recovery phase, and a crash in every run."""

    class Scripted(CaseRunner):
        @contextmanager
        def workers(self) -> Iterator[WorkerPool]:
            yield this_process()

        def record(self, case: Case, on_failure: object = None, on_stored: object = None) -> Run:
            executed = tuple(
                RoundEnded(number + 1, number, planned)
                for number, planned in enumerate(case.body.entries)
                if isinstance(planned, PlannedRound)
            )
            results = (OTHER_BUG, lost_write) if fails(case) else (OTHER_BUG,)
            return Run(folder, results, 0, None, coverage=Coverage(rounds=executed))

    return Scripted()


@pytest.fixture(autouse=True)
def no_stored_evidence(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.search.case_runner.with_causes", lambda run: run)


@pytest.fixture
def shrink(tmp_path: Path) -> Shrink:
    def shrink_with(case: Case, fails: Fails) -> ShrinkProgress:
        runner = scripted(fails, tmp_path)
        *_, smallest = shrink_case(CaseResult(case, LOST_WRITE, run=runner.record(case)), runner.run_all)
        return smallest

    return shrink_with


def test_an_intermittent_failure_keeps_the_round_it_needs(shrink: Shrink) -> None:
    smallest = shrink(
        Case(body=Rounds(rounds=PLANNED)),
        lambda case: (rounds_of(case).rounds * rounds_of(case).repeat).count(PLANNED[1]) > 2,
    )
    assert smallest.case.body.entries == (PLANNED[1],)
    assert smallest.minimal


@pytest.mark.parametrize("needed", ["", "then_restart"])
def test_a_modifier_stays_only_if_it_is_needed(needed: str, shrink: Shrink) -> None:
    def fails(case: Case) -> bool:
        return any(turn.name == "c" and needed in turn.modifier for turn in rounds_of(case).rounds)

    rounds = tuple(PlannedRound(name, modifier="then_restart") for name in "abc")
    smallest = shrink(Case(body=Rounds(rounds=rounds)), fails)
    assert rounds_of(smallest.case).rounds == (PlannedRound("c", modifier=needed),)


def test_a_sweep_shrinks_to_one_step_with_all_its_faults(shrink: Shrink) -> None:
    steps_of_sweep = tuple(PlannedRound("sweep_append[full_disk]", point=f"sync log #{number}") for number in (1, 2, 3))
    smallest = shrink(Case(body=Rounds(rounds=steps_of_sweep)), lambda case: steps_of_sweep[1] in case.body.entries)
    assert rounds_of(smallest.case).rounds == (steps_of_sweep[1],)
    assert not rounds_of(smallest.case).left_out


def test_a_failure_that_needs_two_rounds_keeps_both(shrink: Shrink) -> None:
    smallest = shrink(Case(body=Rounds(rounds=PLANNED)), lambda case: {*case.body.entries} >= {*PLANNED[-2:]})
    assert {*PLANNED[-2:]} <= {*smallest.case.body.entries} < {*PLANNED}


def test_a_round_loses_the_faults_and_the_load_that_it_does_not_need(shrink: Shrink) -> None:
    found = Case(body=Rounds(rounds=PLANNED[:1], load=LoadSize(32, 5000)))
    smallest = shrink(found, lambda case: case.body.entries == PLANNED[:1] and "cut" not in rounds_of(case).left_out)
    assert rounds_of(smallest.case).left_out == ("full_disk",)
    assert rounds_of(smallest.case).load == LoadSize(3, 0)


def test_a_failure_that_needs_no_fault_keeps_only_the_load(shrink: Shrink) -> None:
    smallest = shrink(Case(body=Rounds(rounds=PLANNED)), lambda _: True)
    assert [planned.name for planned in rounds_of(smallest.case).rounds] == ["contention"]


def test_the_round_with_its_faults_stands_by_in_case_the_load_alone_has_failed_by_luck(shrink: Shrink) -> None:
    smallest = shrink(Case(body=Rounds(rounds=PLANNED)), lambda _: True)
    in_order = [rounds_of(result.case) for result in fallbacks(smallest)]
    assert [(body.rounds[0].name, body.repeat) for body in in_order] == [("contention", 6), ("f", 6)]


def test_steps_lose_a_fault_that_only_their_wait_for_a_new_leader_needs(shrink: Shrink) -> None:
    wait = steps.Wait(2)
    found = (steps.Inject(Kill("n1")), steps.AwaitLeader("leader", other_than="n1"), wait)
    smallest = shrink(Case(body=Steps(steps=found)), lambda case: wait in case.body.entries)
    assert smallest.case.body.entries == (wait,)


def test_many_steps_lose_their_later_part_at_once(shrink: Shrink) -> None:
    found = tuple(steps.Inject(Pause(f"n{number % 3 + 1}", for_s=number)) for number in range(32))
    smallest = shrink(Case(body=Steps(steps=found)), lambda case: found[0] in case.body.entries)
    assert smallest.case.body.entries == found[:1]
    assert smallest.attempts < len(found)


def test_the_waits_around_a_removed_fault_become_one(shrink: Shrink) -> None:
    pause = steps.Inject(Pause("n1"))
    found = (pause, steps.Wait(1), steps.Inject(FullDisk("n2")), steps.Wait(2))
    smallest = shrink(Case(body=Steps(steps=found)), lambda case: pause in case.body.entries)
    assert smallest.case.body.entries == (pause, steps.Wait(3))


def test_steps_lose_a_fault_with_its_heal_and_keep_a_wait_as_long_as_it_is_needed(shrink: Shrink) -> None:
    pause = steps.Inject(Pause("n1"))
    found = (steps.Inject(FullDisk("n2")), steps.Wait(8), pause, steps.Wait(32), steps.Heal("n2", only="FullDisk"))

    def fails(case: Case) -> bool:
        entries = case.body.entries
        return pause in entries and isinstance(entries[-1], steps.Wait) and entries[-1].seconds >= 16

    smallest = shrink(Case(body=Steps(steps=found)), fails)
    assert smallest.case.body.entries == (steps.Wait(2), pause, steps.Wait(16))


@pytest.mark.parametrize(
    "rest",
    [
        (steps.Heal(), steps.AwaitConvergence()),
        (steps.Heal(), steps.AwaitCatchUp("n1")),
        (steps.Inject(Pause("n2")), steps.AwaitLeader("leader", other_than="n2")),
    ],
)
def test_a_step_stays_if_a_correct_system_needs_it_for_a_later_wait(
    rest: tuple[steps.Step, ...], shrink: Shrink
) -> None:
    found = (steps.Inject(Pause("n1")), *rest)
    smallest = shrink(Case(body=Steps(steps=found)), lambda case: found[0] in case.body.entries)
    assert smallest.case.body.entries == found


def test_a_restart_stays_if_it_ends_a_pause_before_a_wait(shrink: Shrink) -> None:
    pause = steps.Inject(Pause("n1"))
    rest = (steps.Restart("n1"), steps.AwaitCatchUp("n1"))
    found = (pause, steps.Inject(Kill("n1")), *rest)
    smallest = shrink(Case(body=Steps(steps=found)), lambda case: pause in case.body.entries)
    assert smallest.case.body.entries == (pause, *rest)


def test_single_requests_replace_the_clients_even_if_that_takes_more_steps(tmp_path: Path) -> None:
    clients = steps.StartClients("register", 3, 10)
    pause = Pause("n1")
    write = Operation(0, "n2", Put("x", "1"), OK, 12.0, 12.1)
    read = Operation(1, "n3", Get("x", Freshness.LINEARIZABLE), OK, 12.15, 12.2)
    result = replace(LOST_WRITE, at_s=12.2).citing(write, read).named(Anomaly.LOST_WRITE)
    stored = store_run(tmp_path, 3, [UserCommand(2, 2, (clients,)), *active(pause, 10, 20)], [write, read], [])
    case = Case(body=Steps(steps=(clients, steps.Inject(pause))))
    runner = scripted(lambda case: len(case.body.entries) > 1, stored.folder, result)
    *_, smallest = shrink_case(CaseResult(case, result, run=runner.record(case)), runner.run_all)
    assert clients not in smallest.case.body.entries


def test_the_first_attempt_is_the_failing_round_alone(tmp_path: Path) -> None:
    runner = scripted(lambda _: True, tmp_path)
    failed = CaseResult(CASE, replace(LOST_WRITE, at_s=3.5), run=runner.record(CASE))
    first, *_ = shrink_case(failed, runner.run_all)
    assert first.case.body.entries == (PLANNED[3],)


def test_a_case_that_does_not_recur_as_found_is_run_more_often(tmp_path: Path) -> None:
    case = Case(body=Rounds(rounds=PLANNED[:1]))
    runner = scripted(lambda case: rounds_of(case).repeat > 1, tmp_path)
    kept = case.with_violation(CaseResult(case, LOST_WRITE).wanted)
    assert [result.result.verdict for result in runner.reproduce(kept)] == ["CRASH", "CRASH", "INVALID"]


def check_result(verdict: Verdict, symptom: str, place: str = "", *faults: str) -> CheckResult:
    anomaly = Anomaly(symptom) if verdict is Verdict.INVALID else None
    return CheckResult("check", verdict, "", anomaly=anomaly, signature=FailureSignature(symptom, place, faults))


LOST = check_result(Verdict.INVALID, Anomaly.LOST_WRITE, "", "power_loss")
STALE = check_result(Verdict.INVALID, Anomaly.STALE_READ, "on a connected node")
STUCK = check_result(Verdict.OUTAGE, "no writes", "", "pause", "cut")


@pytest.mark.parametrize(
    ("found", "shrunk", "repeats"),
    [
        (LOST, replace(LOST, check="another"), True),
        (LOST, check_result(Verdict.INVALID, Anomaly.LOST_WRITE, "", "kill"), False),
        (LOST, STALE, False),
        (LOST, check_result(Verdict.INVALID, Anomaly.LOST_OR_STALE), False),
        (check_result(Verdict.INVALID, Anomaly.LOST_OR_STALE), LOST, True),
        (STALE, check_result(Verdict.INVALID, Anomaly.STALE_READ, "on an isolated node"), False),
        (STALE, STUCK, False),
        (STUCK, check_result(Verdict.OUTAGE, "no writes", "", "cut"), True),
        (STUCK, check_result(Verdict.OUTAGE, "no writes", "", "pause"), True),
        (STUCK, check_result(Verdict.OUTAGE, "no writes", "", "full_disk"), False),
        (STUCK, check_result(Verdict.OUTAGE, "no leader", "", "pause"), False),
    ],
)
def test_shrinking_keeps_to_its_finding(found: CheckResult, shrunk: CheckResult, repeats: bool) -> None:
    result = CaseResult.of(CASE, Run(Path(), (shrunk,), 0, None))
    assert bool(result.find_recurrence(CaseResult(CASE, found).wanted)) == repeats


def test_shrinking_prefers_the_name_of_its_finding_and_never_turns_to_one_that_is_ignored() -> None:
    known = check_result(Verdict.INVALID, Anomaly.LOST_WRITE, "", "kill")
    both = CaseResult.of(CASE, Run(Path(), (known, LOST), 0, None))
    repeat = both.find_recurrence(CaseResult(CASE, LOST).wanted)
    assert repeat is not None
    assert repeat.signature == "lost write after power_loss"

    (_, new) = both.with_ignored(["lost write after kill"]).by_signature()
    assert CaseResult.of(CASE, Run(Path(), (known,), 0, None)).find_recurrence(new.wanted) is None
