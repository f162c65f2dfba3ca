"""Environment errors are reported in one line, with a remedy."""

from __future__ import annotations

import errno
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.commands.main import cli
from tests.unit.bench.commands.refusals import error_of, status_of_error

ROOT = Path(__file__).parents[4]


@pytest.mark.parametrize("option", ["-O", "-OO"])
def test_bench_refuses_to_run_without_assertions(option: str) -> None:
    result = subprocess.run(
        [sys.executable, option, "-m", "bench", "list"], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert result.returncode == 2, result.stderr
    assert result.stdout == ""
    assert len(result.stderr.splitlines()) == 1
    assert "without assertions; unset PYTHONOPTIMIZE" in result.stderr


@pytest.mark.parametrize("command", [("status", "--all"), ("status",), ("up", "1")])
def test_missing_home_suggests_setting_home(
    command: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unknown(uid: int) -> None:
        raise KeyError(uid)

    for variable in ("HOME", "XDG_STATE_HOME", "XDG_CACHE_HOME", "BENCH_STATE_DIR"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path / "runs"))
    monkeypatch.setattr("pwd.getpwuid", unknown)
    assert error_of(*command).endswith("; set HOME to a writable folder")
    assert "set HOME" in CliRunner().invoke(cli, ["doctor", "--system", "konsul"]).output


def test_runs_folder_must_not_be_a_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "runs"
    file.touch()
    monkeypatch.setenv("BENCH_RUNS", str(file))
    assert error_of("explore") == (f"bench: cannot write to {file} (not a folder); set BENCH_RUNS to a writable folder")


def test_unusable_temp_folder_suggests_tmpdir(monkeypatch: pytest.MonkeyPatch) -> None:
    def none_usable(_: Path) -> str:
        raise FileNotFoundError(errno.ENOENT, "No usable temporary directory found")

    monkeypatch.setattr("bench.runs.store.runs_in", none_usable)
    assert error_of("runs").endswith("; set TMPDIR to a folder that can be written")


def test_a_bug_in_the_bench_keeps_its_traceback_and_does_not_exit_as_invalid(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.runs.store.runs_in", None)
    result = CliRunner().invoke(cli, ["runs"])
    assert result.exit_code == 2
    assert "Traceback" in result.stderr


@pytest.mark.parametrize("command", ["explore --nodes nan", "check x --for nan", "runs --prune 1 --json"])
def test_meaningless_options_are_refused(command: str) -> None:
    result = CliRunner().invoke(cli, command.split())
    assert result.exit_code == 2
    assert command.split()[-1] in result.stderr


@pytest.mark.parametrize(
    "command",
    [
        "replay dqlite_retry --disk=posix",
        "replay forget_vote --disk=ext4",
        "replay forget_vote --keep-all",
        "measure writes --fault=kill",
        "replay etcd_old_database --jobs=2",
        "replay dqlite_retry --repeat=2",
        "replay etcd_13766 --rounds=contention",
        "check last --for=1s",
        "check last --to jepsen --model=kv",
        "check last --to jepsen --system=etcd",
    ],
)
def test_an_option_that_would_have_no_effect_is_refused(command: str) -> None:
    result = CliRunner().invoke(cli, command.split())
    assert result.exit_code == status_of_error(command.split()[0])
    assert command.split()[-1].partition("=")[0] in result.stderr
