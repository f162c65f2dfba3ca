"""Third-party systems described by a file, a command or a class."""

from __future__ import annotations

import shutil
import textwrap
from collections.abc import Callable
from pathlib import Path

import psutil
import pytest

import bench.systems.protocol
from bench import corpus
from bench.core import cluster
from bench.core.case import Case, plan
from bench.core.cluster import Cluster, DidNotStartError, WaitTimeoutError
from bench.core.operations import Operation, Outcome
from bench.core.schedule import Clients, Schedule
from bench.core.verdict import Verdict, Visibility, first_violation
from bench.live.cluster import LiveCluster
from bench.runs import case_file
from bench.runs.runner import Run, run_case, run_scenario
from bench.scenarios import SCENARIOS
from bench.scenarios.registry import Scenario
from bench.systems import command_system_name
from bench.systems.described.node import node_processes
from faults.errors import UserError
from faults.links import Mode
from tests.integration.live import unopened

TOYS = Path(__file__).parent / "toys"
NATS = Path(corpus.__file__).parent / "third_party" / "nats.py"


def _cut_off(found: Cluster) -> None:
    """Cut n1 off, write at n1, and read at n2."""

    def served(asked: Callable[[], Operation], what: str) -> None:
        found.wait_until(lambda: asked().outcome is Outcome.OK, what)

    served(lambda: found.client("n1").put("k", "old"), "a write at n1")
    with found.network.isolated("n1", Mode.REFUSE):
        found.client("n1").put("k", "new")
        served(lambda: found.client("n2").get("k", consistent=True), "a read at n2")


def played(system: str, toxiproxy: Path, runs: Path) -> Run:
    scenario = Scenario(
        name="cut_off", family="cut_off", description="what was acknowledged is read", play=_cut_off, nodes=3
    )
    return run_scenario(scenario, runs=runs, world="live", system=system)


def test_a_database_that_loses_writes_is_invalid(tmp_path: Path, toxiproxy: Path) -> None:
    done = played(str(TOYS / "forgetful.toml"), toxiproxy, tmp_path)
    found = first_violation(done.findings)
    assert found is not None, done.explain()
    assert (found.check, found.detected_by) == ("linearizable", Visibility.BLACK_BOX)


def test_a_correct_database_is_valid(tmp_path: Path, toxiproxy: Path) -> None:
    done = played(str(TOYS / "register.toml"), toxiproxy, tmp_path)
    assert done.verdict is Verdict.VALID, done.explain()


def test_a_case_reads_back_acknowledged_writes(tmp_path: Path, toxiproxy: Path) -> None:
    system, clients = str(TOYS / "register.toml"), Clients(at_s=0, for_s=2, number=2)
    schedule = Schedule(nodes=("n1", "n2", "n3"), members=("n1", "n2", "n3"), length_s=2, faults=(clients,))
    case = Case(schedule=schedule, workload="keys", retries=False, system=system)
    done = run_case(case, runs=tmp_path, world="live")
    kept = next(finding for finding in done.findings if finding.check == "acknowledged_writes_survive")
    assert kept.verdict is Verdict.VALID, done.explain()
    assert case_file.load(done.case_file).system == system


def test_the_documented_example_class_works(tmp_path: Path, toxiproxy: Path) -> None:
    docstring = str(bench.systems.protocol.__doc__)
    source = textwrap.dedent(docstring.partition("::\n")[2]).strip()
    assert len(source.splitlines()) < 60
    (tmp_path / "my_system.py").write_text(source)
    shutil.copy(TOYS / "register.py", tmp_path / "mydb.py")
    done = played(str(tmp_path / "my_system.py"), toxiproxy, tmp_path / "runs")
    assert done.verdict is Verdict.VALID, done.explain()


def test_a_scenario_that_needs_the_leader_is_skipped_without_a_leader_section(tmp_path: Path, toxiproxy: Path) -> None:
    system, world = str(TOYS / "register.toml"), "live"
    done = run_scenario(SCENARIOS["kill_leader"], runs=tmp_path, world=world, system=system)
    assert done.verdict is Verdict.SKIPPED, done.explain()
    assert any("does not cover finding the leader" in finding.reason for finding in done.findings)


def test_etcd_described_in_toml_passes_kill_leader(tmp_path: Path, toxiproxy: Path) -> None:
    if shutil.which("etcd") is None:
        pytest.skip("there is no etcd on PATH; Debian has it as etcd-server")
    system, world = str(TOYS / "etcd.toml"), "live"
    done = run_scenario(SCENARIOS["kill_leader"], runs=tmp_path, world=world, system=system)
    assert done.verdict is Verdict.VALID, done.explain()
    with unopened(plan(1, system=system), tmp_path, toxiproxy) as found, found:
        client = found.client(found.wait_for_leader())
        written = client.put("k", "a")
        assert written.modify_index is not None
        assert client.cas("k", "b", written.modify_index).outcome is Outcome.OK
        assert client.cas("k", "c", written.modify_index).reason == "cas mismatch"
        assert client.get("k").value == "b"


