"""The guard of the suite's budget, in a small suite of its own."""

from pathlib import Path

import pytest

from tests.forked import run_pytest

CONFTEST = """
import os
from tests import budget

def pytest_configure(config):
    del os.environ[budget.LOG_VARIABLE]
    budget.enforce(config, {{budget.CLUSTERS: {clusters}, budget.INTERPRETERS: {interpreters}}})
"""
TWO_INTERPRETERS = """
import subprocess, sys
from tests.forked import ROOT

def test_it():
    for code in ("import bench", "import bench", "import json"):
        subprocess.run(["/bin/sh", "-c", f'"$0" -c "{code}"', sys.executable], env={}, cwd=ROOT, check=True)
"""
DETACHED_CLUSTER = """
from bench.control.registry import STATE_DIR_VARIABLE
from tests.forked import run_bench

def test_it(monkeypatch, tmp_path):
    monkeypatch.setenv(STATE_DIR_VARIABLE, str(tmp_path))
    run_bench("up", 1, "--detach").check_returncode()
    run_bench("down")
"""


@pytest.mark.parametrize(("limit", "status"), [(2, pytest.ExitCode.OK), (1, pytest.ExitCode.TESTS_FAILED)])
def test_a_suite_fails_only_above_its_budget(tmp_path: Path, limit: int, status: int) -> None:
    (tmp_path / "conftest.py").write_text(CONFTEST.format(clusters=0, interpreters=limit))
    (tmp_path / "test_it.py").write_text(TWO_INTERPRETERS)
    done = run_pytest(tmp_path)
    assert f"started 0 live clusters (budget 0) and 2 new interpreters (budget {limit})" in done.stdout
    assert done.returncode == status


def test_a_cluster_counts_although_a_forked_command_detaches_it(tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text(CONFTEST.format(clusters=0, interpreters=1))
    (tmp_path / "test_it.py").write_text(DETACHED_CLUSTER)
    done = run_pytest(tmp_path)
    assert "started 1 live clusters (budget 0) and 1 new interpreters (budget 1)" in done.stdout
    assert "too many live clusters" in done.stdout
    assert "1 test_it.py" in done.stdout
