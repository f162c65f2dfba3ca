"""A failure at one step of a sweep is fixed only once the whole sweep passes."""

from pathlib import Path

import pytest

from bench.cluster.round_engine.sweep import END, OCCURS
from bench.core.analysis.periods import likely_round
from bench.core.case import Case, PlannedRound, Rounds
from bench.core.coverage import Coverage, RoundResult
from bench.core.operations import Operation, Outcome, Response
from bench.core.timeline import RoundEnded
from bench.core.verdict import CheckResult, Verdict
from bench.core.violation import FailureSignature, Precondition, StoredViolation
from bench.replays.answers import answer_lines
from bench.replays.case_attempts import CaseAttempts
from bench.replays.reproduction import Purpose, ReplayOutcome
from bench.report import terminal
from bench.runs.result import Run
from bench.runs.specs import prepare_case
from bench.workloads.key_value.requests import Get
from faults.errors import UserError

SWEEP = "sweep_install[kill]"
STEP = "sync state.db #2"
SIGNATURE = FailureSignature("diverged replicas", faults=("kill",))
DIVERGED = CheckResult("check", Verdict.INVALID, "", signature=SIGNATURE)
KEPT = StoredViolation(verdict="INVALID", signature=SIGNATURE, round=SWEEP, reproduced=20, attempts=20)
CASE = Case(body=Rounds(rounds=(PlannedRound(SWEEP, point=STEP),)), violation=KEPT)


def step(point: str, *, occurs: bool = True, missed: str = "", is_read: bool = True) -> RoundEnded:
    return RoundEnded(1, 0, PlannedRound(SWEEP, point=point), missed, (), ((OCCURS, occurs), ("it is read", is_read)))


def run(*rounds: RoundEnded, found: tuple[CheckResult, ...] = ()) -> Run:
    coverage = Coverage(rounds=rounds, results=tuple(map(RoundResult, rounds)))
    return Run(Path(), (CheckResult("outcome", Verdict.VALID, ""), *found), 0, None, coverage)


def replayed(of_step: Run, of_sweep: Run, purpose: Purpose = Purpose.PROOF) -> CaseAttempts:
    whole = (PlannedRound(SWEEP),)
    attempts = CaseAttempts(CASE, purpose)
    list(attempts.run_all(lambda case: of_sweep if case.body.entries == whole else of_step))
    return attempts


@pytest.mark.parametrize("of_step", [run(step(STEP)), run(step(STEP, occurs=False))], ids=["passes", "has moved"])
@pytest.mark.parametrize(
    ("of_sweep", "outcome"),
    [
        (run(step(END), step("sync state.db #3")), ReplayOutcome.FIXED),
        (run(step(END), step("sync state.db #3"), found=(DIVERGED,)), ReplayOutcome.REPRODUCED),
        (run(step(END), step("sync state.db #3", missed="timed out")), ReplayOutcome.INCONCLUSIVE),
        (run(step(END), step("sync state.db #3", is_read=False)), ReplayOutcome.INCONCLUSIVE),
        (run(step(END, missed="timed out"), step(END), step(STEP)), ReplayOutcome.FIXED),
        (run(), ReplayOutcome.INCONCLUSIVE),
    ],
)
def test_the_whole_sweep_has_the_last_word(of_step: Run, of_sweep: Run, outcome: ReplayOutcome) -> None:
    assert replayed(of_step, of_sweep).reproduction.outcome is outcome


def test_a_violation_belongs_to_the_step_in_which_it_appears_even_if_that_times_out() -> None:
    first = RoundEnded(2, 0, PlannedRound(SWEEP, point=END), step="restarted")
    second = RoundEnded(20, 2, PlannedRound(SWEEP, point=STEP), "timed out", step="killed")
    reads = (Operation(0, "n1", Get("k"), Response(Outcome.OK), at_s, at_s + 0.1) for at_s in (1, 3))
    assert likely_round(CheckResult("check", Verdict.INVALID, "", 3).citing(*reads), [first, second]) is second


def test_a_whole_sweep_that_fails_names_its_step() -> None:
    failed = RoundEnded(2, 0, PlannedRound(SWEEP, point=STEP), step="killed at the step")
    whole = CASE.with_body(rounds=(PlannedRound(SWEEP),))
    assert terminal.faults(whole, failed).endswith(f"{SWEEP} at `{STEP}`: killed at the step")


def test_a_step_that_times_out_proves_nothing() -> None:
    attempts = replayed(run(step(STEP, missed="timed out")), run(step(END)))
    assert attempts.reproduction.outcome is ReplayOutcome.INCONCLUSIVE


def test_a_regression_test_finds_a_bug_that_has_moved_to_another_step() -> None:
    moved = run(step(END), step("sync state.db #3"), found=(DIVERGED,))
    attempts = replayed(run(step(STEP, occurs=False)), moved, Purpose.REGRESSION_TEST)
    assert attempts.failed == [moved]
    assert answer_lines(attempts.reproduction)[0] == "reproduced: the whole sweep_install[kill] still fails"


def test_a_disk_error_need_not_recur_once_its_step_is_gone() -> None:
    precondition = Precondition(faults=("failed_fsync", "kill"), requests="write", during=("failed_fsync",))
    violation = StoredViolation(verdict="INVALID", signature=SIGNATURE, precondition=precondition)
    case = Case(body=Rounds(rounds=(PlannedRound("sweep_install[failed_fsync]", point=STEP),)), violation=violation)
    spec, _ = prepare_case(case, backend="live")
    assert spec.precondition == Precondition(faults=("kill",), requests="write")


@pytest.mark.parametrize(
    ("planned", "message"),
    [
        (PlannedRound(SWEEP, point="sync state.db"), "that is no step"),
        (PlannedRound(SWEEP, point="sync state.db #4"), "that is no step"),
        (PlannedRound("sweep_snapshot_contents", point=END), "that is no step"),
        (PlannedRound("sweep_install"), r"name one of its variants: sweep_install\[kill\], "),
        (PlannedRound(SWEEP, modifier="then_restart"), "leave the modifier out"),
    ],
)
def test_a_case_with_an_impossible_step_is_refused(planned: PlannedRound, message: str) -> None:
    with pytest.raises(UserError, match=message):
        prepare_case(Case(body=Rounds(rounds=(planned,))), backend="live")
