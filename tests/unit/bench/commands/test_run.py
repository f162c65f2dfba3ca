"""The output of `run` in the simulator."""

from __future__ import annotations

import itertools
import json
import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.api import Cluster, Finding, Verdict, scenario
from bench.cluster.scenario import Scenario, scenarios_of
from bench.commands import run
from bench.commands.main import cli
from bench.core.capabilities import NOT_SIMULATED
from bench.rounds import ROUNDS
from bench.runs import store
from bench.runs.runner import Run
from bench.runs.scenario_files import SCENARIOS


@scenario(nodes=3)
def doomed(_: Cluster) -> None:
    """Always fails."""
    raise AssertionError("it was not to be")


@pytest.fixture
def unstored(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let `run` show runs that are not on disk."""
    monkeypatch.setattr(run, "write_report", lambda _: None)
    monkeypatch.setattr(run, "explain_on_screen", lambda failed: f"why {failed.folder.name}")


def test_summary_lists_folders_of_failed_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path))
    monkeypatch.setitem(SCENARIOS, "doomed", scenarios_of(doomed)[0])
    result = CliRunner().invoke(cli, ["run", "three_nodes", "doomed", "--world", "simulated", "--seeds", "0-1"])
    *_, summary, folder, title, first, second = result.output.splitlines()
    assert (result.exit_code, summary.partition(";")[0], folder) == (1, "2 of 4 VALID", f"  {tmp_path}")
    assert title.split()[:2] == ["FAILED", "doomed:"]
    for seed, kept in enumerate((first, second)):
        manifest = store.read(Path(kept.strip())).manifest
        assert (manifest.verdict, manifest.plan.seed) == (Verdict.FAILED, seed)
    assert [stored.report.exists() for stored in store.runs_in(tmp_path).runs] == [True] * 4


def test_too_few_nodes_are_refused() -> None:
    result = CliRunner().invoke(cli, ["run", "three_nodes", "--nodes", "2", "--world", "simulated"])
    assert (result.exit_code, "needs at least 3 nodes" in result.output) == (2, True)


@pytest.mark.usefixtures("unstored")
def test_summary_truncates_many_failures(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    numbers = itertools.count()

    def one_in_two(*_: object, **__: object) -> Run:
        verdict = Verdict.UNKNOWN if next(numbers) % 2 else Verdict.VALID
        return Run("three_nodes", tmp_path, (Finding("outcome", verdict, ""),), 0.001, None)

    monkeypatch.setenv("BENCH_RUNS", str(tmp_path))
    monkeypatch.setattr(run, "run_scenario", one_in_two)
    result = CliRunner().invoke(cli, ["run", "three_nodes", "--world", "simulated", "--seeds", "0-999"])
    assert result.exit_code == 2
    _, _, summary = result.output.partition("500 of 1000 VALID")
    lines = summary.splitlines()[2:]
    assert (len(lines), lines[-1]) == (run.MAX_LISTED + 2, f"and {500 - run.MAX_LISTED} more")
    seeds = "1, 3, 5, 7, 9, 11, 13, 15, 17, 19 and 490 more"
    assert f"UNKNOWN    1.0 s  three_nodes: 500 of 1000 seeds were UNKNOWN: {seeds}\n" in result.output


@pytest.mark.usefixtures("unstored")
def test_only_first_failing_seed_is_explained(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    verdicts = {2: Verdict.UNKNOWN, 5: Verdict.INVALID, 6: Verdict.INVALID, 7: Verdict.INVALID}

    def fake_run(*_: object, seed: int, **__: object) -> Run:
        return Run("a", tmp_path / str(seed), (Finding("outcome", verdicts.get(seed, Verdict.VALID), ""),), 0.1, None)

    monkeypatch.setenv("BENCH_RUNS", str(tmp_path))
    monkeypatch.setattr(run, "run_scenario", fake_run)
    result = CliRunner().invoke(cli, ["run", "three_nodes", "--world", "simulated", "--seeds", "0,2,5-9,20"])
    assert result.output.splitlines()[:2] == [
        "why 2",
        "INVALID    0.8 s  three_nodes: 3 of 8 seeds were INVALID: 5-7; 1 of 8 seeds were UNKNOWN: 2",
    ]
    assert result.exit_code == 1


@pytest.mark.usefixtures("unstored")
def test_patterns_and_all_select_scenarios(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fake_run(scenario: Scenario, **_: object) -> Run:
        return Run(scenario.name, tmp_path, (Finding("outcome", Verdict.VALID, ""),), 0.0, None)

    monkeypatch.setenv("BENCH_RUNS", str(tmp_path))
    monkeypatch.setattr(run, "run_scenario", fake_run)
    for names, count in (
        (["all"], len(SCENARIOS) + len(ROUNDS)),
        (["split_brain[*hold]", "split_brain[two_halves*"], 15),
    ):
        result = CliRunner().invoke(cli, ["run", *names, "--world", "simulated"])
        assert f"{count} of {count} VALID" in result.output
        listed = CliRunner().invoke(cli, ["list", "--all", *names])
        assert len(listed.output.splitlines()) == count + 1


def test_flaw_is_detected_and_stored_in_manifest(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path))
    arguments = ["run", "kill_leader", "--world", "simulated", "--flaw", "commit_old_term"]
    result = CliRunner().invoke(cli, arguments)
    assert (result.exit_code, "traces_follow_raft" in result.output) == (1, True), result.output
    (run,) = store.runs_in(tmp_path).runs
    assert run.manifest.plan.flaw == "commit_old_term"


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--world", "simulated", "--seeds", "x"], "invalid seed 'x'"),
        (["--world", "simulated", "--seeds", "9-0"], "invalid seed '9-0'"),
        (["--world", "simulated", "--seeds", "0-" + "9" * 5000], "invalid seed"),
        (["--world", "simulated", "--seeds", "0,,5"], "invalid seed ''; write a range such as 0-99"),
        (["--world", "simulated", "--flaw", "vote_twise"], "there is no flaw 'vote_twise'; did you mean vote_twice"),
        (["--json", "--keep"], "--keep is interactive and conflicts with --json"),
        (["--world", "simulated", "--keep"], "--keep is for real processes"),
        (["--world", "simulated", "--limit", "0s"], "--limit must be positive"),
        (["--world", "simulated", "--limit", "soon"], "'soon' is not a duration"),
        (["--world", "simulated", "--seeds", "0"], "--seeds 0 selects nothing"),
        (["--seeds", "0-9"], "real processes have no seed"),
        (["no_such.py", "--world", "simulated"], "no_such.py does not exist"),
        (["kil_leader"], "did you mean kill_leader"),
        (["xyz*"], "there is no scenario 'xyz*'. See: python -m bench list"),
        (["--system", "paxos"], "there is no system 'paxos'; use konsul"),
    ],
)
def test_invalid_options_are_refused_in_one_line(
    arguments: list[str], message: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path / "runs"))
    result = CliRunner().invoke(cli, ["run", "three_nodes", *arguments])
    assert (result.exit_code, message in result.output, len(result.output.splitlines())) == (2, True, 1), result.output
    assert not (tmp_path / "runs").exists()


def test_unsupported_flaw_skips_scenario_with_reason(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path))
    monkeypatch.setitem(NOT_SIMULATED, "flaws", "nobody knows how to break it")
    result = CliRunner().invoke(cli, ["run", "kill_leader", "--world", "simulated", "--flaw", "forget_vote"])
    assert result.exit_code == 0
    assert re.search(r"SKIPPED +[\d.]+ s  kill_leader; flaws: nobody knows how to break it", result.output)


def test_list_groups_families_unless_all_is_given() -> None:
    short, whole = (CliRunner().invoke(cli, ["list", *more]).output for more in ([], ["--all"]))
    assert "split_brain (27)" in short
    assert "split_brain[two_halves-both_ways-hold]" in whole
    assert len(whole.splitlines()) == len(SCENARIOS) + len(ROUNDS) + 1


@pytest.mark.parametrize(
    ("option", "seeds"),
    [("--seeds 3", [0, 1, 2]), ("--seeds 1", [0]), ("--seeds 3-3", [3]), ("--seeds 3,5", [3, 5])],
)
def test_a_lone_number_of_seeds_is_a_count_as_in_explore(tmp_path: Path, option: str, seeds: list[int]) -> None:
    runner = CliRunner(env={"BENCH_RUNS": str(tmp_path)})
    assert runner.invoke(cli, f"run three_nodes --world simulated {option}").exit_code == 0
    assert sorted(run["seed"] for run in json.loads(runner.invoke(cli, "runs --json").stdout)) == seeds
