"""End-to-end tests of `python -m bench`: in the foreground, from a second terminal, and killed."""

from __future__ import annotations

import json
import os
import signal
import stat
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import psutil
import pytest
import requests

from bench.core.operations import Outcome
from bench.core.timeline import Killed
from bench.live.ports import Ports
from bench.live.waiting import wait_until
from bench.runs.store import RunState
from bench.workloads.key_value.requests import Put
from tests.docs import ROOT
from tests.live.clusters import under_one_leader
from tests.live.terminal import Terminal, terminal_in, with_cluster

FIRST_WRITE = Put("bench-first", "write")


@pytest.fixture
def up(terminal: Terminal) -> Terminal:
    return with_cluster(terminal)


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory, toxiproxy: Path) -> Iterator[Terminal]:
    """Share one cluster among the tests that leave it unchanged."""
    with terminal_in(tmp_path_factory.mktemp("unchanged"), toxiproxy) as terminal:
        yield with_cluster(terminal)


def process_tree(process: psutil.Process) -> list[psutil.Process]:
    """Return the process and all its descendants."""
    return [process, *process.children(recursive=True)]


def survivors(processes: list[psutil.Process]) -> list[psutil.Process]:
    return [process for process in processes if is_alive(process)]


def is_alive(process: psutil.Process) -> bool:
    try:
        return bool(process.is_running() and process.status() != psutil.STATUS_ZOMBIE)
    except psutil.NoSuchProcess:
        return False


def ports(status: dict[str, Any]) -> list[int]:
    return [int(row["http"].rpartition(":")[2]) for row in status["nodes"]]


def test_member_and_limit_commands_change_the_cluster(terminal: Terminal) -> None:
    assert terminal.run("up", "3", "--spare", "1", "--detach", "--profile", "low-latency").returncode == 0
    assert terminal.succeed("member", "join", "n4") == "n4 is a voter\n"

    def steps(leader: str) -> None:
        assert terminal.run("member", "join", "n1").returncode == 0
        assert leader == "n4" or terminal.run("member", "transfer", "n4").stdout == "n4 leads\n"
        assert terminal.status()["leader"] == "n4"
        assert terminal.run("member", "leave", "n1").stdout == "n1 is no longer a member\n"
        again = terminal.run("member", "leave", "n1")
        assert again.returncode == 2
        assert "n1 is not a member; the members are n2, n3, n4" in again.stderr

    under_one_leader(terminal.leadership, steps)
    assert terminal.run("member", "snapshot", "n4").stdout == "n4 has taken a snapshot\n"
    assert terminal.run("limit", "n2", "n3", "16").stdout == "limited to 16 KiB/s: n2->n3, n3->n2\n"
    assert terminal.status()["links"] == {"n2->n3": "16 KiB/s", "n3->n2": "16 KiB/s"}
    assert terminal.run("heal", "--only", "limit").stdout.splitlines()[0] == "healed: n2->n3, n3->n2"


def test_client_commands_use_client_links_and_are_recorded(up: Terminal) -> None:
    attempts: list[tuple[str, str, str]] = []

    def steps(leader: str) -> None:
        key, other = f"k{len(attempts)}", "n2" if leader == "n1" else "n1"
        attempts.append((key, leader, other))
        up.run("heal")
        written = up.run("put", key, "-1", "--node", other)
        assert written.stdout.startswith(f"{key} = -1, acknowledged by {leader} (index ")
        reads = [up.run("get", key, "--consistency", how, "--node", "follower") for how in ("leader", "consistent")]
        assert [read.stdout for read in reads] == ["-1\n", "-1\n"]
        assert up.run("delete", key).stdout.startswith(f"{key} is deleted, acknowledged by {leader} (index ")
        for command in ("get", "delete"):
            missing = up.run(command, key)
            assert missing.returncode == 2
            assert missing.stdout == ""
            assert missing.stderr == f"bench: there is no key {key}\n"
        assert up.run("cut", "client", leader, "--mode", "refuse").returncode == 0
        unanswered = up.run("put", key, "v")
        assert unanswered.returncode == 2
        assert unanswered.stdout == ""
        assert f"put {key} = v may or may not have happened" in unanswered.stderr

    under_one_leader(up.leadership, steps)
    key, leader, other = attempts[-1]
    assert up.run("kill", other).returncode == 0
    assert f"{other} is down, so no request was sent" in up.run("get", key, "--node", other).stderr
    assert up.run("down").returncode == 0
    history = [
        (op.request, op.node, op.outcome) for op in up.stored_run().evidence().history if key in op.request.objects
    ]
    assert (Put(key, "-1"), other, Outcome.FAILED) in history, "the follower redirected the client"
    assert (Put(key, "-1"), leader, Outcome.OK) in history
    assert (Put(key, "v"), leader, Outcome.UNKNOWN) in history
    assert len(history) == 10, "3 that were redirected, and 4 that were not"


