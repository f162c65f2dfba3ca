"""Third-party systems described by a file or a command."""

from __future__ import annotations

import errno
import re
import shutil
import signal
import socket
import textwrap
from collections.abc import Callable
from pathlib import Path

import psutil
import pytest
import requests

from bench.checkers.crashes import no_node_crashes
from bench.cluster.cluster import Cluster
from bench.control.commands import Commands
from bench.core.case import Case
from bench.core.errors import DidNotStartError, NodeCrashedError, WaitTimeoutError
from bench.core.operations import Operation, Outcome
from bench.core.schedule import Clients, Schedule
from bench.core.timeline import Logged, ShutDown, select
from bench.core.verdict import Verdict, Visibility, first_violation
from bench.replays import case_file
from bench.report.run_view import view_of
from bench.report.terminal import explain
from bench.runs import store
from bench.runs.result import Run
from bench.runs.runner import run_case
from bench.scenarios import test_basics, test_extended
from bench.systems.spec import SystemSpec
from faults.errors import UserError
from faults.kinds import FullDisk, Kill
from faults.links import Mode
from tests.live.clusters import TOYS, has_exited, time_out_when, unopened
from tests.marks import require_program
from tests.plans import plan
from tests.runs import run_test


def _cut_off(found: Cluster) -> None:
    """Cut n1 off, write at n1, and read at n2."""

    def served(asked: Callable[[], Operation], what: str) -> None:
        found.wait_until(lambda: asked().outcome is Outcome.OK, what)

    served(lambda: found.client("n1").put("k", "old"), "a write at n1")
    with found.network.isolated("n1", Mode.REFUSE):
        found.client("n1").put("k", "new")
        served(lambda: found.client("n2").get("k", consistent=True), "a read at n2")


def executed(system: str, toxiproxy: Path, runs: Path) -> Run:
    return run_test(_cut_off, runs, system=system)


def test_a_database_that_serves_an_old_value_is_invalid(tmp_path: Path, toxiproxy: Path) -> None:
    done = executed(str(TOYS / "forgetful.toml"), toxiproxy, tmp_path)
    found = first_violation(done.results)
    assert found is not None, explain(done.stored)
    assert found.check == "linearizable"
    assert found.detected_by == Visibility.BLACK_BOX
    explanation = view_of(store.read(done.folder)).explanation
    assert explanation is not None
    assert re.search("(?s)n1 lost the links.*to n1: put.*new.*to n2: .*get.*old", "".join(map(str, explanation.events)))


def test_a_correct_database_is_valid(tmp_path: Path, toxiproxy: Path) -> None:
    done = executed(str(TOYS / "register.toml"), toxiproxy, tmp_path)
    assert done.verdict is Verdict.VALID, explain(done.stored)


def test_a_case_reads_back_acknowledged_writes(tmp_path: Path, toxiproxy: Path) -> None:
    system, clients = str(TOYS / "register.toml"), Clients(at_s=0, for_s=1, number=1)
    schedule = Schedule(nodes=("n1", "n2", "n3"), members=("n1", "n2", "n3"), length_s=1, faults=(clients,))
    case = Case(workload="keys", system=system, body=schedule).with_body(retries=False)
    done = run_case(case, runs=tmp_path, backend="live")
    kept = next(result for result in done.results if result.check == "acknowledged_writes_survive")
    assert kept.verdict is Verdict.VALID, explain(done.stored)
    assert case_file.read(done.folder / "case.json").system == system


def test_a_power_loss_discards_unsynced_writes_since_the_cluster_was_ready(tmp_path: Path, toxiproxy: Path) -> None:
    shutil.copy(TOYS / "register.py", tmp_path)
    (tmp_path / "log.sh").write_text('echo started >> "$1/log"; shift; exec "$@"')
    config = (TOYS / "register.toml").read_text()
    (tmp_path / "system.toml").write_text(config.replace('command = "', 'command = "sh log.sh {data} '))

    def scenario(cluster: Cluster) -> None:
        cluster.restart("n1")
        cluster.wait_until(lambda: cluster.client("n1").put("x", "1").ok, "a write")
        cluster.power_loss(["n1"])

    run = run_test(scenario, tmp_path / "runs", system=str(tmp_path), nodes=2)
    assert (run.folder / "nodes/n1/data/log").read_text() == "started\n" * 2, "only the second of three lines is lost"


