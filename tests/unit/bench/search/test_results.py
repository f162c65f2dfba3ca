"""The effect of each verdict on a search, a replay and shrinking."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from bench.core.case import Case
from bench.core.verdict import Finding, Verdict
from bench.runs import case_file
from bench.runs.runner import run_case
from bench.scenarios.known_bugs import BUGS
from bench.search.case_result import CaseResult, simulate
from bench.search.cases import SearchSpace
from bench.search.explore import Search
from bench.search.reductions import size
from bench.search.search_result import SearchResult
from bench.search.seeds import count, ranges_of
from bench.search.worlds import Simulated
from node.machine.kv import KeyValueStore
from tests.marks import long_except
from tests.unit.bench.cases import shorten_schedules
from tests.unit.bench.search.test_explore import as_node_code
from tests.unit.bench.search.test_search_result import bench


def search_with(monkeypatch: pytest.MonkeyPatch, runs: Path, results: str) -> SearchResult:
    """Search seeds that have these results in turn, such as "VALID CRASH:rule"."""

    def run(world: Simulated, case: Case) -> CaseResult:
        verdict, _, rule = results.split()[case.seed].partition(":")
        return CaseResult(case, Finding(verdict.lower(), Verdict(verdict), "", rule=rule), cpu_s=0.001)

    monkeypatch.setattr(Simulated, "run", run)
    search = Search(SearchSpace(3), Simulated(runs, jobs=1), ranges_of(range(len(results.split()))))
    with search.world.workers() as workers:
        list(search.run(workers))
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
    ],
)
def test_a_search_stops_only_at_invalid_and_counts_unknown_seeds(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, results: str, verdict: str, done: int, unknown: int
) -> None:
    result = search_with(monkeypatch, tmp_path, results)
    assert (result.verdict.value, count(result.done), count(result.unknown)) == (verdict, done, unknown)


def test_a_search_has_one_entry_for_each_kind(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    result = search_with(monkeypatch, tmp_path, "CRASH:a OUTAGE CRASH:b CRASH:a")
    assert {kind: count(seeds) for kind, seeds in result.failing_seeds.items()} == {
        "crash (a)": 2,
        "crash (b)": 1,
        "outage": 1,
    }


@pytest.mark.parametrize("verdict", long_except(["CRASH"], ["CRASH", "OUTAGE"]))
def test_a_crash_or_an_outage_is_shrunk_and_replayed(
    verdict: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def die(*_: object) -> None:
        raise KeyError

    if verdict == "CRASH":
        monkeypatch.setattr(KeyValueStore, "apply", as_node_code(die))
    shorten_schedules(monkeypatch, 1)
    flaw = "--flaw unconfirmed_reads" if verdict == "OUTAGE" else ""
    explored = bench(tmp_path, f"explore --jobs 1 --nodes 2 --seeds 1 --json {flaw}")
    violation = json.loads(explored.stdout)["violation"]
    assert (explored.exit_code, violation["verdict"]) == (3, verdict)
    assert size(case_file.load(Path(violation["file"]))).faults == 0
    replayed = bench(tmp_path, f"replay {violation['file']}")
    assert (replayed.exit_code, verdict in replayed.output) == (3, True)


@pytest.mark.parametrize("timeout_s", [8.0, 0.5])
@pytest.mark.long
def test_a_deaf_leader_is_an_outage_with_any_client_timeout(timeout_s: float, tmp_path: Path) -> None:
    case = case_file.load(BUGS["deaf_leader"].case_file)
    case = replace(case, settings=replace(case.settings, client_timeout_s=timeout_s))
    assert simulate(case).finding.verdict is Verdict.OUTAGE
    assert run_case(case, runs=tmp_path, world="simulated").verdict is Verdict.OUTAGE
    assert simulate(replace(case, flaw=None)).finding.verdict is Verdict.VALID