def test_full_disk_stops_node_until_restart(up: Terminal) -> None:
    victim = up.succeed("disk", "follower", "full").split()[0]
    leader = wait_until(lambda: up.status()["leader"], "a leader")
    url = next(row["http"] for row in up.status()["nodes"] if row["node"] == leader)

    def state() -> str:
        return next(str(row["state"]) for row in up.status()["nodes"] if row["node"] == victim)

    def stopped() -> bool:
        requests.put(f"{url}/kv/k", json={"value": "v" * 100}, timeout=10)
        return state() == "down"

    wait_until(stopped, f"{victim} has stopped")
    assert up.run("restart", victim).returncode == 0
    assert state() == "running"


@pytest.mark.usefixtures("interceptor")
def test_disk_can_be_slow_or_fail_or_kill_during_fsync(up: Terminal) -> None:
    victim = up.succeed("disk", "follower", "slow", "20ms").split()[0]
    assert up.run("status").stdout.endswith(f"\n{victim} is slowed by 20 ms per fsync\n")
    assert up.run("disk", victim, "slow", "0s").stdout == f"the disk of {victim} is fast again\n"

    def row() -> dict[str, Any]:
        return next(row for row in up.status()["nodes"] if row["node"] == victim)

    def stopped() -> bool:
        up.run("put", "k", "v")
        return bool(row()["state"] == "down")

    for command in (["disk", victim, "fail"], ["kill", victim, "--during-fsync"]):
        assert up.run(*command).returncode == 0
        assert row()["faults"]
        wait_until(stopped, f"{victim} has stopped")
        assert row()["faults"] == []
        assert up.run("restart", victim).returncode == 0
        assert row()["state"] == "running"
        assert row()["faults"] == []


def test_node_restarts_on_older_or_partial_data(up: Terminal) -> None:
    victim = up.succeed("kill", "follower").split()[0]
    assert up.run("disk", victim, "copy").stdout == f"the disk of {victim} is copied\n"
    assert up.run("restart", victim).returncode == 0
    running = up.run("disk", victim, "copy")
    assert running.returncode == 2
    assert f"{victim} is running and may be writing" in running.stderr
    assert up.run("restart", victim, "--older").stdout == f"{victim} is restarted\n"
    unknown = up.run("restart", victim, "--without", "manners")
    assert unknown.returncode == 2
    assert "there are log, snapshots" in unknown.stderr
    assert up.run("restart", victim).returncode == 0
    wait_until(lambda: up.run("member", "snapshot", victim).returncode == 0, "it has applied something to snapshot")
    refused = up.run("restart", victim, "--without", "log")
    assert refused.returncode == 2
    assert f"{victim} did not start" in refused.stderr
    assert up.run("restart", victim, "--wipe").returncode == 0