@pytest.fixture
def nats_server(interceptor: None) -> None:
    if shutil.which("nats-server") is None:
        pytest.skip(f"there is no nats-server on PATH; {NATS.name} says how to build one")


@pytest.mark.usefixtures("nats_server")
@pytest.mark.long
def test_nats_survives_kills_but_not_power_loss(tmp_path: Path, toxiproxy: Path) -> None:
    killed, dark = (
        run_scenario(SCENARIOS[name], runs=tmp_path, world="live", system=str(NATS))
        for name in ("simultaneous_restart[all_nodes]", "power_loss")
    )
    assert killed.verdict is Verdict.VALID, killed.explain()
    found = first_violation(dark.findings)
    assert found is not None, dark.explain()
    assert (found.check, found.detected_by) == ("acknowledged_writes_survive", Visibility.BLACK_BOX)


@pytest.mark.usefixtures("nats_server")
@pytest.mark.long
def test_nats_with_sync_always_survives_power_loss(tmp_path: Path, toxiproxy: Path) -> None:
    system, world = str(NATS.with_name("nats_always.py")), "live"
    done = run_scenario(SCENARIOS["power_loss"], runs=tmp_path, world=world, system=system)
    assert done.verdict is Verdict.VALID, done.explain()


# Failed starts

SCRIPTS = {
    "silent.sh": "exec sleep 60",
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


def left_behind(found: LiveCluster) -> list[psutil.Process]:
    return [process for node in found.nodes for process in node_processes(found.node_plan(node).folder)]


@pytest.mark.parametrize(
    ("typed", "error", "words"),
    [
        ("./nothing", UserError, "nothing is not there"),
        ("no-such-program", UserError, "there is no program no-such-program on PATH"),
        ("./text", UserError, "text is not executable"),
        (
            "./garbage",
            DidNotStartError,
            "n1 did not start; last output: .*garbage cannot be run: Exec format",
        ),
        ("sh -c 'echo no licence; exit 3'", DidNotStartError, "did not start; last output: no licence"),
        ("sh leaves.sh", DidNotStartError, "did not start: it exited with status 0, .* in the foreground"),
        ("sh silent.sh", WaitTimeoutError, r"n1: .*nothing responds at 127\.0\.0\.1:\d+; it listens at no address"),
        (
            "python3 -u -m http.server 0 --bind 127.0.0.1",
            WaitTimeoutError,
            r"it listens at 127\.0\.0\.1:\d+; last output: Serving HTTP",
        ),
        (
            "python3 -m http.server {client.port:n1} --bind 127.0.0.1",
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
    monkeypatch.setattr(cluster, "UP_DEADLINE_S", 4.0)
    typed = typed.replace("mydb", "sh")
    planned = plan(2, system=command_system_name(typed))
    with unopened(planned, here, toxiproxy) as found, pytest.raises(error, match=f"(?s){words}"), found:
        pass
    assert left_behind(found) == []


def test_nothing_starts_without_the_syscall_interceptor(
    here: Path, toxiproxy: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("bench.systems.described.system.why_unavailable", lambda: "a container forbids it")
    planned = plan(2, system=command_system_name("sh silent.sh"))
    with (
        unopened(planned, here, toxiproxy) as found,
        pytest.raises(UserError, match="cannot intercept the command's system calls: a container forbids it"),
        found,
    ):
        pass


def test_a_node_that_ignores_sigterm_is_killed(here: Path, toxiproxy: Path) -> None:
    with unopened(plan(1, system=command_system_name("sh stubborn.sh", "up")), here, toxiproxy) as found, found:
        assert found.shut_down("n1") == "n1"
        assert found.state("n1") == "down"
    assert left_behind(found) == []


def test_last_output_without_a_newline_is_logged(here: Path, toxiproxy: Path) -> None:
    (here / "abrupt.sh").write_text("printf 'up\\nlast words'; exec sleep 60")
    with unopened(plan(1, system=command_system_name("sh abrupt.sh", "up")), here, toxiproxy) as found, found:
        found.kill("n1")
    assert "last words" in found.recording.log.read_text()


def test_a_node_with_huge_output_does_not_block_the_start(here: Path, toxiproxy: Path) -> None:
    system = command_system_name("python3 chatty.py {client}")
    with unopened(plan(1, system=system), here, toxiproxy) as found, found:
        assert found.is_running("n1")
    assert found.recording.log.stat().st_size < 10_000_000


@pytest.mark.usefixtures("toxiproxy")
def test_a_case_is_unknown_if_a_node_never_reports_its_status(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.live.cluster.UP_DEADLINE_S", 3.0)
    shutil.copy(TOYS / "register.py", tmp_path)
    system = tmp_path / "wrong.toml"
    system.write_text((TOYS / "register.toml").read_text() + '[leader]\ncommand = "false"\nname = "leader"\n')
    schedule = Schedule(nodes=("n1",), members=("n1",), length_s=1, faults=())
    case = Case(schedule=schedule, workload="keys", retries=False, system=str(system))
    run = run_case(case, runs=tmp_path, world="live")
    assert (run.verdict, "every node" in run.decisive.reason) == (Verdict.UNKNOWN, True), run.explain()
