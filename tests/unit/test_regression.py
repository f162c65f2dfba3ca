"""Recorded behaviour that a refactoring must not change.

After an intended change, `pytest tests/unit/test_regression.py -n0 --long --regenerate` records it again.
Read the diff, and give the reason in the commit message.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from bench.core.case import Case
from bench.core.text.events import EVENTS
from bench.report.run_view import view_of
from bench.runs.runner import run_case
from bench.scenarios import known_bugs
from tests.marks import long_except
from tools.fuzz_node.cases import case_of
from tools.fuzz_node.simulation import record, simulate

DATA = Path(__file__).parent / "testdata" / "regression"
CASES = sorted((Path(known_bugs.__file__).parent / "cases").glob("*.json"))
SLOW = {"ack_last_index", "applied_index_split", "commit_past_prev", "deaf_leader", "no_prev_check", "vote_by_length"}
QUICK = [file for file in CASES if file.stem not in SLOW]

Compare = Callable[[str, str, object], None]


@pytest.fixture
def compare(request: pytest.FixtureRequest) -> Compare:
    """A function that compares a value with the one recorded in a file under a key."""

    def compare(file: str, key: str, value: object) -> None:
        recorded = json.loads((DATA / file).read_text())
        if request.config.getoption("--regenerate"):
            recorded[key] = value
            (DATA / file).write_text(json.dumps(recorded, indent=1) + "\n")
        assert value == recorded[key], key

    return compare


@pytest.mark.timeout(600)
@pytest.mark.parametrize("nodes", [3, 5])
@pytest.mark.parametrize("seeds", long_except([2], [2, 150]))
def test_each_seed_has_its_recorded_digest(nodes: int, seeds: int, compare: Compare) -> None:
    for seed in range(seeds):
        result = simulate(case_of(seed, nodes))
        assert result.violation is None, seed
        compare("digests.json", f"{nodes} nodes, seed {seed}", result.digest)


@pytest.mark.parametrize("file", long_except(QUICK, CASES), ids=lambda file: file.stem)
def test_a_seeded_bug_has_its_recorded_violation_and_explanation(file: Path, compare: Compare, tmp_path: Path) -> None:
    case = Case.from_json(file.read_bytes())
    run = run_case(case, runs=tmp_path, backend="simulated")
    needs_invariants = not run.verdict.is_violation
    assert known_bugs.BUGS[file.stem].needs_invariants == needs_invariants
    if needs_invariants:
        run = record(case, tmp_path)
    explanation = view_of(run.stored).explanation
    assert explanation is not None
    events = [
        f"{event.at_s:.4f} {event.kind} {','.join(sorted(event.who))} "
        f"terms={sorted(event.terms)} indexes={sorted(event.entries)}"
        for event in explanation.events
    ]
    result = explanation.result
    rule = result.rule or result.anomaly
    violated_rule = f"{result.check} ({rule})" if rule else result.check
    compare("bugs.json", file.stem, {"violation": violated_rule, "events": events})


@pytest.mark.parametrize("file", CASES, ids=lambda file: file.stem)
def test_the_fuzzer_detects_a_seeded_bug(file: Path) -> None:
    assert simulate(Case.from_json(file.read_bytes())).violation


def test_rewording_the_event_table_changes_neither_explanation_nor_digest(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def replay() -> object:
        run = record(Case.from_json(known_bugs.BUGS["vote_twice"].case_file.read_bytes()), tmp_path)
        explanation = view_of(run.stored).explanation
        assert explanation is not None
        return [event._replace(text="") for event in explanation.events], run.digest

    before = replay()
    for name, row in EVENTS.items():
        monkeypatch.setitem(EVENTS, name, row._replace(phrase=f"then {row.phrase.replace('{', '#{')}"))
    assert replay() == before
