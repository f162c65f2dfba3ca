"""What the machine refuses is said in one line, with what to do about it."""

from __future__ import annotations

import errno
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.cli import cli

ROOT = Path(__file__).parents[4]


def said(*arguments: str) -> str:
    """The one line that the command ends with."""
    done = CliRunner().invoke(cli, arguments)
    (line,) = done.output.splitlines()
    assert done.exit_code == 2, done.output
    return line


@pytest.mark.parametrize("option", ["-O", "-OO"])
def test_without_assertions_nothing_is_judged(option: str) -> None:
    done = subprocess.run(
        [sys.executable, option, "-m", "bench", "list"], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert (done.returncode, done.stdout, len(done.stderr.splitlines())) == (2, "", 1), done.stderr
    assert "without assertions; unset PYTHONOPTIMIZE" in done.stderr


@pytest.mark.parametrize("command", [("clusters",), ("status",), ("up", "1"), ("doctor",), ("run", "three_nodes")])
def test_a_user_without_a_home_folder_is_told_to_set_one(
    command: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unknown(uid: int) -> None:
        raise KeyError(uid)

    for variable in ("HOME", "XDG_STATE_HOME", "XDG_CACHE_HOME", "BENCH_STATE_DIR"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("BENCH_RUNS", str(tmp_path / "runs"))
    monkeypatch.setattr("pwd.getpwuid", unknown)
    assert said(*command).endswith("; set HOME to a folder that can be written")


def test_runs_are_not_kept_in_a_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "runs"
    file.touch()
    monkeypatch.setenv("BENCH_RUNS", str(file))
    assert said("run", "three_nodes", "--world", "simulated") == (
        f"bench: cannot write to {file} (it is no folder); set BENCH_RUNS to a folder that can be written"
    )


def test_where_no_temporary_file_can_be_written_the_variable_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    def none_usable(_: Path) -> str:
        raise FileNotFoundError(errno.ENOENT, "No usable temporary directory found")

    monkeypatch.setattr("bench.runs.store.runs_in", none_usable)
    assert said("runs").endswith("; set TMPDIR to a folder that can be written")