@pytest.mark.parametrize(
    ("scenario", "toy", "reason"),
    [
        (test_extended.test_older_disk, "register.toml", "leader: the system config does not cover finding the leader"),
        (test_extended.test_lost_log, "etcd.toml", "lost_files: "),
        (test_basics.test_three_nodes, None, "workload: the system config does not cover put"),
    ],
)
def test_a_scenario_that_the_config_rules_out_is_skipped_before_any_node_starts(
    tmp_path: Path, toxiproxy: Path, scenario: Callable[[Cluster], None], toy: str | None, reason: str
) -> None:
    system = str(TOYS / toy) if toy else str(SystemSpec.of_command("sleep 60"))
    done = run_test(scenario, tmp_path, system=system)
    assert done.verdict is Verdict.SKIPPED, explain(done.stored)
    assert reason in f"{done.decisive.check}: {done.decisive.reason}"
    assert not store.read(done.folder).evidence().timeline


@pytest.mark.long
def test_etcd_described_in_toml_passes_kill_leader(tmp_path: Path, toxiproxy: Path) -> None:
    require_program("etcd")
    system, backend = str(TOYS / "etcd.toml"), "live"
    done = run_test(test_basics.test_kill_leader, tmp_path, backend=backend, system=system)
    assert done.verdict is Verdict.VALID, explain(done.stored)
    with unopened(plan(1, system=system), tmp_path, toxiproxy) as found, found:
        client = found.client(found.wait_for_leader())
        written = client.put("k", "a")
        assert written.modify_index is not None
        assert client.cas("k", "b", written.modify_index).outcome is Outcome.OK
        assert client.cas("k", "c", written.modify_index).reason == "cas mismatch"
        assert client.get("k").value == "b"


# Ports, files and actions

WEB_SERVERS = """
command = [
    "{python} -S -m http.server {client.port} -b 127.0.0.1 -d {data}",
    "{python} -S -m http.server {gossip.port} -b 127.0.0.1 -d {data}",
]
client = "client.py"
ports = { client = "clients", raft = "peers", gossip = "peers" }
files = { "data/members" = "{each:{node}}", "data/leader" = "{gossip:n2}" }
leader = { path = "/leader" }
members = { path = "http://{gossip}/members" }
leave = { command = "sed -i /{node:target}/d {data}/members" }
stop = { command = "touch {data}/stopped" }
"""
FILE_CLIENT = """from pathlib import Path
def connect(host, port, timeout_s, fields): return Path(fields["data"])
def put(db, key, value): (db / key).write_text(value)
def get(db, key, linearizable): return (db / key).read_text() if (db / key).exists() else None
def init(db): (db / "initialised").mkdir()
def join(db, target): put(db, "members", get(db, "members", True) + " " + target["raft"])
"""


def web_servers(folder: Path, line_7: str = "") -> str:
    (folder / "system.toml").write_text(WEB_SERVERS)
    (folder / "client.py").write_text(FILE_CLIENT + line_7)
    return str(folder)