def test_faults_are_injected_and_healed_from_another_terminal(up: Terminal) -> None:
    up.succeed("isolate", "leader")
    status = up.status()
    assert all("cut (blackhole)" in state for state in status["links"].values())
    assert sorted(map(len, status["groups"])) == [1, 2]
    (old,) = min(status["groups"], key=len)
    first, second = map(" ".join, status["groups"])
    assert up.run("status").stdout.endswith(f"\npartition: {{{first}}} | {{{second}}}\n")
    wait_until(lambda: up.status()["leader"] not in (None, old), "another leader")
    assert "affected by the faults: " in up.run("heal").stdout
    assert up.status()["links"] == {}
    assert len({line.split()[0] for line in up.succeed("logs", "follower").splitlines()} - {"-"}) == 1
    killed = up.succeed("kill", "follower").split()[0]
    assert {row["node"]: row["state"] for row in up.status()["nodes"]}[killed] == "down"
    again = up.run("kill", killed)
    assert again.returncode == 2
    assert f"{killed} is down; start it with: restart" in again.stderr
    up.run("restart", killed)
    up.run("pause", killed)
    assert {row["node"]: row["state"] for row in up.status()["nodes"]}[killed] == "paused"
    up.run("resume", killed)
    assert up.run("delay", "n1", "n2", "200ms", "--jitter", "20ms").returncode == 0
    assert up.status()["links"] == {"n1->n2": "200ms±20ms", "n2->n1": "200ms±20ms"}
    assert up.run("delay", "n1", "n2", "20ms").returncode == 0
    assert up.run("cut", "n3", "client", "--one-way").stdout == "cut (blackhole): n3->client\n"
    assert up.run("cut", "n1", "n2", "--one-way", "--mode", "hold").returncode == 0
    assert up.run("cut", "client", "n3", "--mode", "refuse").returncode == 0
    lines = up.run("heal", "n1", "n2", "--only", "delay").stdout.splitlines()
    assert lines[0] == "healed: n1->n2, n2->n1"
    assert lines[-1] == "still on n1->n2: cut (hold)"
    assert up.status()["links"] == {"n1->n2": "cut (hold)", "client->n3": "cut (refuse)", "n3->client": "cut (refuse)"}
    assert up.run("heal", "client", "n3").stdout.splitlines()[0] == "healed: client->n3, n3->client"
    assert up.run("heal", "n2", "n3").stdout.startswith("nothing to heal there")
    assert up.run("heal").stdout.splitlines()[0] == "healed: n1->n2"
    assert "Leader in term" in up.run("logs").stdout


def test_missing_leader_error_lists_paused_nodes_and_resume_resumes_all(up: Terminal) -> None:
    leader = wait_until(lambda: up.status()["leader"], "a leader")
    first, second = (row["node"] for row in up.status()["nodes"] if row["node"] != leader)
    assert [up.run("pause", node).returncode for node in (first, second)] == [0, 0]
    wait_until(lambda: up.status()["leader"] is None, f"{leader} has stepped down")
    message = up.run("isolate", "leader").stderr
    assert message.startswith(f"bench: there is no leader right now: {first} and {second} are paused; resume, or name")
    assert up.run("resume").stdout == f"{first} is resumed\n{second} is resumed\n"
    assert {row["state"] for row in up.status()["nodes"]} == {"running"}


def test_client_cut_affects_external_http_clients(shared: Terminal) -> None:
    url = shared.status()["nodes"][0]["http"]
    assert requests.get(f"{url}/health", timeout=5).status_code == 200
    assert shared.run("cut", "client", "n1", "--mode", "refuse").returncode == 0
    with pytest.raises(requests.ConnectionError):
        requests.get(f"{url}/health", timeout=5)
    shared.run("heal")
    assert requests.get(f"{url}/health", timeout=5).status_code == 200


def test_down_leaves_only_the_stored_run(up: Terminal) -> None:
    processes = process_tree(up.bench())
    up.run("kill", "n2")
    down = up.run("down")
    assert down.returncode == 0
    ended, result, *_, stored = down.stdout.splitlines()
    assert result.startswith(str(up.stored_run().manifest.verdict))
    assert ended == "default is down; ended: n1, n3, Toxiproxy"
    assert stored.startswith(f"its run is kept in {up.stored_run().folder} (")
    assert up.stored_run().state is RunState.ENDED
    assert "taken down by: python -m bench down (pid " in (up.stored_run().folder / "up.log").read_text()
    wait_until(lambda: not survivors(processes), f"{processes} are gone")
    assert up.run("status").returncode == 2


