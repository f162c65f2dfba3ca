"""The JSON and JUnit output of `run`, `explore` and `replay`."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import xml.etree.ElementTree as ET
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from bench.commands.ci_output import JunitCase, writing_junit
from bench.commands.main import cli
from bench.core.verdict import Finding, Verdict
from bench.scenarios.known_bugs import BUGS
from tests.unit.bench.searches import FAILING_SEARCH, SHORT_SEARCH, simulate_clusters
from tools.fuzz_node.cases import case_of

FILE = """
import sys
from bench.api import *

print("loading")

@scenario(nodes=3)
def holds(cluster):
    'It holds.'
    print("playing")
    cluster.put("x", "1")
    cluster.wait_until_converged()

@scenario(nodes=3)
def breaks(cluster):
    'It breaks.'
    raise AssertionError("\\x00 \\x1b[31mred <&> ]]> \\ufffe \\U0001f600")

@scenario(nodes=3)
def raises(cluster):
    'It raises.'
    1 / 0

@scenario(nodes=3, needs=["clock_jump"])
def starves(cluster):
    'It starves.'

@scenario(nodes=3)
def stopped(cluster):
    'Somebody presses Ctrl-C.'
    raise KeyboardInterrupt

@scenario(nodes=3)
def after(cluster):
    'It comes later.'
