"""Node faults reach every process that the node's command has started."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from bench.backends.live.bypasses import Bypasses
from bench.backends.live.waiting import wait_until
from bench.core.timeline import Killed, ShutDown, Stopped, select
from bench.systems.spec import SystemSpec
from faults.kinds import Kill, Shutdown
from faults.links import Address, Link, Route
from faults.processes import launcher, proc
from faults.processes.managed import ManagedProcess, launch_program, run_program
from tests.docs import ROOT
from tests.live.clusters import find_by_env, has_exited, unopened
from tests.plans import plan

DATABASE = """
    import os, signal, socket, sys, time
    def drain(*_):
        time.sleep(0.1)
        open("drained", "w").close()
        os._exit(0)
    signal.signal(signal.SIGTERM, drain)
    with open("pid", "w") as file:
        file.write(str(os.getpid()))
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
    "itself": "exec $PYTHON -S database.py $@",
    "a script": "$PYTHON -S database.py $@ & wait",
    "a script in another session": "setsid $PYTHON -S database.py $@ & wait",
    "a double fork without environment": "(setsid env -i $PYTHON -S database.py $@ &); exec sleep 1000",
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


def shell(script: str, workdir: Path) -> ManagedProcess:
    return launch_program(["/bin/sh", "-c", script], env={"PYTHON": sys.executable}, output=workdir / "out", name="n")


def database(workdir: Path) -> psutil.Process:
    return psutil.Process(int((workdir / "pid").read_text()))


def wait_for_writes(workdir: Path) -> None:
    log, before = workdir / "log", (workdir / "log").stat().st_size if (workdir / "log").exists() else 0
    wait_until(lambda: log.exists() and log.stat().st_size > before, "the database writes")


def test_pause_and_resume_reach_all_processes(node: ManagedProcess, workdir: Path) -> None:
    wait_for_writes(workdir)
    node.pause()
    assert node.paused
    wait_until(lambda: database(workdir).status() == psutil.STATUS_STOPPED, "the database stops after its fsync")
    node.resume()
    wait_for_writes(workdir)


def test_a_killed_node_leaves_no_process(node: ManagedProcess, workdir: Path) -> None:
    pids = [node.pid, database(workdir).pid]
    node.kill()
    assert all(map(has_exited, pids))
    assert node.exit_code == -signal.SIGKILL


def test_a_node_ends_with_its_command(node: ManagedProcess, workdir: Path) -> None:
    pid = database(workdir).pid
    os.kill(node.pid, signal.SIGUSR1)
    node.join(20)
    assert has_exited(pid)
    assert node.exit_code == -signal.SIGUSR1


def test_a_stop_waits_for_all_processes(node: ManagedProcess, workdir: Path) -> None:
    wait_for_writes(workdir)
    node.pause()
    assert not node.stop(20)
    assert (workdir / "drained").exists()


def test_a_stop_reports_a_process_that_had_to_be_killed(workdir: Path) -> None:
    node = shell("(trap '' TERM; touch ready; exec sleep 1000) & wait", workdir)
    wait_until((workdir / "ready").exists, "SIGTERM is ignored")
    pids = node.pids()
    assert node.stop(0.1)
    assert all(map(has_exited, pids))


def test_a_stop_request_that_ends_the_script_leaves_its_server_time(workdir: Path) -> None:
    node = shell("$PYTHON -S database.py & wait", workdir)
    wait_for_writes(workdir)

    def request_exit() -> bool:
        os.kill(node.pid, signal.SIGUSR1)
        return True

    assert not node.stop(20, request_exit)
    assert (workdir / "drained").exists()


def test_a_script_that_forks_all_the_time_can_be_paused(workdir: Path) -> None:
    node = shell("while :; do sleep 1000 & kill $previous; previous=$!; /bin/true; done", workdir)
    try:
        for _ in range(30):
            wait_until(lambda: len(node.pids()) > 2, "the script is forking")
            node.pause()
            assert node.paused
            # After vfork, a parent waits for its stopped child as if for the disk.
            wait_until(lambda: {*map(proc.state, node.pids())} <= {*proc.HALTED, proc.DISK_SLEEP}, "all have stopped")
            node.resume()
    finally:
        node.kill()


@pytest.mark.parametrize("via_launcher", [False, True])
def test_programs_start_with_default_signals(workdir: Path, via_launcher: bool) -> None:
    argv = ["/bin/grep", "-E", "Sig(Ign|Blk)", "/proc/self/status"]
    done = run_program(launcher.command_for([argv]) if via_launcher else argv, env={}, folder=workdir, timeout_s=20)
    blocked, ignored = (int(mask, 16) for mask in done.stdout.split()[1:4:2])
    assert blocked == 0
    # glibc's posix_spawn, which Python 3.13 uses, ignores the C library's internal signals.
    assert [number for number in signal.valid_signals() if ignored & (1 << (number - 1))] == []