def test_sigkill_of_bench_leaves_no_processes(terminal: Terminal) -> None:
    assert terminal.run("up", "3", "--detach").returncode == 0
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
    started = terminal.run("up", "2", "--detach", "--command", f"sh {script} {{client.port}}")
    assert started.returncode == 0, started.stderr
    bench = terminal.bench()
    processes = process_tree(bench)
    assert [process.name() for process in processes].count("sleep") == 2
    bench.kill()
    wait_until(lambda: not survivors(processes), f"{survivors(processes)} are gone")


@pytest.mark.parametrize("killed", [pytest.param(False, marks=pytest.mark.long), True])
def test_prometheus_exits_with_the_bench(terminal: Terminal, prometheus: Path, killed: bool) -> None:
    assert terminal.run("up", "1", "--detach", "--prometheus").returncode == 0
    bench = terminal.bench()
    processes = process_tree(bench)
    assert prometheus.name in {process.name() for process in processes}
    assert requests.get(f"{terminal.status()['prometheus']}/-/healthy", timeout=10).ok
    if killed:
        bench.kill()
    else:
        terminal.run("down")
    wait_until(lambda: not survivors(processes), f"{survivors(processes)} are gone")


def test_cluster_starts_without_prometheus(terminal: Terminal) -> None:
    terminal.environment["PROMETHEUS"] = "/nowhere/prometheus"
    result = terminal.run("up", "1", "--detach", "--prometheus")
    assert result.returncode == 0
    assert len(result.stderr.splitlines()) == 1
    assert "running without Prometheus: PROMETHEUS is /nowhere/prometheus" in result.stderr
    assert terminal.status()["prometheus"] is None


@pytest.mark.parametrize(
    ("number", "message"),
    [pytest.param("INT", "ended by Ctrl-C", marks=pytest.mark.long), ("TERM", "ended by SIGTERM")],
)
def test_signal_stops_cluster_and_stores_run(terminal: Terminal, number: str, message: str) -> None:
    """Terminals and some CI servers signal the whole process group. The bench must still stop the nodes itself."""
    with terminal.start("up", "3") as bench:
        wait_until(terminal.control_file().exists, "the cluster is there")
        processes = process_tree(psutil.Process(bench.pid))
        os.killpg(bench.pid, signal.Signals[f"SIG{number}"])
        *lines, stored = bench.communicate(timeout=60)[0].splitlines()
    assert bench.returncode == 0
    assert lines[lines.index(message) + 1].startswith(str(terminal.stored_run().manifest.verdict))
    assert [type(record) for record in terminal.stored_run().evidence().timeline][-3:] == [Killed] * 3
    assert stored.startswith(f"its run is kept in {terminal.stored_run().folder} (")
    assert terminal.stored_run().state is RunState.ENDED
    wait_until(lambda: not survivors(processes), f"{survivors(processes)} are gone")
    assert not terminal.control_file().exists()


@pytest.mark.long
def test_up_reports_the_process_that_stopped_it(terminal: Terminal) -> None:
    with terminal.start("up", "1") as bench, terminal.start("down", after=terminal.control_file()) as down:
        *lines, stored = bench.communicate(timeout=60)[0].splitlines()
        assert down.communicate(timeout=60)[0].splitlines()[-1] == stored
    assert f"taken down by: python -m bench down (pid {down.pid})" in lines


def test_failed_detach_reports_error_and_leaves_no_run(terminal: Terminal) -> None:
    terminal.environment["TOXIPROXY_SERVER"] = str(terminal.folder / "gone")
    result = terminal.run("up", "1", "--detach")
    assert result.returncode == 2, result.stderr
    assert len(result.stderr.splitlines()) == 1
    assert "TOXIPROXY_SERVER cannot be used" in result.stderr
    assert list((terminal.folder / "runs").iterdir()) == []


def test_closed_output_stops_cluster_gracefully(terminal: Terminal) -> None:
    with terminal.start("up", "1") as bench:
        assert bench.stdout is not None
        bench.stdout.readline()
        bench.stdout.close()
        bench.wait(timeout=60)
    assert terminal.stored_run().state is RunState.ENDED
    assert not terminal.control_file().exists()


