"""Loading and validation of case files."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from bench import SKIP
from bench.commands.main import cli
from bench.core.case import Case
from bench.core.schedule import Clients, Schedule
from bench.runs import store
from faults.kinds import Kill

CASE = Case(
    seed=4,
    body=Schedule(
        nodes=("n1", "n2", "n3"),
        members=("n1", "n2", "n3"),
        length_s=3.0,
        faults=(Clients(at_s=0.0, for_s=3.0, number=2), Kill(at_s=1.0, for_s=0.5, node="n2")),
    ),
)


@pytest.fixture(autouse=True)
def runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path / "runs"))
    return tmp_path / "runs"


def replay(file: Path) -> Result:
    return CliRunner().invoke(cli, ["replay", str(file)])


def test_replayed_case_is_stored_unchanged(tmp_path: Path, runs: Path) -> None:
    file = tmp_path / "mine.json"
    file.write_bytes(CASE.to_json())
    assert replay(file).exit_code == 0
    (run,) = store.runs_in(runs).runs
    assert run.case() == CASE
    assert run.manifest.name == "mine"


@pytest.mark.parametrize(
    ("was", "becomes", "message"),
    [
        (b'"konsul"', b'"paxos"', "there is no system 'paxos'; use konsul"),
        (b'"mixed"', b'"mixd"', "there is no workload 'mixd'; did you mean mixed?"),
        (b'"seed":4', b'"seeded_bug":"vote_twise"', "there is no seeded bug 'vote_twise'; did you mean vote_twice"),
        (b'"node":"n2"', b'"node":"n9"', "fault 1 (Kill) names n9"),
        (b'"fault":"Kill"', b'"fault":"Crush"', "'Crush'; there are Kill, Shutdown, PowerLoss"),
        (b'"at_s":1.0', b'"at_s":-1.0', "at body.faults[1].at_s: "),
        (b'"seed":4', b'"seed":4,"sead":4', "sead"),
        (b'"version":3', b'"version":1', "cannot read a case with version 1: this program reads version 3; rewrite"),
    ],
)
def test_invalid_case_is_refused_with_file_and_location(
    was: bytes, becomes: bytes, message: str, tmp_path: Path, runs: Path
) -> None:
    file = tmp_path / "mine.json"
    content = CASE.to_json()
    assert was in content
    file.write_bytes(content.replace(was, becomes))
    result = replay(file)
    assert result.exit_code == SKIP
    assert result.output.startswith(f"bench: {file}: ")
    assert len(result.output.splitlines()) == 1
    assert message in result.output
    assert not runs.exists()
