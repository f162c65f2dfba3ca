"""The effect of each verdict on a search and a replay."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from bench.core.case import Case
from bench.core.verdict import CheckResult, Verdict
from bench.replays import case_file
from bench.runs.runner import run_case
from bench.scenarios.known_bugs import BUGS
from bench.scenarios.rounds import ROUNDS
from bench.search.case_result import CaseResult
from bench.search.case_runner import CaseRunner
from bench.search.cases import SearchSpace
from bench.search.explore import Search
from bench.search.search_result import SearchResult
from bench.search.seeds import count, ranges_of
from tests.unit.bench.searches import this_process
from tools.fuzz_node.simulation import simulate


def search_with(monkeypatch: pytest.MonkeyPatch, runs: Path, results: str) -> SearchResult:
    """Search seeds that have these results in turn, such as "VALID CRASH:rule"."""

    def run(runner: CaseRunner, case: Case) -> CaseResult:
        verdict, _, rule = results.split()[case.seed].partition(":")
        return CaseResult(case, CheckResult(verdict.lower(), Verdict(verdict), "", rule=rule))

    monkeypatch.setattr(CaseRunner, "run", run)
    space = SearchSpace().with_rounds([ROUNDS["contention"]])
    search = Search(space, CaseRunner(runs), ranges_of(range(len(results.split()))))
    search.result.preconditions_met = frozenset({"contention"})
    list(search.run(this_process()))
    return search.result


@pytest.mark.parametrize(
    ("results", "verdict", "done", "unknown"),
    [
        ("VALID VALID", "VALID", 2, 0),
        ("OUTAGE CRASH VALID VALID", "CRASH", 4, 0),
        ("OUTAGE VALID UNKNOWN", "OUTAGE", 2, 1),
        ("CRASH INVALID VALID VALID", "INVALID", 2, 0),
        ("UNKNOWN VALID VALID VALID", "VALID", 3, 1),
        ("UNKNOWN VALID VALID", "UNKNOWN", 2, 1),
        ("ERROR VALID VALID VALID", "ERROR", 3, 1),
        ("ERROR OUTAGE", "OUTAGE", 1, 1),
    ],
)
def test_a_search_stops_only_at_invalid_and_counts_unknown_seeds(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, results: str, verdict: str, done: int, unknown: int
) -> None:
    result = search_with(monkeypatch, tmp_path, results)
    assert result.verdict.value == verdict
    assert count(result.done) == done
    assert count(result.unknown) == unknown


def test_a_search_has_one_entry_for_each_kind(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    result = search_with(monkeypatch, tmp_path, "CRASH:a OUTAGE CRASH:b CRASH:a")
    assert {kind: count(seeds) for kind, seeds in result.failing_seeds.items()} == {
        "crash (a)": 2,
        "crash (b)": 1,
        "outage": 1,
    }


@pytest.mark.parametrize("timeout_s", [8.0, 0.5])
@pytest.mark.long
def test_a_deaf_leader_is_an_outage_with_any_client_timeout(timeout_s: float, tmp_path: Path) -> None:
    case = case_file.load(BUGS["deaf_leader"].case_file)
    case = replace(case, settings=replace(case.settings, client_timeout_s=timeout_s))
    assert simulate(case).result.verdict is Verdict.OUTAGE
    assert run_case(case, runs=tmp_path, backend="simulated").verdict is Verdict.OUTAGE
    assert simulate(replace(case, seeded_bug=None)).result.verdict is Verdict.VALID
