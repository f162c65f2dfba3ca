"""The summary of a live search."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest

from bench import corpus
from bench.commands.summary import summary_text
from bench.core.case import Case
from bench.core.coverage import Coverage
from bench.core.verdict import Verdict
from bench.runs.runner import run_case
from bench.search.cases import SearchSpace
from bench.search.explore import Search
from bench.search.summary import summarise
from bench.search.trial import Trial
from bench.search.worlds import Live

COVERAGE = Coverage(
    played=Counter(crash=3, pause=1),
    hit=Counter(crash=2),
    misses={"pause": "n1 was down"},
    points_seen=frozenset({("kill", "create log"), ("kill", "sync log")}),
    points_tried=frozenset({("kill", "create log")}),
)


@pytest.fixture
def search(tmp_path: Path) -> Search:
    search = Search(SearchSpace(3, system="etcd", world="live"), Live(tmp_path), ((0, 9),))
    search.coverage = COVERAGE
    return search


def test_a_fault_that_never_hit_is_listed_as_not_tested(search: Search) -> None:
    summary = summarise(search, seconds=1)
    assert summary.verdict is Verdict.UNKNOWN
    assert summary.not_tested["pause"] == "n1 was down"
    assert any("1 more crash point" in gap for gap in summary.not_tested)
    assert "1 of 2 crash points tried" in summary_text(summary)


def test_only_faults_that_hit_are_credited_with_a_violation(search: Search, tmp_path: Path) -> None:
    case = Case.from_json((Path(corpus.__file__).parent / "cases" / "forget_vote.json").read_bytes())
    run = replace(run_case(case, runs=tmp_path, world="simulated"), coverage=COVERAGE)
    search.stored.append(Trial.of(case, run))
    found = {row.fault: row.found for row in summarise(search, seconds=1).faults}
    assert found == {"crash": (str(run.fingerprint),), "pause": ()}
