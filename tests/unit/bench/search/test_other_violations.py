"""No attempt is lost: not its other violations, nor its result behind a slower attempt."""

import threading
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from bench.core.case import Case
from bench.core.verdict import Anomaly, CheckResult, Verdict
from bench.core.violation import FailureSignature
from bench.replays import case_file
from bench.replays.rates import without_rate
from bench.runs.result import Run
from bench.runs.runner import run_case
from bench.search.case_result import CaseResult
from bench.search.case_runner import CaseRunner
from bench.search.pool import TimeUpError, WorkerPool
from tests.round_cases import case_of, write_rounds
from tests.unit.bench.searches import FAILING_SEARCH, SHORT_ROUND_FILE, SHORT_SEARCH, bench, simulate_clusters

CRASHED = CheckResult("check", Verdict.CRASH, "n1 exited", signature=FailureSignature("crash"))
LOST = CheckResult("check", Verdict.INVALID, "x is gone", signature=FailureSignature("lost write"))


@pytest.mark.parametrize(
    ("later", "options", "status"), [(LOST, "", 1), (LOST, "--ignore 'lost write'", 3), (CRASHED, "", 3)]
)
def test_a_search_counts_what_its_shrinking_proves(
    later: CheckResult, options: str, status: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = iter([CRASHED])
    simulate_clusters(monkeypatch, lambda _: next(first, later))
    result = bench(tmp_path, f"{SHORT_SEARCH} --seeds 1 {options}")
    assert result.exit_code == status, result.output
    assert result.output.count("an attempt found another violation") == (status == 1)


@pytest.mark.parametrize(("fault", "is_other"), [("cut", False), ("power_loss", True)])
def test_an_unfinished_proof_of_the_same_bug_is_no_other_violation(
    fault: str, is_other: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = iter([replace(LOST, signature=FailureSignature(Anomaly.LOST_WRITE, faults=("cut",)))])
    later = replace(
        LOST, anomaly=Anomaly.LOST_OR_STALE, signature=FailureSignature(Anomaly.LOST_OR_STALE, faults=(fault,))
    )
    simulate_clusters(monkeypatch, lambda _: next(first, later))
    result = bench(tmp_path, f"{SHORT_SEARCH} --seeds 1")
    assert "failed again in 0 of 1" in result.output
    assert ("an attempt found another violation" in result.output) == is_other


@pytest.mark.parametrize("results", [[LOST], []])
def test_a_cancelled_attempt_is_kept_only_with_a_violation(
    results: list[CheckResult], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run_until_cancelled(case: Case, on_stored: Any, **options: Any) -> Run:
        run = run_case(case, **options | {"backend": "simulated"})
        on_stored(replace(run, results=(*run.results, *results)))
        raise KeyboardInterrupt

    simulate_clusters(monkeypatch)
    monkeypatch.setattr("bench.search.case_runner.run_case", run_until_cancelled)
    seen: list[CaseResult] = []
    runner = CaseRunner(tmp_path, round_file=write_rounds(tmp_path))
    with pytest.raises(KeyboardInterrupt):
        list(runner.run_all([case_of("harmless")], on_result=seen.append))
    assert [attempt.result for attempt in seen] == results
    assert len(list(tmp_path.rglob("case.json"))) == len(results)


def test_attempts_behind_a_slow_one_free_their_worker_and_survive_the_time_limit() -> None:
    slow, *quick = (case_of(name) for name in "abc")
    released = threading.Event()

    def run(case: Case) -> Case:
        if case is slow:
            released.wait()
        return case

    with ThreadPoolExecutor(2) as threads:
        pool = WorkerPool(threads, lambda _: 2)
        results = pool.map(
            run, [slow, *quick], in_order=True, is_time_up=lambda: len(wait(pool.submitted, 0).done) == 2
        )
        try:
            assert [next(results), next(results)] == quick
            with pytest.raises(TimeUpError) as raised:
                next(results)
            assert raised.value.overtaken == 1
        finally:
            released.set()


def test_a_case_that_lacks_only_its_rate_is_not_reduced_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    simulate_clusters(monkeypatch)
    bench(tmp_path, f"{FAILING_SEARCH} --seeds 1")
    (file,) = tmp_path.rglob("smallest.json")
    command = f"shrink {file} --rounds {SHORT_ROUND_FILE}"
    assert "nothing more can be removed" in bench(tmp_path, command).output

    file.write_bytes(without_rate(case_file.read(file)).to_json())
    output = bench(tmp_path, command).output
    assert "nothing more can be removed" not in output
    assert "failed again in 1 of 1" in output
