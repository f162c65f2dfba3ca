"""The JSON and JUnit output of `explore` and `replay`."""

from __future__ import annotations

import json
import os
import subprocess
import xml.etree.ElementTree as ET
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.commands.explore.junit import JunitCase, writing_junit
from bench.commands.main import cli
from bench.core.verdict import CheckResult, Verdict
from tests.unit.bench.searches import FAILING_SEARCH, SHORT_SEARCH, simulate_clusters
from tools.fuzz_node.cases import case_of


def write_junit(file: Path, *cases: JunitCase) -> None:
    with writing_junit(file, lambda: cases):
        pass


def test_replay_prints_its_run_as_json(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path / "runs"))
    file = tmp_path / "case.json"
    file.write_bytes(case_of(0, 5, "commit_old_term").to_json())
    result = CliRunner().invoke(cli, ["replay", str(file), "--json"])
    document = json.loads(result.stdout)
    assert result.exit_code == 1
    assert document["verdict"] == "INVALID"
    assert document["digest"] in CliRunner().invoke(cli, ["replay", str(file)]).output
    assert [item["verdict"] for item in document["checks"] if item["check"] == "traces_follow_raft"]


def test_junit_counts_each_verdict(tmp_path: Path) -> None:
    write_junit(tmp_path / "junit.xml", *(JunitCase(verdict, verdict) for verdict in Verdict))
    (suite,) = ET.parse(tmp_path / "junit.xml").getroot()
    counted = {name: suite.get(name) for name in ("tests", "failures", "errors", "skipped")}
    assert counted == {"tests": "8", "failures": "4", "errors": "1", "skipped": "2"}


def test_junit_escapes_characters_invalid_in_xml(tmp_path: Path) -> None:
    message = "\x00 \x1b[31mred <&> ]]> \ufffe \ud800 😀"
    write_junit(tmp_path / "junit.xml", JunitCase("case", Verdict.ERROR, message=message))
    (error,) = ET.parse(tmp_path / "junit.xml").iter("error")
    assert error.get("message") == error.text == r"\x00 \x1b[31mred <&> ]]> \ufffe \ud800 😀"


@pytest.mark.parametrize("file", ["no/such/folder/junit.xml", ".", "file/junit.xml", ""])
def test_unwritable_junit_file_is_refused_before_running(
    file: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    simulate_clusters(monkeypatch)
    Path("file").touch()
    result = CliRunner().invoke(cli, f"{FAILING_SEARCH} --seeds 1 --junit '{file}'", env={"BENCH_RUNS": "runs"})
    assert result.exit_code == 2
    assert "cannot be written" in result.stderr
    assert not list(tmp_path.rglob("manifest.json"))


def test_junit_to_a_pipe_is_one_document(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    with subprocess.Popen(["cat", tmp_path / "pipe"], stdout=subprocess.PIPE) as reader:
        write_junit(tmp_path / "pipe", JunitCase("case", Verdict.VALID))
        assert ET.fromstring(reader.communicate()[0]).get("tests") == "1"


def test_the_junit_file_shows_an_error_until_the_command_ends(tmp_path: Path) -> None:
    """If the bench is killed, this is what remains."""
    file = tmp_path / "junit.xml"
    file.write_text("all is well")
    with writing_junit(file, list):
        assert ET.parse(file).getroot().get("errors") == "1"
    assert ET.parse(file).getroot().get("errors") == "0"


def test_the_junit_file_keeps_its_error_if_the_command_fails(tmp_path: Path) -> None:
    file = tmp_path / "junit.xml"
    with pytest.raises(KeyboardInterrupt), writing_junit(file, list):
        raise KeyboardInterrupt
    assert ET.parse(file).getroot().get("errors") == "1"


@pytest.mark.parametrize(
    ("command", "status", "types"),
    [
        (f"{SHORT_SEARCH} --seeds 1", 2, ["UNKNOWN"]),
        (f"{SHORT_SEARCH} --seeds 1", 0, []),
        (f"{FAILING_SEARCH} --seeds 1000 --no-shrink", 1, ["INVALID"]),
    ],
)
def test_junit_agrees_with_the_exit_status(
    command: str, status: int, types: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    simulate_clusters(monkeypatch)
    if types == ["UNKNOWN"]:
        simulate_clusters(monkeypatch, lambda _: CheckResult("outcome", Verdict.UNKNOWN, "too slow"))
    result = CliRunner().invoke(cli, f"{command} --junit junit.xml", env={"BENCH_RUNS": str(tmp_path)})
    (case,) = ET.parse("junit.xml").iter("testcase")
    assert result.exit_code == status
    assert [it.get("type") for it in case if it.get("message")] == types
