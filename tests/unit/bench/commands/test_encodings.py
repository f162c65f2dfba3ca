"""Files and folders in other encodings than UTF-8."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.commands.main import cli
from bench.core.case import Case, PlannedRound, Rounds
from bench.replays import case_file
from bench.systems.config.reading import read
from faults.errors import UserError
from tests.unit.bench.commands.refusals import status_of_error
from tools.fuzz_node.cases import case_of

HISTORY = """{:process 0 :type :invoke :f :write :value "ü"}
{:process 0 :type :ok :f :write :value "ü"}
{:process 0 :type :invoke :f :read :value nil}
{:process 0 :type :ok :f :read :value "%s"}
"""
each_encoding = pytest.mark.parametrize(
    "encoding", ["utf-8-sig", "utf-16", "utf-16-be", "utf-16-le", "utf-32", "latin-1"]
)


@each_encoding
@pytest.mark.parametrize(("value_read", "status"), [("ü", 0), ("ö", 1)])
def test_history_has_the_same_verdict_in_any_encoding(
    tmp_path: Path, encoding: str, value_read: str, status: int
) -> None:
    (file := tmp_path / "history.edn").write_text(HISTORY % value_read, encoding, newline="\r\n")
    assert CliRunner().invoke(cli, f"check {file} --model register").exit_code == status


@each_encoding
def test_config_is_read_and_its_errors_located_in_any_encoding(tmp_path: Path, encoding: str) -> None:
    (file := tmp_path / "mydb.toml").write_text("command = 'prüfe'\n", encoding)
    assert read(file).command == "prüfe"
    file.write_text("command = 'prüfe'\nport = 1\n", encoding)
    with pytest.raises(UserError, match=r"mydb\.toml:2: "):
        read(file)


@each_encoding
def test_case_is_read_in_any_encoding(tmp_path: Path, encoding: str) -> None:
    case = case_of(1, 5)
    (file := tmp_path / "case.json").write_text(case.to_json().decode(), encoding)
    assert case_file.load(file) == case


@pytest.mark.parametrize(
    ("folder", "command"),
    [
        ("{}", "replay ack_on_append"),
        ("{}", "up 3 --detach --name latin1"),
        ("{}", "explore --seeds 1 --jobs 1"),
        (".", "replay case.json --rounds {}/mine.py --backend simulated"),
    ],
)
def test_path_that_is_not_utf8_is_refused_in_one_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, folder: str, command: str
) -> None:
    (tmp_path / (name := os.fsdecode(b"pr\xfcfung"))).mkdir()
    (tmp_path / name / "mine.py").write_text(
        "from bench.api import fault_round\n@fault_round\ndef idle(cluster): 'Nothing happens.'"
    )
    (tmp_path / "case.json").write_bytes(Case(body=Rounds(rounds=(PlannedRound("idle"),))).to_json())
    monkeypatch.chdir(tmp_path / folder.format(name))
    result = CliRunner().invoke(cli, command.format(name), env={"BENCH_RUNS": "runs"})
    (line,) = result.stderr.splitlines()
    assert result.exit_code == status_of_error(command.split()[0])
    assert "pr\\xfcfung" in line
    assert "is not UTF-8; rename" in line
