"""A user's tests on live clusters: failing with --cluster-keep, hanging, and cleanup."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest

from bench.core.timeline import FaultEnded, Killed, LinksUsed, Overloaded, ScenarioEnded, Status, ViewsPolled, select
from bench.core.verdict import Verdict
from bench.live.waiting import wait_until
from bench.runs import store
from bench.runs.checking import recheck
from bench.runs.store import RunState, StoredRun
from tests.docs import ROOT

PYTEST = ("pytest", "-p", "bench.pytest_plugin")
CONTENT = """
import time

def test_hangs(cluster_factory, monkeypatch):
    monkeypatch.setattr("bench.runs.specs.LIMIT_S", 1)
    cluster = cluster_factory()
    with cluster.run_clients(), cluster.network.isolated(cluster.wait_for_leader()):
        time.sleep(600)

def test_leaves_clients(cluster):
    cluster.start_clients()
    cluster.wait_for_writes(30)
    cluster.client("n1").put("k", "v")
"""


KEPT = """
from bench.api import Cluster
from faults.kinds import Pause
from faults.links import Link

def test_goes_wrong(cluster: Cluster) -> None:
    "It does not."
    old = cluster.put("k", "1")
    first, second = cluster.followers(old)
    with cluster.network.partitioned([old], [first, second]), cluster.network.delayed([Link(first, second)], 5):
        cluster.wait_until_faults_hit()
        with cluster.inject(Pause(second)):
            assert old == second, f"cut off is {old}, and paused {second}"

def test_comes_right(cluster: Cluster) -> None:
    "It goes on."
    cluster.wait_until_converged()
"""
"""The first scenario fails and keeps its cluster. The second shows that pytest continues."""


class Kept:
    """A `pytest --cluster-keep` process, and commands for its cluster."""

    def __init__(self, folder: Path, toxiproxy: Path) -> None:
        (folder / "mine.py").write_text(KEPT)
        variables = {"BENCH_STATE_DIR": str(folder / "state"), "BENCH_RUNS": str(folder / "runs")}
        self.folder = folder
        self.environment = {**os.environ, "PYTHONPATH": str(ROOT), "TOXIPROXY_SERVER": str(toxiproxy), **variables}
        self.program = self.start(*PYTEST, "mine.py", "--cluster-keep")

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        argv = [sys.executable, "-m", *arguments]
        pipe = subprocess.PIPE
        return subprocess.Popen(
            argv, cwd=self.folder, env=self.environment, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True
        )

    def output(self, *arguments: str) -> str:
        result = self.start("bench", *arguments)
        output, _ = result.communicate(timeout=60)
        assert result.returncode == 0, output
        return output

    def status(self) -> dict[str, Any]:
        return dict(json.loads(self.output("status", "--json")))

    def read_until(self, text: str) -> str:
        assert self.program.stdout is not None
        lines = iter(self.program.stdout.readline, "")
        read = []
        for line in lines:
            read.append(line)
            if text in line:
                break
        return "".join(read)

    def run(self) -> StoredRun:
        (folder,) = self.folder.glob("runs/test_goes_wrong/*")
        return store.read(folder)


@pytest.fixture
def kept(tmp_path: Path, toxiproxy: Path) -> Iterator[Kept]:
    session = Kept(tmp_path, toxiproxy)
    yield session
    session.program.kill()
    session.program.communicate()


@pytest.mark.long
def test_keep_leaves_failed_cluster_running_until_down(kept: Kept) -> None:
    output = kept.read_until("records nothing from here on")
    assert "mine.py:13 cut off is n" in output
    assert "python -m bench status\n" in output
    old, second = output.partition("cut off is ")[2].partition("\n")[0].split(", and paused ")
    status = kept.status()
    assert {row["node"]: row["state"] for row in status["nodes"]}[second] == "paused"
    assert {link for link, state in status["links"].items() if state == "cut (blackhole)"} == {
        link for link in status["links"] if old in link.split("->")
    }
    assert kept.output("heal").startswith("healed: ")
    kept.output("kill", old)
    kept.output("restart", old, "--wipe")
    assert kept.output("down").startswith("default is down; ended: n1, n2, n3, Toxiproxy\n")
    assert kept.run().state is RunState.ENDED, "down returns when the run is stored"
    rest, _ = kept.program.communicate(timeout=60)
    assert rest.startswith("taken down by: python -m bench down (pid ")
    assert "1 failed, 1 passed" in rest
    assert kept.program.returncode == 1
    timeline = kept.run().evidence().timeline
    assert not any(ended.targets for ended in select(timeline, FaultEnded)), "the heal is not recorded"
    assert not list(select(timeline, Killed))
    observations = Status | ViewsPolled | LinksUsed | Overloaded
    events = [record for record in timeline if not isinstance(record, observations)]
    assert isinstance(events[-1], ScenarioEnded)
    assert recheck(kept.run()).agrees
    assert not list((kept.folder / "state" / "clusters").glob("*.json"))


@pytest.mark.parametrize(
    ("number", "status", "text"),
    [
        ("INT", 1, "1 failed, 1 passed"),
        pytest.param("TERM", 2, "terminated; evidence in", marks=pytest.mark.long),
    ],
)
def test_signal_stops_kept_cluster_and_stores_run(kept: Kept, number: str, status: int, text: str) -> None:
    kept.read_until("records nothing from here on")
    processes = psutil.Process(kept.program.pid).children(recursive=True)
    kept.program.send_signal(signal.Signals[f"SIG{number}"])
    rest, _ = kept.program.communicate(timeout=60)
    assert kept.program.returncode == status, rest
    assert text in rest
    assert kept.run().manifest.verdict is Verdict.FAILED
    wait_until(lambda: not any(process.is_running() for process in processes), "all of it has ended")


@pytest.mark.parametrize(
    ("name", "status", "text"),
    [
        ("hangs", 1, "the test did not finish within 1 s"),
        ("leaves_clients", 0, "1 passed"),
    ],
)
def test_user_file_runs_and_leaves_no_processes(
    name: str, status: int, text: str, tmp_path: Path, toxiproxy: Path
) -> None:
    (tmp_path / "my_scenarios.py").write_text(CONTENT)
    result = subprocess.run(
        [sys.executable, "-m", *PYTEST, f"my_scenarios.py::test_{name}"],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(ROOT), "TOXIPROXY_SERVER": str(toxiproxy)},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert result.returncode == status, result.stdout + result.stderr
    assert text in result.stdout
    assert result.stderr == ""
    assert not [process for process in psutil.process_iter(["cwd"]) if process.info["cwd"] == str(tmp_path)]