def test_control_token_is_private_and_required(shared: Terminal) -> None:
    assert stat.S_IMODE(shared.control_file().stat().st_mode) == 0o600
    url = json.loads(shared.control_file().read_text())["url"]
    assert requests.post(f"{url}/down", json={}, timeout=5).status_code == 401
    assert requests.post(f"{url}/down", json={}, headers={"Authorization": "Bearer x"}, timeout=5).status_code == 401
    assert shared.run("status").returncode == 0


@pytest.mark.long
def test_clusters_with_different_names_run_together(up: Terminal) -> None:
    assert up.run("up", "1", "--detach", "--name", "other").returncode == 0
    first, other = up.status(), json.loads(up.run("status", "--json", "--name", "other").stdout)
    assert not set(ports(first)) & set(ports(other))
    again = up.run("up", "1")
    assert again.returncode == 2
    assert "is running" in again.stderr
    assert [line.split()[0] for line in up.run("status", "--all").stdout.splitlines()] == ["default", "other"]
    down = up.run("down", "--all")
    assert down.returncode == 0, down.stderr
    assert [line for line in down.stdout.splitlines() if "is down" in line] == [
        "default is down; ended: n1, n2, n3, Toxiproxy",
        "other is down; ended: n1, Toxiproxy",
    ]
    assert "no cluster is running" in up.run("status", "--all").stdout


def test_only_one_concurrent_up_gets_a_name(terminal: Terminal) -> None:
    arguments = ("up", "1", "--detach", "--profile", "low-latency", "--name", "twice")
    with ThreadPoolExecutor() as threads:
        first, second = sorted(threads.map(lambda _: terminal.run(*arguments), range(2)), key=lambda a: a.returncode)
    assert first.returncode == 0
    assert second.returncode == 2
    assert "end it with: python -m bench down --name twice" in first.stdout
    assert "a cluster named twice is" in second.stderr
    assert len(list(terminal.folder.glob("runs/up-twice/*"))) == 1, "both started a cluster"
    assert terminal.run("down", "--name", "twice").returncode == 0


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["cut", "n1", "n1"], "there is no link from n1 to itself"),
        (["delay", "n1", "n1", "1ms"], "there is no link from n1 to itself"),
        (["delay", "n1", "n2", "1ms", "--jitter", "2ms"], "more than the latency"),
        (["split", "n1,,n2", "n3"], "an empty node name"),
        (["cut", "n1", "n9"], "there is no node n9"),
        (["split", "n1,n2", "n2,n3"], "n2 cannot be on two sides"),
        (["split", "n1"], "at least two groups"),
        (["kill", "n7"], "there is no node n7"),
        (["heal", "n1", "n2", "n3"], "a link has two sides"),
        (["heal", "n1", "n9"], "there is no node n9"),
        (["heal", "n1", "n1"], "there is no link from n1 to itself"),
        (["heal", "n1", "n2", "--only", "cuts"], "'cuts'"),
        (["delay", "n1", "n2", "fast"], "not a duration"),
        (["logs", "n9"], "there is no node n9"),
        (["get", "k", "--node", "n9"], "there is no node n9"),
        (["put", "..", "v"], "'..'"),
        (["resume", "nobody"], "there is no node nobody"),
    ],
)
def test_invalid_command_prints_one_line_and_changes_nothing(
    shared: Terminal, arguments: list[str], message: str
) -> None:
    result = shared.run(*arguments)
    assert result.returncode == 2, result.stderr
    assert message in result.stderr
    assert len(result.stderr.splitlines()) == 1
    status = shared.status()
    assert status["links"] == {}
    assert {row["state"] for row in status["nodes"]} == {"running"}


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
    assert result.returncode == 2, result.stderr
    assert len(result.stderr.splitlines()) == 1
    assert variable in result.stderr
    assert not list(terminal.folder.glob("runs/*"))
    doctor = terminal.run("doctor")
    assert doctor.returncode == 2, doctor.stdout
    assert variable in doctor.stdout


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
    warnings = terminal.run("up", "2", "--detach", "--system", str(terminal.folder)).stderr
    assert "the cluster does not replicate: n2 lacks the write that n1 acknowledged" in warnings
    assert "bypasses the links n2->n1" in warnings
    assert f'TCP 127.0.0.1:{port}; add NAME = "peers" to [ports]' in warnings
