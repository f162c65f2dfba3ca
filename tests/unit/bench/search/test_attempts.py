"""A violation that a running case has reported belongs to that attempt, whatever happens afterwards."""

import itertools
import json
from concurrent.futures import Executor, Future
from contextlib import closing, nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import cast
from xml.etree import ElementTree

import pytest

from bench.commands.explore.summary import SearchReport
from bench.core.verdict import CheckResult, Verdict
from bench.core.violation import FailureSignature
from bench.scenarios.rounds import ROUNDS
from bench.search.case_result import CaseResult
from bench.search.case_runner import CaseRunner
from bench.search.cases import SearchSpace
from bench.search.context import CaseEvent
from bench.search.explore import Search
from bench.search.pool import WorkerPool
from bench.search.search_result import read
from faults.errors import UserError
from tests.unit.bench.cases import PASSED
from tests.unit.bench.searches import SHORT_SEARCH, bench, simulate_clusters

STALE = CheckResult("linearizable", Verdict.INVALID, "an old value", signature=FailureSignature("stale read"))
LOST = replace(STALE, signature=FailureSignature("lost write"))
OUTAGE = CheckResult("service_recovers", Verdict.OUTAGE, "no write succeeded", signature=FailureSignature("no writes"))
UNDECIDED = CheckResult("linearizable", Verdict.ERROR, "the check did not end")
PROVEN = CaseEvent(0, "the checks", Verdict.INVALID, 0.0, violation=STALE, attempt="first")
SUSPECTED = CaseEvent(0, "the recovery phase", Verdict.OUTAGE, attempt="first")


@pytest.fixture
def search(tmp_path: Path) -> Search:
    return Search(SearchSpace().with_rounds([ROUNDS["longer_log"]]), CaseRunner(tmp_path), ((0, 0),))


def pool(event: CaseEvent, result: CaseResult | None = None) -> WorkerPool:
    """Return a worker that reports the event, and then returns the result or never ends."""
    future = Future[CaseResult]()
    if result:
        future.set_result(result)
    return WorkerPool(cast("Executor", SimpleNamespace(submit=lambda *_: future)), lambda _: 1, [event])


def run_once(search: Search, event: CaseEvent, attempt: str, result: CheckResult) -> None:
    list(search.run(pool(event, CaseResult(search.space.case_of(0), result, attempt=attempt))))


@pytest.fixture(autouse=True)
def no_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.search.explore.POLL_S", 0)


@pytest.mark.parametrize(
    ("attempt", "result", "kinds"),
    [
        ("retry", PASSED, ["stale read"]),
        ("retry", LOST, ["lost write", "stale read"]),
        ("first", UNDECIDED, ["stale read"]),
        ("first", OUTAGE, ["stale read", "no writes"]),
        ("first", LOST, ["lost write"]),
    ],
)
def test_only_an_equally_severe_result_of_its_attempt_replaces_a_violation(
    search: Search, attempt: str, result: CheckResult, kinds: list[str]
) -> None:
    run_once(search, PROVEN, attempt, result)
    assert search.result.signatures == kinds


def test_the_summary_explains_a_violation_whose_seed_has_passed(search: Search) -> None:
    run_once(search, PROVEN, "retry", PASSED)
    assert "1 attempt with a violation on a lost worker" in SearchReport(search, seconds=1).summary_text()


def test_the_summary_begins_with_the_earliest_of_the_worst_findings(search: Search) -> None:
    with closing(search.run(pool(PROVEN))) as batches:
        next(batches)
    run_once(search, PROVEN, "retry", replace(LOST, reason="a missing value"))
    text = SearchReport(search, seconds=1).text(Path("summary.html"), verbose=False)
    assert text.index("an old value") < text.index("a missing value")


def test_an_invalid_that_the_final_reads_rename_is_found_once(search: Search) -> None:
    run_once(search, PROVEN, "first", LOST)
    assert search.found == {"stale read"}


def outage(symptom: str, since_s: float, until_s: float) -> CheckResult:
    return replace(OUTAGE, signature=FailureSignature(symptom), at_s=since_s + 10, since_s=since_s, until_s=until_s)


def explained(seed: int, violation: CheckResult) -> list[CaseEvent]:
    reported = CaseEvent(seed, "the checks", violation.verdict, 0.0, violation=violation)
    return [reported, reported._replace(verdict="", explanation=f"evidence of seed {seed}")]


@pytest.mark.parametrize(
    ("final", "is_same"),
    [(outage("no leader", 1, 20), True), (outage("no leader", 30, 45), False), (replace(LOST, at_s=5), False)],
)
def test_an_outage_that_the_final_checks_rename_is_found_and_explained_once(
    search: Search, final: CheckResult, is_same: bool
) -> None:
    reported, explanation = explained(0, outage("no writes", 2, 13))
    workers = pool(reported, CaseResult(search.space.case_of(0), final))
    workers.events.append(explanation)
    list(search.run(workers))
    assert list(search.take_explanations()) == ["evidence of seed 0"]
    assert len(search.found) == (1 if is_same else 2)
    assert search.explained_seed(str(final.signature)) == (0 if is_same else None)


def test_a_violation_that_several_cases_report_at_once_is_explained_once(search: Search) -> None:
    workers = pool(CaseEvent(0, "longer_log"))
    workers.events.extend([*explained(0, OUTAGE), *explained(1, OUTAGE), *explained(2, STALE), *explained(3, OUTAGE)])
    with closing(search.run(workers)) as batches:
        next(batches)
    assert list(search.take_explanations()) == ["evidence of seed 0", "evidence of seed 2"]