def test_a_command_that_times_out_leaves_no_process(workdir: Path) -> None:
    argv = ["/bin/sh", "-c", "(setsid sleep 1000 &); sleep 1000"]
    with pytest.raises(TimeoutError, match="sh timed out"):
        run_program(argv, env={"STARTED_IN": str(workdir)}, folder=workdir, timeout_s=0.3)
    assert not find_by_env("STARTED_IN", str(workdir))


def test_connections_of_all_processes_are_scanned_for_bypasses(node: ManagedProcess, peer: socket.socket) -> None:
    route = Route(Link("a", "b"), Address("127.0.0.1", 1), Address(*peer.getsockname()))
    assert Bypasses([route]).scan({"a": node.pids()}, {})


@pytest.mark.usefixtures("interceptor")
@pytest.mark.parametrize("how", ["a script", "a script in another session"])
def test_kill_during_fsync_ends_all_processes(workdir: Path, toxiproxy: Path, how: str) -> None:
    (workdir / "start.sh").write_text(f"ln -s $1/log log; shift; {STARTED_BY[how]}")
    with (
        unopened(
            plan(1, system=str(SystemSpec.of_command("sh start.sh {data}", "saved"))), workdir, toxiproxy
        ) as cluster,
        cluster,
    ):
        incarnation, log = cluster.backend.processes["n1"].incarnation, workdir / "log"
        assert incarnation is not None
        pid = database(workdir).pid
        cluster.begin(Kill("n1", during_fsync=True))
        wait_until(lambda: cluster.backend.processes["n1"].state == "down", "n1 is down")
        assert has_exited(pid)
        completed = incarnation.printed().count("saved")
        assert completed == log.stat().st_size - 1, "the last fsync was reported as done"


SYNCS_AT_EXIT = "trap 'sleep 0.2; sync $1/log; exit' TERM; : > $1/log; sleep 99 & echo up; wait"


@pytest.mark.usefixtures("interceptor")
def test_breakpoint_does_not_make_a_graceful_stop_hang(workdir: Path, toxiproxy: Path) -> None:
    (workdir / "start.sh").write_text(SYNCS_AT_EXIT)
    with (
        unopened(plan(1, system=str(SystemSpec.of_command("sh start.sh {data}", "up"))), workdir, toxiproxy) as cluster,
        cluster,
    ):
        with cluster.watch_files(lambda _, call: call.kind == "sync"):
            cluster.begin(Shutdown("n1"))
        assert [stop.forced for stop in select(cluster.timeline, ShutDown)] == [False]


@pytest.mark.usefixtures("interceptor")
def test_a_trigger_kills_a_node_in_the_middle_of_its_graceful_stop(workdir: Path, toxiproxy: Path) -> None:
    (workdir / "start.sh").write_text(SYNCS_AT_EXIT)
    with (
        unopened(plan(1, system=str(SystemSpec.of_command("sh start.sh {data}", "up"))), workdir, toxiproxy) as cluster,
        cluster,
    ):
        cluster.begin(Kill("n1", during_fsync=True))
        cluster.begin(Shutdown("n1"))
        assert [type(stop) for stop in select(cluster.timeline, Stopped)] == [Killed]


@pytest.mark.usefixtures("interceptor")
def test_halt_stops_the_young_processes_of_all_nodes(workdir: Path, toxiproxy: Path) -> None:
    (workdir / "start.sh").write_text(STARTED_BY["a script in another session"])
    with (
        unopened(plan(2, system=str(SystemSpec.of_command("sh start.sh", "saved"))), workdir, toxiproxy) as cluster,
        cluster,
    ):
        cluster.backend.processes.halt(cluster.nodes)
        scripts = [psutil.Process(cluster.backend.processes[node].pid) for node in cluster.nodes]
        children = [child for script in scripts for child in script.children()]
        wait_until(lambda: [child.status() for child in children] == [psutil.STATUS_STOPPED] * 2, "both have stopped")


def test_a_launch_does_not_run_the_main_script_again(workdir: Path) -> None:
    script = workdir / "script.py"
    script.write_text(
        "from faults.processes.managed import launch\nprint('once', flush=True)\nlaunch(int, (), name='n').join()"
    )
    done = subprocess.run([sys.executable, script], env={"PYTHONPATH": str(ROOT)}, capture_output=True, check=True)
    assert done.stdout == b"once\n"
    assert done.stderr == b""
