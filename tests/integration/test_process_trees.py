"""Node faults reach every process that the node's command has started."""

from __future__ import annotations

import socket
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from bench.core.case import plan
from bench.live import rlimits
from bench.live.bypasses import Bypasses
from bench.live.waiting import wait_until
from bench.systems import command_system_name
from bench.systems.described.node import node_processes
from faults.lifeline import tree
from faults.links import Address, Link, Route
from faults.nodes import HEALTHY, NodeState
from faults.processes import ManagedProcess, launch_program
from tests.integration.live import has_exited, unopened

DATABASE = """
    import os, socket, sys, time
    connected = socket.create_connection((sys.argv[1], int(sys.argv[2]))) if sys.argv[2:] else None
    file = os.open("log", os.O_CREAT | os.O_WRONLY | os.O_APPEND)
    while True:
        try:
            os.write(file, b"x")
            os.fsync(file)
            print("saved", flush=True)
        except OSError:
            pass
        time.sleep(0.01)
    """
STARTED_BY = {
    "itself": "exec $PYTHON database.py $@",
    "a script": "$PYTHON database.py $@ & wait",
    "a script in another session": "setsid $PYTHON database.py $@ & wait",
}


@pytest.fixture
def workdir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("PYTHON", sys.executable)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "database.py").write_text(textwrap.dedent(DATABASE))
    return tmp_path


@pytest.fixture
def peer() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(20)
        yield server


@pytest.fixture(params=STARTED_BY)
def node(request: pytest.FixtureRequest, workdir: Path, peer: socket.socket) -> Iterator[ManagedProcess]:
    """Start a database that is connected to the peer."""
    script = STARTED_BY[request.param]
    argv = ["/bin/sh", "-c", script, "sh", *map(str, peer.getsockname())]
    process = launch_program(argv, env={"PYTHON": sys.executable}, output=workdir / "output", name="node")
    connection, _ = peer.accept()
    with connection:
        yield process
        process.kill()


def wait_for_writes(workdir: Path) -> None:
    log, before = workdir / "log", (workdir / "log").stat().st_size if (workdir / "log").exists() else 0
    wait_until(lambda: log.exists() and log.stat().st_size > before, "the database writes")


def test_pause_and_resume_reach_all_processes(node: ManagedProcess, workdir: Path) -> None:
    wait_for_writes(workdir)
    node.pause()
    assert {process.status() for process in tree(node.pid)} == {psutil.STATUS_STOPPED}
    node.resume()
    wait_for_writes(workdir)


def test_a_killed_node_leaves_no_process(node: ManagedProcess) -> None:
    processes = tree(node.pid)
    node.kill()
    wait_until(lambda: all(has_exited(each.pid) for each in processes), "end")


def test_full_disk_applies_to_all_processes(node: ManagedProcess, workdir: Path) -> None:
    wait_for_writes(workdir)
    full = NodeState(disk_full=True)
    rlimits.change(node.pid, HEALTHY, full)
    wait_until(lambda: {process.rlimit(psutil.RLIMIT_FSIZE)[0] for process in tree(node.pid)} == {0}, "no room")
    rlimits.change(node.pid, full, HEALTHY)
    wait_for_writes(workdir)


def test_connections_of_all_processes_are_scanned_for_bypasses(node: ManagedProcess, peer: socket.socket) -> None:
    route = Route(Link("a", "b"), Address("127.0.0.1", 1), Address(*peer.getsockname()))
    assert Bypasses([route]).scan({"a": node.pid})


@pytest.mark.usefixtures("interceptor")
@pytest.mark.parametrize("how", ["a script", "a script in another session"])
def test_kill_during_fsync_ends_all_processes(workdir: Path, toxiproxy: Path, how: str) -> None:
    (workdir / "start.sh").write_text(STARTED_BY[how])
    with (
        unopened(plan(1, system=command_system_name("sh start.sh", "saved")), workdir, toxiproxy) as cluster,
        cluster,
    ):
        folder, log = cluster.node_plan("n1").folder, workdir / "log"
        assert node_processes(folder)
        cluster.kill_during_next_fsync("n1")
        wait_until(lambda: cluster.state("n1") == "down", "n1 is down")
        wait_until(lambda: not node_processes(folder), "no process of n1 is left")
        completed = (folder / "stdout.log").read_text().count("saved")
        assert completed == log.stat().st_size - 1, "the last fsync was reported as done"
