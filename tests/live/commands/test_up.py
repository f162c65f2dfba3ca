"""How a cluster of `up` starts and ends: in the foreground, detached, by a signal, and killed."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import psutil
import pytest
import requests

from bench.backends.live.ports import Ports
from bench.backends.live.waiting import wait_until
from bench.core.operations import Outcome
from bench.core.timeline import Killed
from bench.core.verdict import Verdict
from bench.runs.store import RunState
from bench.workloads.key_value.requests import Put
from faults.errors import UserError
from tests import forked
from tests.docs import ROOT
from tests.live.terminal import Terminal, final_output, wait_for_output
from tests.unit.bench.commands.refusals import status_of_error

FIRST_WRITE = Put("bench-first", "write")


def up_in_new_interpreter(terminal: Terminal, nodes: int) -> subprocess.Popen[str]:
    """Start `up` as a shell does: in its own process group, and with its output in a pipe."""
    return subprocess.Popen(
        [sys.executable, "-m", "bench", "up", str(nodes)],
        cwd=ROOT,
        env=terminal.environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        process_group=0,
    )


def process_tree(process: psutil.Process) -> list[psutil.Process]:
    """Return the process and all its descendants."""
    return [process, *process.children(recursive=True)]


def names(processes: list[psutil.Process]) -> list[str]:
    """Return the names of the processes that still exist. A short-lived one may have exited since it was listed."""
    return [process.info["name"] for process in psutil.process_iter(["name"]) if process in processes]


def survivors(processes: list[psutil.Process]) -> list[psutil.Process]:
    return [process for process in processes if is_alive(process)]


def is_alive(process: psutil.Process) -> bool:
    try:
        return bool(process.is_running() and process.status() != psutil.STATUS_ZOMBIE)
    except psutil.NoSuchProcess:
        return False


def ports(status: dict[str, Any]) -> list[int]:
    return [int(row["http"].rpartition(":")[2]) for row in status["nodes"]]


def test_down_leaves_only_the_stored_run(terminal: Terminal) -> None:
    up = terminal.up()
    processes = process_tree(terminal.bench())
    terminal.run("kill", "n2")
    down = terminal.run("down")
    assert down.returncode == 0
    ended, result, *_, stored = down.stdout.splitlines()
    assert result.startswith("no violation found")
    assert ended == "stopped the cluster default: n1, n3, Toxiproxy"
    assert stored.startswith(f"the run is stored in {terminal.stored_run().folder} (")
    assert terminal.stored_run().state is RunState.ENDED
    printed = final_output(up).splitlines()
    assert f"taken down by: python -m bench down (pid {os.getpid()})" in printed
    assert printed[-1] == stored
    wait_until(lambda: not survivors(processes), f"{processes} are gone")
    assert terminal.run("status").returncode == 2


def test_sigkill_of_bench_leaves_no_processes(terminal: Terminal) -> None:
    terminal.up("3")
    assert terminal.run("pause", "n2").returncode == 0
    bench = terminal.bench()
    processes = process_tree(bench)
    assert len(processes) >= 6, "the bench, its forkserver, three nodes and Toxiproxy"
    bench.kill()
    wait_until(lambda: not survivors(processes), f"{survivors(processes)} are gone")
    stored = terminal.stored_run()
    assert stored.state is RunState.ABORTED
    assert [(done.request, done.outcome) for done in stored.evidence().history[:1]] == [(FIRST_WRITE, Outcome.OK)]


SCRIPT = """
setsid sleep 1000 &
python3 -m http.server $1 --bind 127.0.0.1
"""


def test_sigkill_of_bench_also_kills_children_of_node_scripts(terminal: Terminal, interceptor: None) -> None:
    script = terminal.folder / "run.sh"
    script.write_text(SCRIPT)
    terminal.up(f"2 --command 'sh {script} {{client.port}}'")
    bench = terminal.bench()
    processes = process_tree(bench)
    assert names(processes).count("sleep") == 2
    bench.kill()
    wait_until(lambda: not survivors(processes), f"{survivors(processes)} are gone")


@pytest.mark.parametrize("killed", [pytest.param(False, marks=pytest.mark.long), True])
def test_prometheus_exits_with_the_bench(terminal: Terminal, prometheus: Path, killed: bool) -> None:
    terminal.up("1 --prometheus")
    bench = terminal.bench()
    processes = process_tree(bench)
    assert prometheus.name in names(processes)
    assert requests.get(f"{terminal.status()['prometheus']}/-/healthy", timeout=10).ok
    if killed:
        bench.kill()
    else:
        terminal.run("down")
    wait_until(lambda: not survivors(processes), f"{survivors(processes)} are gone")


def test_a_detached_cluster_warns_once_in_the_terminal_and_then_writes_to_its_log(terminal: Terminal) -> None:
    terminal.environment["PROMETHEUS"] = "/nowhere/prometheus"
    result = terminal.run("up", "1", "--detach", "--prometheus")
    assert result.returncode == 0
    assert len(result.stderr.splitlines()) == 1
    assert "running without Prometheus: PROMETHEUS is /nowhere/prometheus" in result.stderr
    assert terminal.status()["prometheus"] is None

    processes = process_tree(terminal.bench())
    terminal.run("down")
    assert "taken down by: " in (terminal.stored_run().folder / "up.log").read_text()
    wait_until(lambda: not survivors(processes), f"{survivors(processes)} are gone")


@pytest.mark.parametrize(
    ("number", "message"),
    [pytest.param("INT", "ended by Ctrl-C", marks=pytest.mark.long), ("TERM", "ended by SIGTERM")],
)
def test_signal_stops_cluster_and_stores_run(terminal: Terminal, number: str, message: str) -> None:
    """Terminals and some CI servers signal the whole process group. The bench must still stop the nodes itself."""
    with up_in_new_interpreter(terminal, 3) as bench:
        wait_until(terminal.control_file().exists, "the cluster is there")
        processes = process_tree(psutil.Process(bench.pid))
        os.killpg(bench.pid, signal.Signals[f"SIG{number}"])
        *lines, stored = bench.communicate(timeout=60)[0].splitlines()
    assert bench.returncode == 0
    assert lines[lines.index(message) + 1].startswith("no violation found")
    assert [type(record) for record in terminal.stored_run().evidence().timeline][-3:] == [Killed] * 3
    assert stored.startswith(f"the run is stored in {terminal.stored_run().folder} (")
    assert terminal.stored_run().state is RunState.ENDED
    wait_until(lambda: not survivors(processes), f"{survivors(processes)} are gone")
    assert not terminal.control_file().exists()


LARGE_RUN = """
import sys, threading
from bench.commands import main
from bench.runs import checking, runner

