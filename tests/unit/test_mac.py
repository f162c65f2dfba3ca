"""Without Linux, the simulator and the checks work, and everything live says how to get Linux.

On Linux these tests imitate macOS. The workflow also runs them on a real one.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.docs import ROOT

ADVICE = "live clusters need Linux, and this is macOS; use the dev container or a VM (see docs/guides/install.md)"
IMPORT_ALL_COMMANDS = "from bench.commands.main import *; [cli.get_command(None, name) for name in COMMANDS]"
TEST = "def test_put(cluster):\n    cluster.put('price', '12')\n"

Python = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> Python:
    """A function that runs Python as on a Mac, in a folder that has test_put.py."""
    folder = tmp_path_factory.mktemp("mac")
    (folder / "test_put.py").write_text(TEST)
    if sys.platform == "linux":
        shutil.copy(Path(__file__).with_name("like_mac.py"), folder / "sitecustomize.py")
    environment = {
        **os.environ,
        "PYTHONPATH": os.pathsep.join((str(folder), str(ROOT))),
        "BENCH_RUNS": str(folder / "runs"),
        "BENCH_STATE_DIR": str(folder / "state"),
        "COLUMNS": "200",
        "PYTEST_ADDOPTS": "-p no:hypothesispytest",  # It imports trio, which chooses epoll by `sys.platform`.
    }

    def run(*arguments: str) -> subprocess.CompletedProcess[str]:
        argv = [sys.executable, *arguments]
        return subprocess.run(argv, cwd=folder, env=environment, capture_output=True, text=True, check=False)

    return run


def bench(python: Python, command: str) -> subprocess.CompletedProcess[str]:
    return python("-m", "bench", *command.split())


def test_every_command_can_be_imported(python: Python) -> None:
    assert python("-c", IMPORT_ALL_COMMANDS).stderr == ""


def test_a_simulated_run_can_be_listed_checked_and_shown(python: Python) -> None:
    for command in ("list", "run kill_leader --world simulated", "check last", "show last"):
        done = bench(python, command)
        assert done.returncode == 0, done.stderr
        assert ("kill_leader" if command == "list" else "VALID") in done.stdout


def test_a_simulated_search_has_worker_processes(python: Python) -> None:
    done = bench(python, "explore --world simulated --nodes 2 --seeds 0-1 --jobs 2")
    assert (done.returncode, "Traceback" in done.stderr) == (0, False), done.stderr


def test_doctor_says_how_to_get_linux(python: Python) -> None:
    done = bench(python, "doctor")
    assert (done.returncode, done.stderr) == (2, "")
    assert ADVICE in done.stdout


@pytest.mark.parametrize("command", ["up 3", "run kill_leader --world live", "explore --system etcd", "kill leader"])
def test_a_live_command_says_how_to_get_linux(python: Python, command: str) -> None:
    done = bench(python, command)
    assert (done.returncode, done.stdout, done.stderr) == (2, "", f"bench: {ADVICE}\n")


def test_a_test_passes_in_the_simulator_and_fails_live(python: Python) -> None:
    run_test = ("-m", "pytest", "-p", "bench.pytest_plugin", "test_put.py")
    assert python(*run_test, "--cluster-world", "simulated").returncode == 0
    live = python(*run_test)
    assert live.returncode == 1
    assert ADVICE in live.stdout


def test_the_integration_tests_are_skipped_with_the_advice(python: Python) -> None:
    done = python("-m", "pytest", "-n0", str(ROOT / "tests/integration/test_three_nodes.py"))
    assert done.returncode == 0, done.stdout
    assert done.stdout.count(ADVICE) == 1