def test_the_summary_has_the_outage_of_a_case_that_did_not_end_but_no_link(search: Search) -> None:
    reported, _ = explained(0, outage("no writes", 2, 17.3))
    with closing(search.run(pool(reported))) as batches:
        next(batches)
    page = SearchReport(search, seconds=1).write_page().read_text()
    assert "healthy majority: 15.3 s" in page
    assert "It has no report" in page
    assert "<a " not in page


@pytest.mark.parametrize(("event", "attempt"), [(SUSPECTED, "retry"), (PROVEN, "first")])
def test_a_pass_after_an_unconfirmed_violation_is_an_error(search: Search, event: CaseEvent, attempt: str) -> None:
    run_once(search, event, attempt, PASSED)
    assert search.result.verdict is Verdict.ERROR
    assert "seed 0 had a violation" in search.result.reason


def test_a_pass_clears_the_suspicion_of_its_own_attempt(search: Search) -> None:
    run_once(search, SUSPECTED, "first", PASSED)
    assert not search.result.violated


def test_an_interrupted_case_with_the_violation_of_another_raises_no_doubt(search: Search) -> None:
    repeated = CaseEvent(1, "the recovery phase", Verdict.INVALID, is_repeat=True)
    run_once(search, repeated, "first", STALE)
    assert not search.result.reason


@pytest.mark.parametrize("activity", ["longer_log", "the recovery phase"])
def test_a_search_that_is_overdue_waits_for_a_case_that_has_begun(search: Search, activity: str) -> None:
    workers = pool(CaseEvent(0, activity))
    workers.events.append(CaseEvent(1, "the checks", Verdict.OUTAGE, 0.0, violation=OUTAGE))
    with closing(search.run(workers, limit_s=-21)) as batches:
        polls = list(itertools.islice(batches, 2))
    assert len(polls) == 2


def test_a_search_that_ends_awaits_the_case_of_an_announced_finding(search: Search) -> None:
    search = Search(search.space, search.runner, ((0, 9),))
    futures = [Future[CaseResult]() for _ in range(3)]
    futures[1].set_result(CaseResult(search.space.case_of(1), LOST))
    executor = cast("Executor", SimpleNamespace(submit=lambda _run, _code, seed, *_: futures[seed]))
    batches = search.run(WorkerPool(executor, lambda _: 3, [PROVEN]))
    assert len(list(itertools.islice(batches, 3))) == 3

    futures[0].set_result(CaseResult(search.space.case_of(0), STALE, attempt="first"))
    assert len(list(batches)) == 1
    assert search.totals.interrupted == ((2, 2),)


def test_a_search_that_is_interrupted_in_its_first_case_says_that_none_has_finished(search: Search) -> None:
    with closing(search.run(pool(CaseEvent(0, "longer_log")))) as batches:
        next(batches)
    assert search.result.reason.startswith("too little was tested: no case has finished; ")


def test_a_case_counts_as_idle_until_its_next_activity(search: Search) -> None:
    workers = pool(CaseEvent(0, "longer_log", seconds=3, is_idle=True))
    with closing(search.run(workers)) as batches:
        next(batches)
        assert workers.idle == {0}
        workers.events.append(CaseEvent(0, "the recovery phase"))
        next(batches)
        assert not workers.idle


def test_a_violation_is_stored_before_it_can_be_printed(search: Search, tmp_path: Path) -> None:
    with closing(search.run(pool(PROVEN))) as batches:
        next(batches)
        assert read(search.result.file(tmp_path)).verdict is Verdict.INVALID


@pytest.mark.parametrize(
    ("error", "status"),
    [
        pytest.param(KeyboardInterrupt(), 130, id="Ctrl-C"),
        pytest.param(UserError("lost the scheduler"), 1, id="an error"),
        pytest.param(None, 1, id="no worker until the time limit"),
    ],
)
def test_a_violation_outlasts_the_end_of_its_search_and_a_resumed_pass(
    error: BaseException | None, status: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def capacity(running: int) -> int:
        if running and error:
            raise error
        return 0 if running else 1

    monkeypatch.setattr(CaseRunner, "workers", lambda _: nullcontext(replace(pool(PROVEN), capacity=capacity)))
    junit = tmp_path / "junit.xml"
    command = f"{SHORT_SEARCH} --seeds 1 --for 1ms --no-shrink --keep-going --json --junit {junit}"
    ended = bench(tmp_path, command)
    assert ended.exit_code == status, ended.output
    assert Path(json.loads(ended.stdout)["violation"]["file"]).exists()
    assert ElementTree.parse(junit).find(".//testcase[@name='stale read']/failure") is not None

    simulate_clusters(monkeypatch)
    resumed = bench(tmp_path, f"{command} --resume")
    assert "resuming search" in resumed.stderr
    assert json.loads(resumed.stdout)["summary"]["cases"] == {"VALID": 1}
    assert resumed.exit_code == 1


def test_the_case_of_a_worker_that_died_replays_its_violation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def die(*_: object) -> None:
        raise UserError("a worker process died")

    simulate_clusters(monkeypatch)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(CaseResult, "of", die)
        ended = bench(
            tmp_path, "explore --nodes 3 --seeds 1 --seeded-bug ack_on_append --rounds longer_log --black-box --json"
        )
    assert "a worker process died" in ended.stderr
    assert ended.exit_code == 1
    replayed = bench(tmp_path, f"replay --black-box {json.loads(ended.stdout)['violation']['file']}")
    assert replayed.exit_code == 1, replayed.output
