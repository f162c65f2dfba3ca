"""A replay answers for the violation for which its case was kept."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from math import comb
from pathlib import Path

import msgspec
import pytest

from bench import SKIP
from bench.core.build import Build
from bench.core.case import Case, PlannedRound, Rounds
from bench.core.coverage import Coverage, RoundResult
from bench.core.steps import Inject, Steps
from bench.core.timeline import RoundEnded
from bench.core.verdict import CheckResult, Verdict, distinct_violations
from bench.core.violation import FailureSignature, Precondition, StoredViolation
from bench.replays import case_file
from bench.replays.answers import answer_lines
from bench.replays.case_attempts import CaseAttempts
from bench.replays.rates import with_rate, with_repeat
from bench.replays.reproduction import Purpose, ReplayOutcome, Reproduction, passes_needed
from bench.replays.violations import stored_violation
from bench.runs.outcomes import FAILED_WAIT
from bench.runs.result import Run
from bench.runs.specs import LEFT_OUT
from faults.kinds import Pause

STUCK = CheckResult("check", Verdict.OUTAGE, "", 0.5, signature=FailureSignature("no writes", faults=("pause", "cut")))
STUCK_EARLIER = replace(STUCK, signature=FailureSignature("no writes", faults=("cut",)))
LOST = CheckResult("check", Verdict.INVALID, "", signature=FailureSignature("lost write"))
CRASHED = CheckResult("check", Verdict.CRASH, "", signature=FailureSignature("crash"))
KEPT_LOSS = StoredViolation(
    verdict="INVALID", signature=FailureSignature("lost write", faults=("pause",)), reproduced=20, attempts=20
)
KEPT = StoredViolation(
    verdict="OUTAGE", signature=FailureSignature("no writes", faults=("pause",)), round="r", reproduced=20, attempts=20
)
CASE = Case(body=Rounds(rounds=(PlannedRound("r"),)))


def run(*results: CheckResult, missed: str = "", is_seen: bool = True, passes: int = 1, stopped: bool = False) -> Run:
    observations = (("a node lags", is_seen),)
    rounds = tuple(
        RoundEnded(at_s + 1, at_s, PlannedRound("r"), missed, (), observations, stopped_at_violation=stopped)
        for at_s in range(passes)
    )
    coverage = Coverage(rounds=rounds, results=tuple(map(RoundResult, rounds)))
    return Run(Path(), (CheckResult("outcome", Verdict.VALID, ""), *results), 0, None, coverage)


def attempts_of(case: Case, run_once: Callable[[Case], Run], *ignored: str) -> CaseAttempts:
    attempts = CaseAttempts(case, Purpose.PROOF, ignored=ignored)
    list(attempts.run_all(run_once))
    return attempts


def replayed(runs: Iterable[Run], kept: StoredViolation = KEPT, *ignored: str) -> Reproduction:
    remaining = iter(runs)
    return attempts_of(CASE.with_violation(kept), lambda _: next(remaining), *ignored).reproduction


@pytest.mark.parametrize(
    ("shown", "attempts", "needed"), [(6, 6, 2), (3, 6, 6), (1, 6, 23), (0, 6, None), (0, 0, None)]
)
def test_a_rarer_violation_needs_more_attempts(shown: int, attempts: int, needed: int | None) -> None:
    kept = StoredViolation(verdict="CRASH", signature=FailureSignature("crash"), reproduced=shown, attempts=attempts)
    assert kept.attempts_needed == needed


def rate(shown: int, attempts: int) -> StoredViolation:
    return StoredViolation(verdict="OUTAGE", signature=KEPT.signature, round="r", reproduced=shown, attempts=attempts)


@pytest.mark.parametrize("true_rate", [0.003, 0.02, 0.05, 0.1, 0.3, 0.5, 0.9])
@pytest.mark.parametrize("attempts", [1, 4, 6, 30])
def test_the_chance_of_a_false_fix_is_at_most_one_percent_at_every_rate(true_rate: float, attempts: int) -> None:
    def chance(shown: int) -> float:
        passes = passes_needed(rate(shown, attempts))
        assert passes is not None
        return comb(attempts, shown) * true_rate**shown * (1 - true_rate) ** (attempts - shown + passes)

    assert sum(map(chance, range(1, attempts + 1))) <= 0.01


def test_only_a_regression_test_has_a_cap_and_it_claims_no_fix() -> None:
    case = CASE.with_violation(rate(2, 30))
    regression = CaseAttempts(case, Purpose.REGRESSION_TEST)
    assert len(list(regression.run_all(lambda _: run()))) == 40
    assert answer_lines(regression.reproduction)[0].startswith("not seen: ")
    proof = attempts_of(case, lambda _: run())
    assert (proof.reproduction.outcome, len(proof.runs)) == (ReplayOutcome.FIXED, 266)


def build(**programs: str) -> Build:
    return Build(system="mydb", programs={"db": "buggy", "config": "usual"} | programs)


@pytest.mark.parametrize(
    ("found_on", "measured_on", "now", "line"),
    [
        (build(), build(), build(), "this very build has failed before"),
        (build(), build(), build(db="fixed"), "fixed: "),
        (None, None, build(), "fixed: "),
        (build(), build(), msgspec.structs.replace(build(), label="new classes"), "fixed: "),
        (build(), build(db="later"), build(db="later"), "this very build has failed before"),
        (build(), build(db="later"), build(db="fixed"), "measured on other sources than the failure's: db"),
        (build(), build(config="provoking"), build(db="no fix"), "with a change of config that is now undone"),
    ],
)
def test_a_case_is_fixed_only_on_a_new_build_for_which_its_rate_holds(
    found_on: Build | None, measured_on: Build | None, now: Build, line: str
) -> None:
    found = CASE.with_violation(KEPT).failed_on(found_on)
    smallest = found.with_violation(None).with_body(nodes=1).with_violation(KEPT).failed_on(measured_on)
    case = Case.from_json(smallest.shrunk_from(found).to_json())
    for purpose in Purpose.PROOF, Purpose.REGRESSION_TEST:
        attempts = CaseAttempts(case, purpose, build=now)
        list(attempts.run_all(lambda _: run()))
        if purpose is Purpose.PROOF:
            assert line in "\n".join(answer_lines(attempts.reproduction))
            assert (attempts.reproduction.exit_status == 0) is line.startswith(("fixed", "measured"))
        else:
            assert attempts.reproduction.outcome is ReplayOutcome.NOT_SEEN


@pytest.mark.parametrize(
    ("runs", "answer", "attempts", "status"),
    [
        ([run(), run(STUCK), run()], ReplayOutcome.REPRODUCED, 2, 3),
        ([run()] * 9, ReplayOutcome.FIXED, 2, 0),
        ([run(is_seen=False), *[run()] * 9], ReplayOutcome.FIXED, 3, 0),
        ([*[run(is_seen=False)] * 3, run()] * 9, ReplayOutcome.FIXED, 8, 0),
        ([run(is_seen=False)] * 9, ReplayOutcome.INCONCLUSIVE, 4, SKIP),
        ([run(STUCK_EARLIER, missed="it timed out")] * 9, ReplayOutcome.FAILED, 1, 3),
        ([run(CheckResult("final reads", Verdict.UNKNOWN, ""))] * 9, ReplayOutcome.INCONCLUSIVE, 4, SKIP),
        (
            [run(CheckResult("without pause", Verdict.SKIPPED, "", rule=LEFT_OUT))] * 9,
            ReplayOutcome.INCONCLUSIVE,
            4,
            SKIP,
        ),
        ([run(CheckResult("faults_hit", Verdict.ERROR, "")), *[run()] * 9], ReplayOutcome.INCONCLUSIVE, 3, SKIP),
        ([run(CheckResult("outcome", Verdict.ERROR, "", rule=FAILED_WAIT)), *[run()] * 9], ReplayOutcome.FIXED, 3, 0),
        ([run(), run(LOST), run()], ReplayOutcome.FAILED, 2, 1),
        ([run(CRASHED)] * 9, ReplayOutcome.FAILED, 1, 3),
    ],
)
def test_it_is_fixed_only_after_enough_attempts_that_met_its_precondition(
    runs: list[Run], answer: ReplayOutcome, attempts: int, status: int
) -> None:
    reproduction = replayed(runs)
    assert reproduction.outcome == answer
    assert len(reproduction.attempts) == attempts
    assert reproduction.exit_status == status


@pytest.mark.parametrize(
    ("original", "answer"),
    [
        (run(), ReplayOutcome.FIXED),
        (run(CRASHED), ReplayOutcome.FAILED),
        (run(STUCK), ReplayOutcome.REPRODUCED),
        (run(is_seen=False), ReplayOutcome.INCONCLUSIVE),
    ],
)
def test_the_case_as_it_was_found_has_the_last_word(original: Run, answer: ReplayOutcome) -> None:
    found = CASE.with_violation(KEPT).with_body(nodes=5)
    smallest = Case.from_json(CASE.with_violation(KEPT).shrunk_from(found).to_json())
    attempts = attempts_of(smallest, lambda case: original if case == found else run())
    assert attempts.reproduction.outcome is answer
    assert ("was not reproduced" in answer_lines(attempts.reproduction)[0]) == (not attempts.failed)


@pytest.mark.parametrize("during", [("pause",), ()])
def test_an_outage_of_the_same_name_is_the_same_before_and_after_the_heal(during: tuple[str, ...]) -> None:
    kept = stored_violation(replace(STUCK, precondition=Precondition(during=("pause",))), Coverage())
    again = replace(STUCK, precondition=Precondition(faults=("pause", "cut"), during=during))
    assert replayed([run(again)], kept).outcome is ReplayOutcome.REPRODUCED


@pytest.mark.parametrize(
    ("kept", "found", "answer"),
    [("a", "a", ReplayOutcome.REPRODUCED), ("a", "b", ReplayOutcome.FAILED), ("", "", ReplayOutcome.FAILED)],
)
@pytest.mark.parametrize("faults", [(), ("kill",)], ids=["no fault", "the final restart"])
def test_an_outage_without_its_fault_is_the_same_only_with_its_cause_hash(
    kept: str, found: str, answer: ReplayOutcome, faults: tuple[str, ...]
) -> None:
    wanted = stored_violation(replace(STUCK, cause_hash=kept), Coverage())
    again = replace(STUCK, signature=FailureSignature("no writes", faults=faults), cause_hash=found)
    again = replace(again, precondition=Precondition(faults=faults, requests="write load"))
    assert replayed([run(again)], wanted).outcome is answer


def test_a_failed_recovery_is_the_outage_that_the_load_alone_causes_with_the_same_error() -> None:
    unrecovered = replace(STUCK, signature=FailureSignature("no recovery", faults=("kill",)), cause_hash="a")
    alone = replace(unrecovered, signature=FailureSignature("no writes"))
    assert replayed([run(alone)], stored_violation(unrecovered, Coverage())).outcome is ReplayOutcome.REPRODUCED


def test_the_case_as_it_was_found_cannot_choose_the_system() -> None:
    found = CASE.with_violation(KEPT)
    assert CASE.shrunk_from(found.on("./evil.toml")).original == found


def test_a_case_without_a_precondition_gets_one_with_its_own_deadline(tmp_path: Path) -> None:
    file = tmp_path / "case.json"
    file.write_bytes(Case(body=Steps(steps=(Inject(Pause("n1")),)), violation=KEPT).to_json())
    violation = case_file.read(file).with_timeout_scale(2).violation
    assert violation is not None
    assert violation.precondition == Precondition(
        faults=("pause",), requests="write load", during=("pause",), deadline_s=10
    )


def test_the_next_bug_is_reported_apart() -> None:
    assert answer_lines(replayed([run(STUCK_EARLIER, missed="it timed out")] * 9)) == [
        "failed: an attempt had another violation, OUTAGE 'no writes after cut'",
        (
            "  'no writes after pause' was not reproduced in 1 attempt, of which 1 proved nothing "
            "(another violation may have hidden it (no writes after cut)); before, 20 of 20 failed"
        ),
        "another violation, in 1 of 1 attempt: no writes after cut",
    ]


def test_a_fix_comes_with_both_measurements() -> None:
    (line,) = answer_lines(replayed([run()] * 9))
    assert line == "fixed: 'no writes after pause' was not reproduced in 2 attempts; before, 20 of 20 failed"


def test_a_violation_that_is_ignored_is_counted_but_does_not_change_the_status() -> None:
    reproduction = replayed([run(STUCK_EARLIER)] * 9, KEPT_LOSS, "no writes after cut")
    assert reproduction.exit_status == 0
    assert answer_lines(reproduction)[-1] == "ignored, in 2 of 2 attempts: no writes after cut"


def test_a_similar_violation_that_is_ignored_is_another_one() -> None:
    assert replayed([run(LOST)] * 9, KEPT_LOSS).outcome is ReplayOutcome.REPRODUCED
    assert replayed([run(LOST)] * 9, KEPT_LOSS, "lost write").outcome is ReplayOutcome.INCONCLUSIVE


def test_a_symptom_that_another_proof_explains_is_no_repeat() -> None:
    symptom = replace(LOST, is_secondary=True)
    cause = replace(LOST, signature=FailureSignature("replicas differ"))
    assert replayed([run(symptom)], KEPT_LOSS).outcome is ReplayOutcome.REPRODUCED
    assert replayed([run(symptom, cause)] * 9, KEPT_LOSS).outcome is ReplayOutcome.FAILED


def test_without_a_rate_nothing_is_called_fixed() -> None:
    unmeasured = StoredViolation(verdict="OUTAGE", signature=KEPT.signature, round="r")
    assert replayed([run()] * 9, unmeasured).outcome is ReplayOutcome.INCONCLUSIVE
    assert replayed([run()] * 9, unmeasured).exit_status == SKIP
    never_recurred = StoredViolation(verdict="OUTAGE", signature=KEPT.signature, round="r", attempts=6)
    assert replayed([run()] * 9, never_recurred).exit_status == SKIP


def test_a_proof_that_is_ignored_hides_no_other() -> None:
    stale = CheckResult(
        "check", Verdict.INVALID, "", 0.1, signature=FailureSignature("stale read", "on a connected node")
    )
    results = [stale, LOST, STUCK, STUCK_EARLIER]
    assert distinct_violations(results) == [stale, STUCK, STUCK_EARLIER]
    assert distinct_violations(results, ["stale read on a connected node"]) == results


@pytest.mark.parametrize(("passed", "repeat"), [(0, 2), (1, 6)])
def test_a_case_keeps_its_rate_and_loses_repetitions_only_if_every_replay_failed(passed: int, repeat: int) -> None:
    case = Case(body=Rounds(rounds=(PlannedRound("r"),), repeat=6), violation=KEPT)
    failed = [run(STUCK, passes=3), run(replace(STUCK, at_s=1.5), passes=3)]
    measured = with_rate(case, failed + [run(passes=6)] * passed)
    stored = Case.from_json(measured.to_json())
    assert stored.violation is not None
    assert stored.body == case.body.repeated(repeat)
    assert stored.violation.reproduced == 2
    assert stored.violation.attempts == 2 + passed


@pytest.mark.parametrize(("times", "needed"), [(1, None), (9, 1)])
def test_the_rate_does_not_hold_for_fewer_repetitions(times: int, needed: int | None) -> None:
    case = with_repeat(Case(body=Rounds(rounds=(PlannedRound("r"),), repeat=6), violation=KEPT), times)
    assert case.violation is not None
    assert case.violation.attempts_needed == needed


def test_an_attempt_whose_repetitions_another_violation_has_ended_shows_no_fix() -> None:
    attempts = attempts_of(
        CASE.repeated(5).with_violation(KEPT_LOSS), lambda _: run(STUCK_EARLIER), "no writes after cut"
    )
    assert attempts.reproduction.outcome is ReplayOutcome.INCONCLUSIVE


def test_a_fix_need_not_reach_a_state_that_the_failure_has_not_reached() -> None:
    found = CASE.with_violation(stored_violation(STUCK, run(STUCK, is_seen=False).coverage))
    smallest = with_rate(found.with_body(nodes=1), [run(STUCK, missed="it stopped", stopped=True)] * 6)
    attempts = attempts_of(smallest.shrunk_from(found), lambda _: run(is_seen=False))
    assert attempts.reproduction.outcome is ReplayOutcome.FIXED


def test_a_fix_needs_only_the_faults_that_the_first_failure_and_its_replays_share() -> None:
    first = replace(LOST, precondition=Precondition(faults=("kill", "cut"), requests="write"))
    again = replace(LOST, precondition=Precondition(faults=("pause", "cut"), requests="write", during=("pause",)))
    measured = with_rate(CASE.with_violation(stored_violation(first, Coverage())), [run(again)]).violation
    assert measured is not None
    assert measured.precondition == Precondition(faults=("cut",), requests="write")
