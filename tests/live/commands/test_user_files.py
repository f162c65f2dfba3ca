"""A user's tests on live clusters: failing with --cluster-keep, hanging, and cleanup."""

from __future__ import annotations

import signal

import psutil
import pytest

from bench.backends.live.waiting import wait_until
from bench.core.timeline import FaultEnded, Killed, LinksUsed, Overloaded, ScenarioEnded, Status, ViewsPolled, select
from bench.core.verdict import Verdict
from bench.runs import store
from bench.runs.checking import recheck
from bench.runs.store import RunState, StoredRun
from tests.forked import Process
from tests.live.terminal import Terminal, bench, final_output, wait_for_output, wait_until_unused

PYTEST = ("pytest", "-p", "bench.pytest_plugin")
IS_KEPT = "records nothing from here on\n"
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


@pytest.fixture
def kept(terminal: Terminal) -> Process:
    """A pytest that has stopped at the failure."""
    (terminal.folder / "mine.py").write_text(KEPT)
    process = terminal.start(*PYTEST, "mine.py", "--cluster-keep")
    wait_for_output(process, IS_KEPT)
    return process


def kept_run(terminal: Terminal) -> StoredRun:
    (folder,) = terminal.folder.glob("runs/test_goes_wrong/*")
    return store.read(folder)


@pytest.mark.long
def test_keep_leaves_failed_cluster_running_until_down(terminal: Terminal, kept: Process) -> None:
    output = kept.stdout()
    assert "mine.py:13 cut off is n" in output
    assert "python -m bench status\n" in output
    old, second = output.partition("cut off is ")[2].partition("\n")[0].split(", and paused ")
    status = terminal.status()
    assert {row["node"]: row["state"] for row in status["nodes"]}[second] == "paused"
    assert {link for link, state in status["links"].items() if state == "cut (blackhole)"} == {
        link for link in status["links"] if old in link.split("->")
    }
    assert bench(terminal, "heal").startswith("healed: ")
    bench(terminal, f"kill {old}")
    bench(terminal, f"restart {old} --wipe")
    assert bench(terminal, "down").startswith("stopped the cluster default: n1, n2, n3, Toxiproxy\n")
    assert kept_run(terminal).state is RunState.ENDED, "down returns when the run is stored"
    rest = final_output(kept).partition(IS_KEPT)[2]
    assert rest.startswith("taken down by: python -m bench down (pid ")
    assert "1 failed, 1 passed" in rest
    assert kept.returncode == 1
    timeline = kept_run(terminal).evidence().timeline
    assert not any(ended.targets for ended in select(timeline, FaultEnded)), "the heal is not recorded"
    assert not list(select(timeline, Killed))
    observations = Status | ViewsPolled | LinksUsed | Overloaded
    events = [record for record in timeline if not isinstance(record, observations)]
    assert isinstance(events[-1], ScenarioEnded)
    assert recheck(kept_run(terminal)) == kept_run(terminal).results()
    assert not list((terminal.folder / "state" / "clusters").glob("*.json"))


@pytest.mark.parametrize(
    ("number", "status", "text"),
    [
        ("INT", 1, "1 failed, 1 passed"),
        pytest.param("TERM", 2, "terminated; evidence in", marks=pytest.mark.long),
    ],
)
def test_signal_stops_kept_cluster_and_stores_run(
    terminal: Terminal, kept: Process, number: str, status: int, text: str
) -> None:
    processes = psutil.Process(kept.pid).children(recursive=True)
    kept.send_signal(signal.Signals[f"SIG{number}"])
    rest = final_output(kept).partition(IS_KEPT)[2]
    assert kept.returncode == status, rest
    assert text in rest
    assert kept_run(terminal).manifest.verdict is Verdict.FAILED
    wait_until(lambda: not any(process.is_running() for process in processes), "all of it has ended")


@pytest.mark.parametrize(
    ("name", "status", "text"),
    [
        ("hangs", 1, "the test did not finish within 1 s"),
        ("leaves_clients", 0, "1 passed"),
    ],
)
def test_user_file_runs_and_leaves_no_processes(name: str, status: int, text: str, terminal: Terminal) -> None:
    (terminal.folder / "my_scenarios.py").write_text(CONTENT)
    process = terminal.start(*PYTEST, f"my_scenarios.py::test_{name}")
    assert process.wait() == status, final_output(process)
    wait_until_unused(terminal.folder)
    assert text in process.stdout()
    assert process.stderr() == ""