def test_files_and_actions_of_a_config(tmp_path: Path, toxiproxy: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.backends.live.node.STOP_DEADLINE_S", 2)  # The action `stop` does not end the node.
    planned = plan(2, system=web_servers(tmp_path))
    with unopened(planned, tmp_path / "runs", toxiproxy) as found, found:
        n1, n2 = (found.backend.processes[node].plan.data for node in found.nodes)
        assert [(data / "initialised").exists() for data in (n1, n2)] == [True, False]
        found.power_loss(["n2"])
        found.restart("n2")
        assert found.wait_for_leader() == "n2"
        assert requests.get(f"http://{found.client_address('n2')}/members", timeout=10).text == "n1\nn2"
        assert found.client("n2").leave("n1").ok
        assert found.members() == ("n2",)
        assert found.client("n2").join("n1").ok
        assert found.members() == ("n1", "n2")
        found.shutdown("n1")
        assert (n1 / "stopped").exists()
    assert left_behind() == []


STOPPING_SERVER = """
import http.server, signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: sys.exit(3))
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/refuse":
            return self.send_error(500)
        self.connection.shutdown(2)
        if self.path == "/close":
            self.server.server_close()
        time.sleep(2)
        sys.exit(0)
http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""
FETCH = "{python} -c 'import sys, urllib.request; urllib.request.urlopen(sys.argv[1])' http://{client}"


@pytest.mark.parametrize(
    ("stop", "exit_code"),
    [
        ('command = "false"', 3),
        ('path = "/refuse"', 3),
        ('path = "/disconnect"', 0),
        (f'command = "{FETCH}/close"', 0),
    ],
)
def test_only_a_node_that_ignores_a_failed_stop_gets_sigterm_at_once(
    stop: str, exit_code: int, tmp_path: Path, toxiproxy: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bench.backends.live.node.STOP_DEADLINE_S", 3600)  # Waiting for that would time the test out.
    (tmp_path / "server.py").write_text(STOPPING_SERVER)
    config = 'command = "{python} server.py {client.port}"\nports = { client = "clients" }\n'
    (tmp_path / "system.toml").write_text(f"{config}stop = {{ {stop} }}")
    with unopened(plan(1, system=str(tmp_path)), tmp_path / "runs", toxiproxy) as found, found:
        found.shutdown("n1")
        assert [stopped.exit_code for stopped in select(found.backend.timeline, ShutDown)] == [exit_code]


def test_a_cut_covers_every_port(tmp_path: Path, toxiproxy: Path) -> None:
    with unopened(plan(2, system=web_servers(tmp_path)), tmp_path / "runs", toxiproxy) as found, found:
        n1, n2 = found.backend.processes.plans.values()
        urls = [f"http://{n1.dial[address]}" for address in (n2.ports["gossip"], n2.listen, n2.proxy)]
        assert all(requests.get(url, timeout=10).ok for url in urls)
        with found.network.isolated("n1", Mode.REFUSE):
            for url in urls:
                with pytest.raises(requests.ConnectionError):
                    requests.get(url, timeout=10)


@pytest.mark.usefixtures("toxiproxy")
@pytest.mark.parametrize(
    ("function", "reason"),
    [
        ("def ready(db): put(db, 'tried', ''); return False", "ready returned False"),
        ("def get(db, *_): put(db, 'tried', '')", "get returned None after a put"),
    ],
)
def test_a_system_that_is_never_ready_is_an_error(
    tmp_path: Path, function: str, reason: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    time_out_when(lambda: any(tmp_path.glob("*/*/nodes/*/data/tried")), monkeypatch)
    system = web_servers(tmp_path, function)
    run = run_test(test_basics.test_three_nodes, tmp_path, nodes=2, system=system, timeout_scale=0.1)
    assert run.verdict is Verdict.ERROR
    assert f"not ready after 60 s: client.py:7: {reason}" in run.decisive.reason, (
        "a timeout scale below 1 has no effect"
    )


# Failed starts

SCRIPTS = {
    "silent.sh": "echo Serving nothing; exec sleep 60",
    "leaves.sh": "setsid sleep 60 &",
    "stubborn.sh": "trap '' TERM; echo up; while true; do sleep 1; done",
    "chatty.py": """
        import sys
        from http.server import HTTPServer, SimpleHTTPRequestHandler
        for _ in range(100):
            print("x" * 999_999)
        host, port = sys.argv[1].split(":")
        HTTPServer((host, int(port)), SimpleHTTPRequestHandler).serve_forever()
        """,
}


@pytest.fixture
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    for name, text in SCRIPTS.items():
        (tmp_path / name).write_text(textwrap.dedent(text).strip())
    (tmp_path / "garbage").write_bytes(b"\x00garbage")
    (tmp_path / "garbage").chmod(0o700)
    (tmp_path / "text").write_text("")
    return tmp_path


def left_behind() -> list[psutil.Process]:
    """Return the supervisors and their processes.

    A supervisor is a child of the forkserver, and outlives its descendants.
    """
    children = [child for child in psutil.Process().children() if not has_exited(child.pid)]
    servers = [child for child in children if "forkserver" in " ".join(child.cmdline())]
    return [process for server in servers for process in server.children(recursive=True)]


@pytest.mark.parametrize(
    ("typed", "error", "words"),
    [
        ("./nothing", UserError, "nothing is not there"),
        ("no-such-program", UserError, "there is no program no-such-program on PATH"),
        ("./text", UserError, "text is not executable"),
        (
            "./garbage",
            DidNotStartError,
            r"n\d did not start; last output: .*garbage cannot be run: Exec format",
        ),
        ("sh -c 'echo no licence; exit 3'", DidNotStartError, "did not start; last output: no licence"),
        ("sh leaves.sh", DidNotStartError, "did not start: it exited with status 0, .* in the foreground"),
        ("sh silent.sh", WaitTimeoutError, r"n1: .*nothing responds at 127\.0\.0\.1:\d+; it listens at no address"),
        (
            "{python} -S -u -m http.server 0 --bind 127.0.0.1",
            WaitTimeoutError,
            r"it listens at 127\.0\.0\.1:\d+; last output: Serving HTTP",
        ),
        (
            "{python} -S -m http.server {client.port:n1} --bind 127.0.0.1",
            DidNotStartError,
            "n[12] did .*Address already in use",
        ),
        ("mydb {peer:n9}", UserError, r"field \{peer:n9\} has no value"),
    ],
)
def test_a_failed_start_gives_the_reason_and_leaves_no_process(
    here: Path,
    toxiproxy: Path,
    monkeypatch: pytest.MonkeyPatch,
    typed: str,
    error: type[Exception],
    words: str,
) -> None:
    typed = typed.replace("mydb", "sh")
    planned = plan(2, system=str(SystemSpec.of_command(typed)))
    with unopened(planned, here, toxiproxy) as found:
        if error is WaitTimeoutError:
            time_out_when(lambda: found.backend.recording.log.read_text().count("Serving") == 2, monkeypatch)
        with pytest.raises(error, match=f"(?s){words}"), found:
            pass
    assert left_behind() == []


def test_nothing_starts_without_the_syscall_interceptor(
    here: Path, toxiproxy: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bench.systems.config.definition.why_unavailable", lambda: "a container forbids it")
    planned = plan(2, system=str(SystemSpec.of_command("sh silent.sh")))
    with (
        unopened(planned, here, toxiproxy) as found,
        pytest.raises(UserError, match="system calls can be intercepted: a container forbids it"),
        found,
    ):
        pass


def test_a_node_that_ignores_sigterm_is_killed(here: Path, toxiproxy: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.backends.live.node.STOP_DEADLINE_S", 0.1)
    planned = plan(1, system=str(SystemSpec.of_command("sh stubborn.sh", "up")))
    with unopened(planned, here, toxiproxy) as found, found:
        assert left_behind(), "the search for processes misses a running node"
        assert found.shutdown("n1") == "n1"
        assert found.backend.processes["n1"].state == "down"
    assert left_behind() == []


def test_last_output_without_a_newline_is_logged(here: Path, toxiproxy: Path) -> None:
    (here / "abrupt.sh").write_text("printf 'up\\nlast words'; exec sleep 60")
    with unopened(plan(1, system=str(SystemSpec.of_command("sh abrupt.sh", "up"))), here, toxiproxy) as found, found:
        found.kill("n1")
    assert "last words" in found.backend.recording.log.read_text()


def test_output_is_logged_while_the_disk_is_full(here: Path, toxiproxy: Path) -> None:
    (here / "writer.sh").write_text("echo up; while echo x >> $1/file; do sleep 0.01; done; echo it failed")
    with (
        unopened(plan(1, system=str(SystemSpec.of_command("sh writer.sh {data}", "up"))), here, toxiproxy) as found,
        found,
    ):
        found.begin(FullDisk("n1"))
        found.wait_until(lambda: not found.is_running("n1"), "n1 has exited")
    assert "it failed" in found.backend.recording.log.read_text()


@pytest.mark.parametrize(("pattern", "verdict"), [("call an operator", Verdict.VALID), ("other", Verdict.CRASH)])
@pytest.mark.long
def test_a_node_may_exit_after_asking_for_an_operator(
    pattern: str, verdict: Verdict, tmp_path: Path, toxiproxy: Path
) -> None:
    shutil.copy(TOYS / "register.py", tmp_path)
    give_up = "echo call an operator; exit 3"
    (tmp_path / "once.sh").write_text(f'mkdir "$1/started" || {{ rmdir "$1/started"; {give_up}; }}; shift; exec "$@"')
    config = (TOYS / "register.toml").read_text().replace('command = "', 'command = "sh once.sh {data} ')
    patterns = f'expected = [{{ exit = 3, log = "{pattern}" }}]'
    (tmp_path / "system.toml").write_text(f"{patterns}\n{config}")
    faults = (Kill(at_s=0, for_s=0.1, node="n1"),)
    schedule = Schedule(nodes=("n1", "n2", "n3"), members=("n1", "n2", "n3"), length_s=1, faults=faults)
    case = Case(workload="keys", system=str(tmp_path), body=schedule).with_body(retries=False)
    run = run_case(case, runs=tmp_path / "runs", backend="live")
    (found,) = (found for found in run.results if found.check == "no_node_crashes")
    assert found.verdict == verdict, explain(run.stored)
    assert len(found.waived) == (verdict is Verdict.VALID)


@pytest.mark.long
def test_a_node_with_huge_output_does_not_block_the_start(here: Path, toxiproxy: Path) -> None:
    system = str(SystemSpec.of_command("{python} chatty.py {client}"))
    with unopened(plan(1, system=system), here, toxiproxy) as found, found:
        assert found.is_running("n1")
    assert found.backend.recording.log.stat().st_size < 10_000_000


@pytest.mark.usefixtures("toxiproxy")
@pytest.mark.long
def test_a_case_is_an_error_if_a_node_never_reports_its_status(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    time_out_when((tmp_path / "asked").exists, monkeypatch)
    (tmp_path / "leader.sh").write_text(f"touch {tmp_path}/asked; false")
    shutil.copy(TOYS / "register.py", tmp_path)
    system = tmp_path / "wrong.toml"
    system.write_text((TOYS / "register.toml").read_text() + '[leader]\ncommand = "sh leader.sh"\nname = "leader"\n')
    schedule = Schedule(nodes=("n1", "n2"), members=("n1", "n2"), length_s=1, faults=())
    case = Case(workload="keys", system=str(system), body=schedule).with_body(retries=False)
    run = run_case(case, runs=tmp_path, backend="live")
    assert run.verdict == Verdict.ERROR, explain(run.stored)
    assert "sh exited" in run.decisive.reason


DIALER = """
import socket, sys
server = socket.create_server(("127.0.0.1", int(sys.argv[1])))
while request := server.accept()[0]:
    if request.recv(1):
        request.sendall(bytes([socket.socket().connect_ex(("127.0.0.1", int(sys.argv[2])))]))
"""


def test_a_port_is_reachable_as_soon_as_it_listens(tmp_path: Path, toxiproxy: Path) -> None:
    (tmp_path / "dialer.py").write_text(DIALER)
    (tmp_path / "system.toml").write_text('command = "{python} dialer.py {client.port} {peer.port:n2}"')
    with unopened(plan(2, system=str(tmp_path)), tmp_path / "runs", toxiproxy) as cluster, cluster:

        def errno_of_connect() -> int:
            with socket.create_connection(cluster.backend.processes["n1"].plan.listen) as dialer:
                dialer.sendall(b"?")
                return dialer.recv(1)[0]

        assert errno_of_connect() == errno.ECONNREFUSED
        with socket.create_server(cluster.backend.processes["n2"].plan.peer):
            assert errno_of_connect() == 0


def test_files_of_the_first_start_survive_a_power_loss_of_a_bare_command(here: Path, toxiproxy: Path) -> None:
    (here / "first.sh").write_text('mkdir "$1/sub"; echo 1 | tee "$1/id" > "$1/sub/id"; echo up; exec sleep 60')
    with (
        unopened(plan(1, system=str(SystemSpec.of_command("sh first.sh {data}", "up"))), here, toxiproxy) as found,
        found,
    ):
        data = found.backend.processes["n1"].plan.data
        (data / "later").write_text("1\n")
        found.backend.await_started()
        found.power_loss(["n1"])
        assert [(data / name).read_text() for name in ("id", "sub/id", "later")] == ["1\n", "1\n", ""]


def test_a_node_that_joins_again_is_a_member_and_must_keep_running(tmp_path: Path, toxiproxy: Path) -> None:
    with unopened(plan(2, system=web_servers(tmp_path)), tmp_path / "runs", toxiproxy) as found, found:

        def crash() -> None:
            psutil.Process(found.backend.processes["n1"].pid).send_signal(signal.SIGHUP)  # SIGKILL would be a fault.
            found.wait_until(lambda: not found.is_running("n1"), "n1 has exited")

        client = found.client("n2")
        assert client.leave("n1").ok
        crash()
        assert client.join("n1").ok
        found.restart("n1")
        assert no_node_crashes(found.backend.evidence())[0].verdict is Verdict.VALID
        assert "n1" in found.backend.membership().members
        crash()
        with pytest.raises(NodeCrashedError, match="n1 exited with status -1"):
            found.wait_until(lambda: False, "the crash ends this wait")


def test_errors_are_found_in_log_files_and_long_lines(tmp_path: Path, toxiproxy: Path) -> None:
    (tmp_path / "system.toml").write_text('command = "sh log.sh {data}"\nready = "up"\nlog.files = ["{data}/*.log"]')
    (tmp_path / "log.sh").write_text("""
        echo risk of corruption
        mkdir "$1/started" || printf '%5000s panic: late' x >> "$1/server.log"
        echo up; exec sleep 60""")
    with unopened(plan(1, system=str(tmp_path)), tmp_path / "runs[1]", toxiproxy) as found, found:
        found.restart("n1")
    (error,) = (logged for logged in select(found.timeline, Logged) if logged.panic)
    assert error.line.endswith("x panic: late")


# What the system reports


def register_with(folder: Path, leader: str, action: str = "leader") -> str:
    """Return the toy register, with this expression as the result of its function `leader` or `status`."""
    shutil.copy(TOYS / "register.py", folder)
    functions = (
        f"def connect(host, port, timeout_s, fields): return fields['node']\ndef {action}(node): return {leader}"
    )
    table = "status.leader = 'leader'\n" if action == "status" else ""
    (folder / "client.py").write_text(functions)
    (folder / "system.toml").write_text(f"client = 'client.py'\n{table}{(TOYS / 'register.toml').read_text()}")
    return str(folder)


@pytest.mark.parametrize(("leader", "named"), [("node == 'n1'", ["n1", None]), ("'n1'", ["n1", "n1"])])
def test_status_shows_only_what_the_nodes_report(
    tmp_path: Path, toxiproxy: Path, leader: str, named: list[str | None]
) -> None:
    with unopened(plan(2, system=register_with(tmp_path, leader)), tmp_path, toxiproxy) as found, found:
        rows = Commands(found, print).status()["nodes"]
        assert ("led by" in str(found.status("n2"))) == (named[1] is not None)
    assert [(row["leader"], row["member"]) for row in rows] == [(name, None) for name in named]


def test_status_of_a_bare_command_has_no_url_member_or_leader(tmp_path: Path, toxiproxy: Path) -> None:
    system = str(SystemSpec.of_command("{python} -S -m http.server --bind {client.host} {client.port}"))
    with unopened(plan(1, system=system), tmp_path, toxiproxy) as found, found:
        status, address = Commands(found, print).status(), str(found.client_address("n1"))
    (row,) = status["nodes"]
    assert status["reports_leader"] is False
    assert row["member"] is None
    assert row["http"] is None
    assert row["address"] == address


@pytest.mark.parametrize("action", ["leader", "status"])
def test_several_leaders_before_any_fault_keep_the_cluster_from_forming(
    action: str, tmp_path: Path, toxiproxy: Path
) -> None:
    leader = "node if __import__('os').path.exists(f'{__file__}.sharded') else 'n1'"
    system = register_with(tmp_path, leader if action == "leader" else f"{{'leader': {leader}}}", action)
    with unopened(plan(2, system=system), tmp_path, toxiproxy) as found, found:
        (tmp_path / "client.py.sharded").touch()
        assert "n1, n2 all lead before any fault; if the system is sharded" in next(found.backend.system.form_cluster())
