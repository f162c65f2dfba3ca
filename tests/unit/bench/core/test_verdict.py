"""The choice of the violation that heads a run."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.core.case import Case
from bench.core.verdict import NO_BENCH_FAILURE, CheckResult, Verdict, Visibility, by_precedence, first_violation
from bench.report.run_view import view_of
from bench.runs.runner import run_case
from bench.scenarios import known_bugs

TIMEOUT = CheckResult("timeout", Verdict.OUTAGE, "", 20.0, since_s=0.0)
EARLY, LATE = CheckResult("early", Verdict.INVALID, "", 1.0), CheckResult("late", Verdict.INVALID, "", 30.0)
UNTIMED, UNDECIDED = CheckResult("untimed", Verdict.INVALID, ""), CheckResult("undecided", Verdict.UNKNOWN, "", 0.5)


@pytest.mark.parametrize(
    ("results", "first"),
    [
        ([TIMEOUT, UNTIMED, LATE, UNDECIDED, EARLY], EARLY),
        ([TIMEOUT, LATE], LATE),
        ([TIMEOUT, UNTIMED], UNTIMED),
        ([UNDECIDED, TIMEOUT], TIMEOUT),
    ],
)
def test_the_earliest_safety_violation_comes_first(results: list[CheckResult], first: CheckResult) -> None:
    assert first_violation(results) == first


def test_a_failure_of_the_bench_precedes_the_errors_that_it_may_have_caused() -> None:
    error = CheckResult("outcome", Verdict.ERROR, "connection refused", at_s=1.0)
    failure = CheckResult(NO_BENCH_FAILURE, Verdict.ERROR, "the proxy exited")
    assert by_precedence([UNDECIDED, error, failure]) == [failure, error, UNDECIDED]


@pytest.mark.long
def test_headline_and_explanation_take_the_divergence_and_not_its_timeout(tmp_path: Path) -> None:
    case = Case.from_json((Path(known_bugs.__file__).parent / "cases" / "no_prev_check.json").read_bytes())
    run = run_case(case, runs=tmp_path, backend="simulated", visibility=Visibility.TRACES)
    assert "service_recovers" in {result.check for result in run.results if result.verdict is Verdict.OUTAGE}
    explanation = view_of(run.stored).explanation
    assert explanation is not None
    assert run.decisive.check == explanation.result.check == "traces_follow_raft"


def test_verdicts_from_worst_to_best_have_their_exit_statuses() -> None:
    statuses = {"INVALID": 1, "CRASH": 3, "OUTAGE": 3, "FAILED": 1, "ERROR": 2, "UNKNOWN": 2, "VALID": 0, "SKIPPED": 0}
    assert [(verdict.value, verdict.exit_status) for verdict in Verdict] == list(statuses.items())
