"""Shared folders are refused for live clusters, because correct systems crash in them."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.commands.main import cli
from bench.scenarios import test_basics
from faults.disk.file_system import why_unsuitable
from faults.errors import UserError
from tests.marks import require_program
from tests.runs import run_test


@pytest.fixture(params=[[], ["-o", "hard_remove"]], ids=["hides deleted files", "loses deleted files"])
def fuse(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
    """A folder on FUSE."""
    require_program("bindfs")
    source = tmp_path / "source"
    mounted = tmp_path / "mounted"
    source.mkdir()
    mounted.mkdir()
    argv = ["bindfs", "--no-allow-other", *request.param, source, mounted]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    if done.returncode:
        pytest.skip(f"FUSE cannot be mounted here: {done.stderr.strip()}")
    yield mounted
    subprocess.run(["fusermount", "-uz", mounted], check=True)


def test_a_local_folder_is_suitable_and_stays_empty(tmp_path: Path) -> None:
    assert why_unsuitable(tmp_path) is None
    assert list(tmp_path.iterdir()) == []


def test_a_folder_that_renames_open_files_like_nfs_is_unsuitable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Path, "unlink", lambda path: os.rename(path, path.with_name(".nfs0001")))  # noqa: PTH104
    assert "keeps a deleted file" in str(why_unsuitable(tmp_path))


def test_only_live_runs_are_refused_on_fuse(fuse: Path) -> None:
    with pytest.raises(UserError, match=f"cannot keep the data of nodes in {fuse}: .*; set BENCH_RUNS to"):
        run_test(test_basics.test_three_nodes, fuse)
    assert not (fuse / "three_nodes").exists()
    assert run_test(test_basics.test_three_nodes, fuse, backend="simulated").verdict.exit_status == 0


def test_doctor_reports_a_runs_folder_on_fuse(fuse: Path) -> None:
    result = CliRunner().invoke(cli, "doctor --system konsul", env={"BENCH_RUNS": str(fuse)})
    assert result.exit_code == 2
    assert "set BENCH_RUNS to" in " ".join(result.output.split())