"""

RunFile = Callable[..., Result]


@pytest.fixture
def run_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> RunFile:
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path / "runs"))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "mine.py").write_text(FILE)

    def run(names: str, *arguments: str) -> Result:
        scenarios = [f"mine.py::{name}" for name in names.split()]
        return CliRunner().invoke(cli, ["run", *scenarios, "--world", "simulated", *arguments])

    return run


def cases_in(file: Path) -> dict[str, ET.Element]:
    return {case.get("name", ""): case for case in ET.parse(file).getroot().iter("testcase")}


def test_json_lists_every_scenario_and_seed(run_file: RunFile, tmp_path: Path) -> None:
    result = run_file("holds breaks starves", "--seeds", "0,7", "--json")
    document: dict[str, Any] = json.loads(result.stdout)
    assert result.exit_code == 1
    assert (document["verdict"], document["interrupted"], document["world"]) == ("FAILED", False, "simulated")
    assert document["totals"] == {
        "VALID": 2,
        "FAILED": 2,
        "INVALID": 0,
        "CRASH": 0,
        "OUTAGE": 0,
        "UNKNOWN": 0,
        "SKIPPED": 1,
    }
    assert [(item["scenario"], item["seed"], item["verdict"]) for item in document["runs"]] == [
        ("holds", 0, "VALID"),
        ("holds", 7, "VALID"),
        ("breaks", 0, "FAILED"),
        ("breaks", 7, "FAILED"),
        ("starves", 0, "SKIPPED"),
    ]
    first = document["runs"][0]
    assert first["file"] == str(tmp_path / "mine.py")
    manifest = json.loads((Path(first["folder"]) / "manifest.json").read_text())
    assert (first["digest"], first["seconds"]) == (manifest["digest"], round(manifest["seconds"], 3))
    outcome: dict[str, Any] = {"check": "outcome", "verdict": "VALID", "reason": "It holds.", "details": []}
    outcome |= {"detected_by": None, "notes": [], "expected": []}
    assert outcome in first["findings"]
    detected_by = {item["check"]: item["detected_by"] for item in first["findings"]}
    assert detected_by["one_leader_at_a_time"] == "traces"


def test_scenario_output_and_progress_go_to_stderr(run_file: RunFile) -> None:
    result = run_file("holds", "--json")
    assert result.stdout.startswith("{")
    assert all(text in result.stderr for text in ("loading", "playing", "1 of 1 VALID"))


def test_replay_prints_its_run_as_json(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path / "runs"))
    file = tmp_path / "case.json"
    file.write_bytes(case_of(0, 5, "commit_old_term").to_json())
    result = CliRunner().invoke(cli, ["replay", str(file), "--json"])
    document = json.loads(result.stdout)
    assert (result.exit_code, document["verdict"]) == (1, "INVALID")
    assert document["digest"] in CliRunner().invoke(cli, ["replay", str(file)]).output
    assert [item["verdict"] for item in document["findings"] if item["check"] == "traces_follow_raft"]


def test_junit_has_a_test_case_per_scenario_and_seed(run_file: RunFile, tmp_path: Path) -> None:
    result = run_file("holds breaks raises starves", "--seeds", "3-4", "--junit", "junit.xml")
    assert result.exit_code == 1
    (suite,) = ET.parse(tmp_path / "junit.xml").getroot()
    counted = {name: suite.get(name) for name in ("name", "tests", "failures", "errors", "skipped")}
    assert counted == {"name": "simulated", "tests": "7", "failures": "2", "errors": "2", "skipped": "1"}
    cases = cases_in(tmp_path / "junit.xml")
    assert [element.tag for element in cases["holds, seed 3"]] == ["system-out"]
    failure, error, skipped = (cases[name][0] for name in ("breaks, seed 4", "raises, seed 3", "starves, seed 3"))
    assert (failure.tag, error.tag, skipped.tag) == ("failure", "error", "skipped")
    assert "timeline, in seconds" in (failure.text or "")
    assert "ZeroDivisionError" in (error.text or "")
    assert "simulated nodes have no wall clock" in skipped.get("message", "")
    folder = (cases["breaks, seed 4"].findtext("system-out") or "").removeprefix("evidence in ")
    assert json.loads((Path(folder) / "manifest.json").read_text())["plan"]["seed"] == 4


def test_junit_escapes_characters_invalid_in_xml(run_file: RunFile, tmp_path: Path) -> None:
    run_file("breaks", "--junit", "junit.xml")
    (case,) = cases_in(tmp_path / "junit.xml").values()
    assert r"\x00 \x1b[31mred <&> ]]> \ufffe 😀" in (case[0].get("message") or "")
    assert r"\x00 \x1b[31mred <&> ]]> \ufffe 😀" in (case[0].text or "")


def test_junit_escapes_lone_surrogates(tmp_path: Path) -> None:
    case = JunitCase("live", "kill_leader", Verdict.UNKNOWN, message="half: \ud800")
    with writing_junit(tmp_path / "junit.xml", "run", lambda: [case]):
        pass
    assert rb'message="half: \ud800"' in (tmp_path / "junit.xml").read_bytes()


def test_interrupted_run_reports_partial_results(run_file: RunFile, tmp_path: Path) -> None:
    result = run_file("holds stopped after", "--junit", "junit.xml", "--json")
    document = json.loads(result.stdout)
    assert (result.exit_code, document["interrupted"], document["verdict"]) == (130, True, "UNKNOWN")
    assert [(item["scenario"], item["verdict"], item.get("error")) for item in document["runs"]] == [
        ("holds", "VALID", None),
        ("stopped", "UNKNOWN", "interrupted"),
        ("after", "UNKNOWN", "not run: interrupted"),
    ]
    cases = cases_in(tmp_path / "junit.xml")
    errors = {name: error.get("message") for name, case in cases.items() for error in case.iter("error")}
    assert errors == {"stopped, seed 0": "interrupted", "after": "not run: interrupted"}
    assert "1 of 1 VALID" in result.stderr
    assert "not run: after" in result.stderr


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_sigterm_and_sighup_act_like_ctrl_c(number: signal.Signals, run_file: RunFile, tmp_path: Path) -> None:
    raised = f"__import__('signal').raise_signal({int(number)})"
    (tmp_path / "mine.py").write_text(FILE.replace("raise KeyboardInterrupt", raised))
    result = run_file("holds stopped after", "--junit", "junit.xml", "--json")
    assert (result.exit_code, json.loads(result.stdout)["interrupted"]) == (128 + number, True)
    assert cases_in(tmp_path / "junit.xml").keys() == {"holds, seed 0", "stopped, seed 0", "after"}
    assert result.stderr.endswith(f"bench: interrupted by {number.name}\n")


@pytest.mark.parametrize("handler", ["pass", "raise AssertionError", "raise ViolationError('x', 'y')"])
def test_scenario_cannot_swallow_a_signal(handler: str, run_file: RunFile, tmp_path: Path) -> None:
    swallows = f"try:\n        import signal; signal.raise_signal(15)\n    except BaseException:\n        {handler}"
    imported = "from bench.core.errors import ViolationError\n"
    (tmp_path / "mine.py").write_text(imported + FILE.replace("raise KeyboardInterrupt", swallows))
    result = run_file("stopped after", "--json")
    assert (result.exit_code, json.loads(result.stdout)["verdict"]) == (143, "UNKNOWN")


def test_failure_to_start_is_reported_as_an_error(
    run_file: RunFile, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TOXIPROXY_SERVER", str(tmp_path / "nowhere"))
    result = CliRunner().invoke(cli, ["run", "three_nodes", "--junit", "junit.xml", "--json"])
    assert (result.exit_code, len(result.stderr.splitlines())) == (2, 1), result.stderr
    document = json.loads(result.stdout)
    (only,) = document["runs"]
    assert (document["verdict"], only["scenario"]) == ("UNKNOWN", "three_nodes")
    assert "nowhere" in only["error"]
    assert ET.parse(tmp_path / "junit.xml").getroot().get("errors") == "1"


@pytest.mark.parametrize("file", ["no/such/folder/junit.xml", ".", "mine.py/junit.xml", ""])
def test_unwritable_junit_file_is_refused_before_running(file: str, run_file: RunFile, tmp_path: Path) -> None:
    result = run_file("holds", "--junit", file)
    assert (result.exit_code, len(result.stderr.splitlines())) == (2, 1), result.output
    assert "cannot be written" in result.stderr
    assert not list(tmp_path.glob("runs/*/*"))


def test_junit_to_a_pipe_is_one_document(run_file: RunFile, tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    with subprocess.Popen(["cat", tmp_path / "pipe"], stdout=subprocess.PIPE) as reader:
        assert run_file("holds", "--junit", "pipe").exit_code == 0
        assert ET.fromstring(reader.communicate()[0]).get("tests") == "1"


def test_initial_junit_file_marks_scenarios_as_not_run(run_file: RunFile, tmp_path: Path) -> None:
    """If the bench is killed, this is what remains."""
    (tmp_path / "junit.xml").write_text("all is well")
    (tmp_path / "mine.py").write_text(
        FILE + "\n@scenario(nodes=3)\ndef looks(cluster):\n    'It looks.'\n"
        "    assert 'not run: the bench was killed' in open('junit.xml').read()\n"
    )
    assert run_file("looks", "--junit", "junit.xml").exit_code == 0
    assert (tmp_path / "junit.xml").read_text().startswith("<?xml")


@pytest.mark.parametrize(
    ("command", "status", "types"),
    [
        (f"{SHORT_SEARCH} --seeds 1", 2, ["UNKNOWN"]),
        (f"{SHORT_SEARCH} --seeds 1", 0, []),
        (f"{FAILING_SEARCH} --no-shrink", 1, ["INVALID"]),
        ("replay case.json", 1, ["INVALID"]),
        ("replay missing.json", 2, ["UNKNOWN"]),
    ],
)
def test_junit_of_explore_and_replay_agrees_with_the_exit_status(
    command: str, status: int, types: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    simulate_clusters(monkeypatch)
    if types == ["UNKNOWN"]:
        simulate_clusters(monkeypatch, lambda _: Finding("outcome", Verdict.UNKNOWN, "too slow"))
    Path("case.json").write_bytes(BUGS["forget_vote"].case_file.read_bytes())
    result = CliRunner().invoke(cli, f"{command} --junit junit.xml", env={"BENCH_RUNS": str(tmp_path)})
    (case,) = ET.parse("junit.xml").iter("testcase")
    assert (result.exit_code, [it.get("type") for it in case if it.get("message")]) == (status, types)
