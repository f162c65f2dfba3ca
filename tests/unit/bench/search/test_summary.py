"""The summary of a search."""

from __future__ import annotations

from collections import Counter
from concurrent.futures import Executor, Future
from contextlib import closing
from dataclasses import replace
from itertools import islice
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from bench.checkers.fault_coverage import REAL_PARTITIONS
from bench.commands.explore.summary import SearchReport
from bench.core.case import Case, PlannedRound, Rounds
from bench.core.coverage import Coverage, RoundResult
from bench.core.timeline import RoundEnded
from bench.core.verdict import CheckResult, Verdict
from bench.runs.result import Run
from bench.scenarios.round_helpers import GETS_SNAPSHOT
from bench.scenarios.rounds import ROUNDS
from bench.search.case_result import CaseResult
from bench.search.case_runner import CaseRunner
from bench.search.cases import SearchSpace
from bench.search.context import CaseEvent
from bench.search.explore import Search
from bench.search.pool import WorkerPool
from bench.search.summary import SearchSummary, detection_phase
from bench.systems.spec import SystemSpec
from tests.unit.bench.cases import PASSED
from tests.unit.bench.searches import this_process

ROUND, POINTS = "kill_while_serving[kill]", ("create log", "remove log")
EXECUTED = (
    RoundEnded(2, 0, PlannedRound(ROUND, 0, POINTS[0]), "", POINTS, (("the call came", True),)),
    RoundEnded(5, 2, PlannedRound(ROUND, 1, POINTS[1]), "no majority served", POINTS),
)
COVERAGE = Coverage(
    injected=Counter(kill=3, pause=1),
    hit=Counter(kill=2),
    misses={"pause": "n1 was down"},
    rounds=EXECUTED,
    results=tuple(map(RoundResult, EXECUTED)),
    acknowledged=50,
    longest_outage=(2.5, ROUND),
)