runner.QUICK_CHECK_BYTES = 0
if sys.argv.pop() == "endless":
    checking.check_run = lambda *_: print("the check has begun", flush=True) or threading.Event().wait()
sys.argv = ["bench", "up", "1", "--profile", "low-latency"]
main.main()
"""


def up_with_a_large_run(terminal: Terminal, check: str = "finite") -> forked.Process:
    up = terminal.exits.enter_context(forked.started("-c", LARGE_RUN, check, cwd=ROOT, env=terminal.environment))
    wait_for_output(up, "logs and data: ")
    return up


def test_down_checks_a_large_run(terminal: Terminal) -> None:
    up = up_with_a_large_run(terminal)
    down = terminal.run("down")
    assert (down.returncode, up.wait()) == (0, 0)
    assert "no violation found" in down.stdout
    assert terminal.stored_run().manifest.verdict is Verdict.VALID


def test_a_signal_leaves_a_large_run_unchecked_and_never_with_status_0(terminal: Terminal) -> None:
    up = up_with_a_large_run(terminal)
    terminal.bench().terminate()
    assert up.wait() == 2
    assert f"check {terminal.stored_run().id}" in up.stdout()


def test_ctrl_c_ends_a_long_check_and_leaves_the_run_for_check(terminal: Terminal) -> None:
    up = up_with_a_large_run(terminal, "endless")
    process = terminal.bench()
    down = terminal.start("bench", "down", cwd=ROOT)
    wait_for_output(up, "the check has begun")
    wait_for_output(down, "stopped the cluster")
    process.send_signal(signal.SIGINT)
    assert (up.wait(), down.wait()) == (130, 2)
    assert terminal.run("check", "last").stdout.endswith("no violation found, checked for the first time\n")


def test_failed_detach_reports_error_and_leaves_no_run(terminal: Terminal) -> None:
    terminal.environment["TOXIPROXY_SERVER"] = str(terminal.folder / "gone")
    result = terminal.run("up", "1", "--detach")
    assert result.returncode == 2, result.stderr
    assert len(result.stderr.splitlines()) == 1
    assert "TOXIPROXY_SERVER cannot be used" in result.stderr
    assert list((terminal.folder / "runs").iterdir()) == []


def test_closed_output_stops_cluster_gracefully(terminal: Terminal) -> None:
    with up_in_new_interpreter(terminal, 1) as bench:
        assert bench.stdout is not None
        bench.stdout.close()  # Before the first line: `up` notices only when it writes, and it soon falls silent.
        bench.wait(timeout=60)
    assert terminal.stored_run().state is RunState.ENDED
    assert not terminal.control_file().exists()


@pytest.mark.long
def test_clusters_with_different_names_run_together(terminal: Terminal) -> None:
    terminal.up()
    assert terminal.run("up", "1", "--detach", "--name", "other").returncode == 0
    first, other = terminal.status(), json.loads(terminal.run("status", "--json", "--name", "other").stdout)
    assert not set(ports(first)) & set(ports(other))
    again = terminal.run("up", "1")
    assert again.returncode == 2
    assert "is running" in again.stderr
    _header, *rows = terminal.run("status", "--all").stdout.splitlines()
    assert [row.split()[0] for row in rows] == ["default", "other"]
    down = terminal.run("down", "--all")
    assert down.returncode == 0, down.stderr
    assert [line for line in down.stdout.splitlines() if line.startswith("stopped")] == [
        "stopped the cluster default: n1, n2, n3, Toxiproxy",
        "stopped the cluster other: n1, Toxiproxy",
    ]
    assert "no cluster is running" in terminal.run("status", "--all").stdout


@pytest.mark.parametrize("command", ["status", "status --all", "down --all", "check", "logs"])
def test_a_cluster_is_starting_while_up_installs(
    terminal: Terminal, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    def install(system: object) -> None:
        meanwhile = terminal.run(*command.split())
        raise UserError(meanwhile.stdout + meanwhile.stderr)

    monkeypatch.setattr("bench.commands.up.fetch_programs", install)
    assert "is starting" in terminal.run("up", "3").stderr
    assert "no cluster named default" in terminal.run("status").stderr


def test_only_one_concurrent_up_gets_a_name(terminal: Terminal) -> None:
    arguments = ("up", "1", "--detach", "--profile", "low-latency", "--name", "twice")
    both = [terminal.start("bench", *arguments, cwd=ROOT) for _ in range(2)]
    first, second = sorted(both, key=lambda process: process.wait())
    assert first.returncode == 0
    assert second.returncode == 2
    assert "end it with: python -m bench down --name twice" in first.stdout()
    assert "a cluster named twice is" in second.stderr()
    assert len(list(terminal.folder.glob("runs/up-twice/*"))) == 1, "both started a cluster"
    assert terminal.run("down", "--name", "twice").returncode == 0


@pytest.mark.parametrize(
    "arguments",
    [
        ["up", "0"],
        ["up", "10"],
        ["up", "three"],
        ["up", "3", "--profile", "fast"],
        ["up", "3", "--name", "../x"],
        ["list", "nothing_like_it"],
        ["cut", "n1"],
        ["no-such-command"],
        ["status"],
        ["get", "k"],
        ["put", "k", "v"],
        ["delete", "k"],
        ["resume"],
    ],
)
def test_bad_input_exits_with_2_and_one_line(terminal: Terminal, arguments: list[str]) -> None:
    result = terminal.run(*arguments)
    assert result.returncode == 2
    assert len(result.stderr.splitlines()) == 1, result.stderr


@pytest.mark.parametrize(
    ("command", "variable", "value"),
    [
        ("up 1", "BENCH_RUNS", "/proc/x"),
        ("replay ack_on_append --keep", "BENCH_STATE_DIR", "/proc/x"),
    ],
)
def test_invalid_variable_is_reported_before_start(terminal: Terminal, command: str, variable: str, value: str) -> None:
    terminal.environment[variable] = value
    result = terminal.run(*command.split())
    assert result.returncode == status_of_error(command.split()[0]), result.stderr
    assert len(result.stderr.splitlines()) == 1
    assert variable in result.stderr
    assert not list(terminal.folder.glob("runs/*"))
    doctor = terminal.run("doctor")
    assert doctor.returncode == 2, doctor.stdout
    assert variable in doctor.stdout


@pytest.mark.parametrize("value", ["soon", "0s", "2s"], ids=["no duration", "zero", "above the election timeout"])
def test_an_invalid_timeout_is_refused_by_name(terminal: Terminal, value: str) -> None:
    terminal.environment["KONSUL_RAFT_HEARTBEAT_TIMEOUT"] = value
    result = terminal.run("up", "1")
    assert result.returncode == 2
    assert "KONSUL_RAFT_HEARTBEAT_TIMEOUT" in result.stderr


def test_nodes_obey_the_log_level_variable(terminal: Terminal) -> None:
    terminal.environment["KONSUL_RAFT_LOG_LEVEL"] = "warn"
    up = terminal.up()
    assert "ignoring" not in up.stderr()
    terminal.run("kill", "n2")
    wait_until(lambda: "n2 is unreachable" in terminal.run("logs").stdout, "a node warns")
    assert "Leader in term" not in terminal.run("logs").stdout


def test_missing_packages_error_points_to_the_venv() -> None:
    command = [sys.executable, "-S", "-m", "bench", "up", "3"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 2
    assert done.stderr.splitlines()[-1].endswith(".venv/bin/python -m bench")
    assert "Traceback" not in done.stderr


UNREPLICATED = """
nodes = {}
def connect(host, port, timeout_s): return nodes.setdefault(port, {})
def put(db, key, value): db[key] = value
def get(db, key, linearizable): return db.get(key)
"""
SECRET_PORT = """
import contextlib, pathlib, socket, sys
from http.server import HTTPServer, SimpleHTTPRequestHandler
node, client, secret = sys.argv[1], int(sys.argv[2]), ("127.0.0.1", int(sys.argv[3]))
held = None
while held is None:
    with contextlib.suppress(OSError):
        held = socket.create_server(secret) if node == "n1" else socket.create_connection(secret)
HTTPServer(("127.0.0.1", client), SimpleHTTPRequestHandler).serve_forever()
"""


def test_up_reports_missing_replication_and_undeclared_ports(terminal: Terminal, ports: Ports) -> None:
    port = ports.first_free(24000).port
    (terminal.folder / "db.py").write_text(SECRET_PORT)
    (terminal.folder / "system.toml").write_text(
        f'command = "{{python}} db.py {{node}} {{client.port}} {port}"\nclient = "client.py"'
    )
    (terminal.folder / "client.py").write_text(UNREPLICATED)
    warnings = terminal.up(f"2 --system {terminal.folder}").stderr()
    assert "the cluster does not replicate: n2 lacks the write that n1 acknowledged" in warnings
    assert "bypasses the links n2->n1" in warnings
    assert f'TCP 127.0.0.1:{port}; add NAME = "peers" to [ports]' in warnings
