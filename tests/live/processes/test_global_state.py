"""The bench leaves the process of a user's tests as it was."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from faults.processes.managed import launch
from faults.unpatched import reference_counted
from tests.forked import ROOT, run_pytest


@pytest.mark.usefixtures("toxiproxy")
def test_neither_the_imports_nor_a_cluster_change_the_global_state(tmp_path: Path) -> None:
    shutil.copy(Path(__file__).with_name("global_state.py"), tmp_path / "test_state.py")
    # Pytest's own log handlers differ between the collection and a test.
    argv = [sys.executable, "-m", "pytest", "-p", "bench.pytest_plugin", "-p", "no:logging"]
    env = {**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    env.pop("BENCH_RUNS", None)  # A stored run gets a report.
    result = subprocess.run(argv, cwd=tmp_path, env=env, capture_output=True, text=True, check=False)
    assert "2 passed" in result.stdout, result.stdout + result.stderr


@pytest.mark.usefixtures("toxiproxy")
def test_a_stopped_cluster_needs_no_garbage_collection_to_close_its_files(tmp_path: Path) -> None:
    tests = """
import gc, psutil, pytest
gc.disable()
counts = []

@pytest.mark.parametrize("number", range(2))
def test_cluster(cluster_factory, number):
    counts.append(psutil.Process().num_fds())
    cluster_factory(1).put("x", "1")

def test_the_second_left_nothing_open():
    assert psutil.Process().num_fds() == counts[1]
"""
    (tmp_path / "test_files.py").write_text(tests)
    output = run_pytest(tmp_path).stdout
    assert "3 passed" in output, output


def test_a_change_lasts_until_the_last_of_overlapping_blocks_ends() -> None:
    events = []

    @reference_counted
    def change() -> Iterator[None]:
        events.append("made")
        yield
        events.append("undone")

    with ExitStack() as second:
        with change():
            second.enter_context(change())
        assert events == ["made"]
    assert events == ["made", "undone"]


def test_a_child_starts_beside_another_although_the_clock_is_frozen(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("time.monotonic", lambda: 0.0)
    with ExitStack() as exits:
        for name in ("first", "second"):
            child = launch(signal.pause, (), name=name)
            exits.callback(child.kill)
            assert child.alive
