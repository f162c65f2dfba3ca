"""`replay` in virtual time."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest
from click.testing import CliRunner, Result

from bench.commands.main import cli
from bench.core.case import Case, NodeSettings, Settings
from bench.core.schedule import Clients, Schedule
from bench.core.verdict import Visibility
from bench.runs import store
from bench.search import case_runner
from faults.kinds import Kill
from tests.round_cases import FAILING, case_of
from tests.unit.bench.commands.refusals import status_of_error
from tests.unit.bench.searches import simulate_clusters

NODES = ("n1", "n2", "n3")
CASE = Case(
    settings=Settings(node=NodeSettings(start_s=0.0)),
    seed=4,
    seeded_bug="forget_term",
    body=Schedule(
        nodes=NODES,
        members=NODES,
        length_s=4.0,
        faults=(Clients(at_s=0.0, for_s=3.0, number=2), Kill(at_s=2.0, for_s=0.5, node="leader")),
    ),
)
CORRECT = msgspec.structs.replace(CASE, seeded_bug=None)


@pytest.fixture(autouse=True)
def runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path / "runs"))
    return tmp_path / "runs"


def bench(*arguments: str | Path) -> Result:
    return CliRunner().invoke(cli, list(map(str, arguments)))


def write_case(case: Case, folder: Path) -> Path:
    file = folder / "mine.json"
    file.write_bytes(case.to_json())
    return file


def test_a_failure_is_explained_and_recurs_with_the_same_digest(tmp_path: Path, runs: Path) -> None:
    for source in (write_case(CASE, tmp_path), "last"):
        result = bench("replay", source)
        assert result.exit_code == 1
        assert "events before the violation" in result.output
    first, second = store.runs_in(runs).runs
    assert first.manifest.digest == second.manifest.digest
    assert f"digest: {first.manifest.digest}" in result.output


def test_replay_keeps_the_original_visibility(tmp_path: Path, runs: Path) -> None:
    bench("replay", write_case(CASE, tmp_path), "--black-box")
    bench("replay", "last")
    assert [(run.manifest.name, run.manifest.visibility) for run in store.runs_in(runs).runs] == [
        ("mine", Visibility.BLACK_BOX)
    ] * 2


def test_repeat_runs_the_schedule_again(tmp_path: Path) -> None:
    result = bench("replay", write_case(CORRECT, tmp_path), "--repeat", "2")
    assert result.exit_code == 0
    assert "the schedule, 8 s on" in result.output


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("shrink CASE", "mine.json --shrink"),
        ("replay CASE --attempts 2", "--attempts is for real processes"),
        ("replay CASE --system etcd --backend simulated", "add --backend live"),
        ("replay gone.json", "gone.json: No such file"),
        ("replay last", "there is no run 'last'"),
        ("replay forget_vot", "`list --bugs` lists the bugs"),
    ],
)
def test_bad_input_is_refused_in_one_line(arguments: str, message: str, tmp_path: Path) -> None:
    result = bench(*arguments.replace("CASE", str(write_case(CORRECT, tmp_path))).split())
    assert result.exit_code == status_of_error(arguments.split()[0])
    assert len(result.output.splitlines()) == 1
    assert message in result.output


def test_a_schedule_becomes_a_test(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.pytest_plugin.runs.fetch", lambda *_: None)
    pytester.makepyfile(bench("show", write_case(CASE, pytester.path), "--as-test").stdout)
    result = pytester.runpytest("--disable-plugin-autoload", "-p", "bench.pytest_plugin")
    result.stdout.fnmatch_lines(["INVALID *", "*1 failed*"])


@pytest.mark.parametrize("options", [["--diagnose"], []])
def test_a_live_replay_diagnoses_only_on_request(
    options: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    simulate_clusters(monkeypatch)
    run_case = Mock(wraps=vars(case_runner)["run_case"])
    monkeypatch.setattr(case_runner, "run_case", run_case)
    case = case_of(FAILING, seeded_bug="ack_on_append")
    assert bench("replay", write_case(case, tmp_path), "--backend", "live", *options).exit_code == 1
    assert run_case.call_args.kwargs["diagnose"] == bool(options)