@pytest.fixture
def search(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Search:
    monkeypatch.setattr(Run, "stored", SimpleNamespace(report="report.html"))
    return Search(
        SearchSpace(system=SystemSpec.parse("etcd")).with_rounds(ROUNDS.values()), CaseRunner(tmp_path), ((0, 9),)
    )


def run_once(search: Search, cases: list[list[CheckResult] | None], coverage: Coverage = COVERAGE) -> str:
    """Run cases at once that end with these findings, and return the summary. A case without findings never ends."""

    def submit(_: object, code: str, seed: int, *arguments: object) -> Future[CaseResult]:
        future = Future[CaseResult]()
        if results := cases[seed]:
            run = Run(search.runner.runs / str(seed), tuple(results), 1, None, coverage)
            future.set_result(CaseResult.of(search.space.case_of(seed), run))
        return future

    executor = cast("Executor", SimpleNamespace(submit=submit))
    list(search.run(WorkerPool(executor, lambda _: len(cases)), limit_s=0))
    return SearchReport(search, seconds=1).summary_text()


def test_a_fault_that_never_hit_is_listed_as_skipped(search: Search) -> None:
    run_once(search, [[PASSED]])
    assert search.result.verdict is Verdict.UNKNOWN
    assert SearchSummary(search).skip_reasons()["pause"] == "n1 was down"


def test_a_crash_point_is_tried_only_if_its_round_met_its_precondition(search: Search) -> None:
    assert "1 of 2 crash points tried" in run_once(search, [[PASSED]])
    (row,) = SearchSummary(search).rounds
    assert (row.round, row.executed, row.preconditions_met, row.seconds) == (ROUND, 2, 1, 5)


@pytest.mark.parametrize(
    ("first", "at_s", "where", "credited"),
    [
        ("longer_log", 6, "the recovery phase", []),
        ("longer_log", 4, ROUND, []),
        (ROUND, 6, "the recovery phase", [ROUND]),
    ],
)
def test_the_last_round_is_not_blamed_for_the_recovery_or_for_other_rounds(
    search: Search, first: str, at_s: float, where: str, credited: list[str]
) -> None:
    coverage = Coverage(rounds=(RoundEnded(2, 0, PlannedRound(first)), RoundEnded(5, 2, PlannedRound(ROUND))))
    run_once(search, [[CheckResult("check", Verdict.CRASH, "n2 exited", at_s)]], coverage)
    assert detection_phase(search.result.failures["check"]) == where
    assert [row.round for row in SearchSummary(search).rounds if row.found] == credited


@pytest.mark.parametrize("has_stand_in", [False, True])
def test_a_round_with_a_stand_in_counts_but_not_for_its_public_bugs(search: Search, has_stand_in: bool) -> None:
    name = "power_loss"
    ended = RoundEnded(2, 0, PlannedRound(name), observations=(("it read", True),), has_stand_in=has_stand_in)
    summary = run_once(search, [[PASSED]], Coverage(rounds=(ended,), results=(RoundResult(ended),)))
    assert search.result.preconditions_met == {name}
    assert ("a random node stood in for the leader in 1 kind of round" in summary) == has_stand_in
    for text in (
        SearchReport(search, seconds=1).summary_text(verbose=True),
        SearchReport(search, seconds=1).write_page().read_text(),
    ):
        assert (
            f"{'skipped' if has_stand_in else 'tested'}: nats_7564, zookeeper_2003; modelled on nats-server#7564"
            in text
        )
        assert ("for the leader; skipped: nats_7564" in text) == has_stand_in


def test_the_longest_outage_names_its_round(search: Search) -> None:
    run_once(search, [[PASSED]])
    assert f"2.5 s, in {ROUND}" in SearchReport(search, seconds=1).summary_text(verbose=True)


def test_the_rounds_and_the_longest_outage_add_up_over_a_resumed_search(search: Search) -> None:
    run_once(search, [[CheckResult("check", Verdict.CRASH, "n2 exited", 1)]])
    resumed = Search(search.space, search.runner, search.result.seeds, resume=True)
    resumed.to_run = ((1, 1),)
    text = run_once(resumed, [None, [PASSED]], replace(COVERAGE, longest_outage=(1.0, "other")))
    summary = SearchSummary(resumed)
    (row,) = summary.rounds
    assert (row.executed, row.completed, row.preconditions_met, row.seconds, row.found) == (4, 2, 2, 10, ("CRASH",))
    assert summary.longest_outage() == (2.5, ROUND)
    assert "rounds that met their precondition: 1 of 2" in text


@pytest.mark.parametrize("peers", ["peers", "peers over udp"])
def test_the_missing_faults_of_messages_are_listed_as_skipped(peers: str, tmp_path: Path) -> None:
    (tmp_path / "system.toml").write_text(f"""
        command = "true {{client}} {{peer}}"
        ports = {{ client = "clients", peer = "{peers}" }}
        put = {{ path = "/{{key}}", body = "{{value}}" }}
        get = {{ path = "/{{key}}" }}
    """)
    search = Search(
        SearchSpace(system=SystemSpec.parse(str(tmp_path))).with_rounds(ROUNDS.values()),
        CaseRunner(tmp_path),
        ((0, 9),),
    )
    skips = " ".join(SearchSummary(search).skip_reasons())
    assert "duplication and reordering of messages within a TCP connection" in skips
    assert ("delay, duplication and reordering of datagrams" in skips) == ("udp" in peers)


def test_an_unknown_case_at_the_time_limit_is_counted_with_its_rounds(search: Search) -> None:
    summary = run_once(search, [[PASSED], [CheckResult("outcome", Verdict.UNKNOWN, "n3 is stuck")]])
    assert "2 cases (1 passed, 1 without a verdict)" in summary
    assert "n3 is stuck" in summary
    assert SearchSummary(search).rounds[0].executed == 4
    assert SearchSummary(search).coverage.acknowledged == 2 * COVERAGE.acknowledged


def test_a_case_in_flight_at_an_invalid_is_counted_as_interrupted(search: Search) -> None:
    summary = run_once(search, [None, [CheckResult("outcome", Verdict.INVALID, "")]])
    assert "2 cases (1 failed, 1 interrupted)" in summary
    assert "interrupted cases are not counted" in summary


def test_a_check_that_only_some_cases_skip_is_counted(search: Search) -> None:
    met = CheckResult("recovery_check", Verdict.VALID, "all nodes restarted")
    skipped = CheckResult("recovery_check", Verdict.SKIPPED, "no restart")
    run_once(search, [[met], [PASSED, skipped, skipped], [met]])
    assert SearchSummary(search).skip_reasons()["recovery_check"] == "no restart (in 1 of 3 cases)"
    assert PASSED.check not in SearchSummary(search).skip_reasons()


def test_a_short_search_is_advised_to_go_on_before_anything_else(search: Search) -> None:
    summary = run_once(search, [[PASSED]])
    best, second, third, fourth, *_ = SearchSummary(search).best_changes()
    assert best.advice == "continue with --resume --for 10m"
    assert summary.endswith(f"1. {best}\n  2. {second}\n  3. {third}")
    assert str(fourth) in SearchReport(search, seconds=1).summary_text(verbose=True)


def lag(*, is_seen: bool) -> RoundEnded:
    return RoundEnded(2, 0, PlannedRound(ROUND), observations=((GETS_SNAPSHOT, is_seen),))


def failovers(*seconds: float, modifier: str = "") -> RoundEnded:
    return RoundEnded(2, 0, PlannedRound(ROUND, modifier=modifier), failovers_s=seconds)


@pytest.mark.parametrize(
    ("rounds", "advice"),
    [
        pytest.param([lag(is_seen=False)] * 2, "no lagging node reported or logged a snapshot in 2", id="no snapshot"),
        pytest.param([lag(is_seen=False)], "continue", id="one miss"),
        pytest.param([lag(is_seen=False), lag(is_seen=False), lag(is_seen=True)], "continue", id="one snapshot"),
        pytest.param([failovers(5, 6), failovers(9)], "a failover took 6.0 s (median of 3)", id="slow failovers"),
        pytest.param([failovers(6, 6)], "continue", id="too few failovers"),
        pytest.param([failovers(1, 1, 20)], "continue", id="one slow failover"),
        pytest.param([failovers(6, 6, 6, modifier="slow_links")], "continue", id="slowed by the bench"),
    ],
)
def test_settings_come_first_only_with_evidence(search: Search, rounds: list[RoundEnded], advice: str) -> None:
    assert f"1. {advice}" in run_once(search, [[PASSED]], Coverage(rounds=tuple(rounds)))


def test_a_search_that_is_interrupted_after_a_violation_says_so_and_is_not_valid(search: Search) -> None:
    never_ending = cast("Executor", SimpleNamespace(submit=lambda *_: Future()))
    workers = WorkerPool(never_ending, lambda _: 1, events=[CaseEvent(0, "the recovery phase", Verdict.OUTAGE)])
    with closing(search.run(workers)) as batches:
        next(batches)
    assert list(search.activities.describe()) == ["the recovery phase after OUTAGE"]
    assert search.result.verdict == Verdict.ERROR
    assert search.result.violated == ((0, 0),)
    assert "seed 0" in search.result.reason


def test_the_result_names_a_violation_whose_case_another_invalid_has_interrupted(search: Search) -> None:
    search.result.violated = ((1, 1),)
    assert "seed 1 had a violation" in run_once(
        search, [[CheckResult("linearizable", Verdict.INVALID, "a lost write")], None]
    )


def test_a_slow_search_is_advised_to_go_on_for_longer(search: Search) -> None:
    search.result.rounds_run = {spec.name: (1, 120.0) for spec in search.space.rounds[:-12]}
    assert search.result.continuation_advice == "continue with --resume --for 30m"


def test_a_search_without_seeds_left_is_not_advised_to_resume(search: Search) -> None:
    summary = run_once(search, [[PASSED]] * 10)
    assert "1. search again with --seeds 100 --for 10m" in summary
    assert "--resume" not in summary


def test_the_first_line_has_one_verdict_and_its_reason(search: Search) -> None:
    summary = run_once(search, [[PASSED]])
    assert summary.startswith("UNKNOWN too little was tested: ")
    assert "VALID" not in summary


@pytest.mark.parametrize(("passing", "first"), [(0, 'remove the cause of "no verdict"'), (5, "continue with --resume")])
def test_the_cause_of_many_missing_verdicts_is_the_first_advice(search: Search, passing: int, first: str) -> None:
    bypassed = [CheckResult("faults_hit", Verdict.ERROR, "n3->n2 was bypassed")]
    assert f"1. {first}" in run_once(search, [bypassed, *[[PASSED]] * passing])


class FourRounds(CaseRunner):
    """A runner in which each case runs the first four rounds of its order, and needs no cluster."""

    def run(self, case: Case, on_stored: object = None) -> CaseResult:
        assert self.search is not None
        assert isinstance(case.body, Rounds)
        executed = []
        for planned in islice(self.search.order(case.body, 0, lambda: True, self.search.executions, tuple), 4):
            self.search.events.append(CaseEvent(case.seed, planned.name))
            executed.append(RoundEnded(3, 0, planned))
        return CaseResult.of(case, Run(self.runs, (PASSED,), 1, None, Coverage(rounds=tuple(executed))))


def test_the_first_cluster_of_a_search_starts_without_a_fault(tmp_path: Path) -> None:
    space = SearchSpace(system=SystemSpec.parse("etcd")).with_rounds(ROUNDS.values())
    workers = this_process()
    list(Search(space, FourRounds(tmp_path), ((9001, 9002),)).run(workers))
    first_rounds = [(event.seed, event.activity) for event in workers.events[::4]]
    assert first_rounds == [(9002, "contention"), (9001, "start_in_partition")]


def test_a_resumed_search_goes_on_with_other_rounds(tmp_path: Path) -> None:
    space = SearchSpace(system=SystemSpec.parse("etcd")).with_rounds(ROUNDS.values(), nodes=3)
    executed: list[str] = []
    for _ in range(3):
        search = Search(space, FourRounds(tmp_path), ((0, 9),), resume=True)
        workers = this_process()
        list(search.run(workers, limit_s=0))
        assert search.activities.count_begun(ROUNDS) == 4
        executed += [event.activity for event in workers.events if ROUNDS[event.activity].place == "any"]
    assert len(executed) >= 8  # The other four open their cases.
    assert {name for name in executed if executed.count(name) > 1} <= {
        "overlapping_faults"
    }  # Its weight earns two runs.


class FirstRoundFails(CaseRunner):
    """A runner in which each case runs one round for 4 s, and that of seed 0 has an outage in `power_loss`."""

    points: tuple[str, ...] = ()

    def run(self, case: Case, on_stored: object = None) -> CaseResult:
        assert self.search is not None
        assert isinstance(case.body, Rounds)
        order = self.search.order(case.body, case.seed, lambda: True, self.search.executions, tuple)
        planned = next(planned for planned in order if ROUNDS[planned.name].place == "any")
        result = PASSED
        if case.seed == 0:
            planned = PlannedRound("power_loss", 0)
            result = CheckResult("liveness", Verdict.OUTAGE, "no writes", at_s=3, since_s=1)
        self.search.events.append(CaseEvent(case.seed, planned.name))
        self.search.events.append(CaseEvent(case.seed, planned.name, seconds=4))
        coverage = Coverage(rounds=(RoundEnded(4, 0, planned, points=self.points),))
        return CaseResult.of(case, Run(self.runs, (result,), 4, None, coverage))


class OneCrashPointFails(FirstRoundFails):
    points = ("create tmp", "sync tmp", "rename tmp snap", "sync .")


@pytest.mark.parametrize(
    ("runner", "returns_in"), [(FirstRoundFails, range(120, 200)), (OneCrashPointFails, range(90))]
)
def test_a_round_that_gave_a_finding_rests_and_then_runs_again(
    runner: type[CaseRunner], returns_in: range, tmp_path: Path
) -> None:
    space = SearchSpace(system=SystemSpec.parse("etcd")).with_rounds(ROUNDS.values(), nodes=3)
    workers = this_process()
    list(Search(space, runner(tmp_path), ((0, 199),)).run(workers))
    executions = [event.seed for event in workers.events if event.activity == "power_loss" and event.seconds is None]
    assert executions[1] in returns_in  # Two cores run about 200 rounds in ten minutes.


def test_caveats_stay_on_the_screen_and_only_verbose_lists_rounds_and_skips(search: Search) -> None:
    coverage = replace(COVERAGE, writes=10, verified_writes=4)
    summary = run_once(search, [[PASSED], [CheckResult("outcome", Verdict.UNKNOWN, "n3 is stuck")]], coverage)
    whole = SearchReport(search, seconds=1).summary_text(verbose=True)
    for caveat in ("40% of 20 writes verified", "n3 is stuck"):
        assert caveat in summary
    for detail in (ROUND, "pause: n1 was down"):
        assert detail not in summary
        assert detail in whole


def test_a_search_without_real_partitions_says_so_on_the_screen(search: Search) -> None:
    results = [PASSED, CheckResult(REAL_PARTITIONS, Verdict.SKIPPED, "cuts drop no packets")]
    assert run_once(search, [results, results]).count("note: cuts drop no packets") == 1
