"""Time in a debugger counts against nothing, and a tracer that holds nothing excuses nothing."""

import itertools
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path

import pytest

from bench.backends.live.waiting import wait_until
from bench.cluster.cluster import Cluster
from bench.cluster.recovery.attempt import RecoveryAttempt, RecoveryError
from bench.core.analysis.periods import fault_periods
from bench.core.errors import WaitTimeoutError
from bench.core.steps import Heal, Inject
from bench.core.timeline import (
    BareMajority,
    BenchFroze,
    DumpReason,
    FaultBegan,
    RecoveryFailure,
    RecoveryFinished,
    ShutDown,
    select,
)
from bench.core.verdict import Verdict
from bench.report.terminal import explain
from faults import freezes
from faults.kinds import Pause
from faults.processes import proc
from tests.forked import ROOT, run_pytest
from tests.live.clusters import has_exited
from tests.live.databases import require
from tests.live.debug_adapter import attached
from tests.live.disks.store import run_store, write
from tests.live.terminal import Terminal, bench, final_output
from tests.marks import needs_program, require_tool
from tests.runs import run_test

pytestmark = pytest.mark.usefixtures("toxiproxy", "interceptor")

GDB = ("gdb", "--nx", "--quiet", "-iex", "set auto-solib-add off", "-iex", "set debuginfod enabled off")
SHORT_LIMIT = """
import pytest

@pytest.fixture
def short_limit(monkeypatch):
    monkeypatch.setattr("bench.runs.specs.LIMIT_S", 2)
"""


@contextmanager
def tracing_process(pid: int, *argv: str) -> Iterator[Callable[[str], None]]:
    """Attach a tracer to the process, and yield a function that types a command into it."""
    command = [*argv, "-p", str(pid)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as tool:
        assert tool.stdin is not None
        commands = tool.stdin.fileno()

        def type_command(line: str) -> None:
            os.write(commands, f"{line}\n".encode())

        try:
            wait_until(lambda: proc.tracer(pid), "the tracer has attached")
            yield type_command
        finally:
            tool.kill()


def tracing(cluster: Cluster, node: str, *argv: str) -> AbstractContextManager[Callable[[str], None]]:
    pid = cluster.process(node).pid
    assert pid is not None
    return tracing_process(pid, *argv)


def wait_for_hold() -> None:
    wait_until(freezes.is_held, "the bench notices the hold")


def holds_of(cluster: Cluster) -> list[FaultBegan]:
    return [began for began in select(cluster.timeline, FaultBegan) if began.by_debugger]


@pytest.mark.long
@needs_program("gdb")
def test_a_leader_may_be_held_and_stepped_for_longer_than_every_limit(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        leader = cluster.put("a", "1")
        with cluster.run_clients(), tracing(cluster, leader, *GDB) as gdb:
            wait_for_hold()
            gdb("shell sleep 2\nstepi\n" * 4 + "detach")
            cluster.wait_for_writes(timeout_s=5)

    run = run_test(scenario, tmp_path, limit_s=6)

    assert run.verdict is Verdict.VALID, explain(run.stored)
    evidence = run.stored.evidence()
    (pause,) = fault_periods(evidence.timeline)
    (hold,) = (freeze for freeze in evidence.records(BenchFroze) if freeze.held)
    assert (pause.state, hold.held) == ("held by a debugger", (pause.target,))
    assert hold.lasted_s > 7
    assert not any(hold.since_s + 1 < op.invoked_s < hold.at_s for op in evidence.history)


@needs_program("gdb")
def test_a_node_that_is_held_at_the_end_is_not_killed(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        write(cluster, "a")
        gdb = exits.enter_context(tracing(cluster, "n1", *GDB))
        gdb(f"shell sleep 1 && grep State /proc/{cluster.process('n1').pid}/status > {tmp_path / 'state'}\ndetach")

    with ExitStack() as exits:
        run = run_store(tmp_path, scenario, "{data}")

    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert "tracing stop" in (tmp_path / "state").read_text()


@pytest.mark.long
@needs_program("gdb")
def test_a_shutdown_waits_for_the_debugger_even_if_the_user_has_requested_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def scenario(cluster: Cluster) -> None:
        write(cluster, "a")
        with tracing(cluster, "n1", *GDB) as gdb:
            wait_for_hold()
            gdb("shell sleep 4\ndetach")
            with freezes.user_request():
                cluster.shutdown("n1")

    monkeypatch.setattr("bench.backends.live.node.STOP_DEADLINE_S", 1.5)
    run = run_store(tmp_path, scenario, "{data}")

    assert [stop.forced for stop in run.stored.evidence().records(ShutDown)] == [False]


@needs_program("gdb")
def test_a_held_node_that_the_user_gives_up_has_not_hung_at_its_shutdown(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        write(cluster, "a")
        with tracing(cluster, "n1", *GDB):
            wait_for_hold()
            freezes.abandon_holds()
            cluster.shutdown("n1")

    run = run_store(tmp_path, scenario, "{data}")

    assert run.verdict is Verdict.VALID, explain(run.stored)


@needs_program("gdb")
def test_the_users_requests_end_during_a_hold_and_so_does_the_run_at_ctrl_c(tmp_path: Path) -> None:
    pids = []

    def scenario(cluster: Cluster) -> None:
        pids.append(cluster.process("n1").pid)
        exits.enter_context(tracing(cluster, "n1", *GDB))
        wait_for_hold()
        with freezes.user_request():
            assert cluster.status("n1") is None
            cluster.wait(0.1)
        threading.Timer(0, signal.pthread_kill, (threading.get_ident(), signal.SIGINT)).start()
        cluster.wait(0.1)

    with ExitStack() as exits:
        with pytest.raises(KeyboardInterrupt):
            run_store(tmp_path, scenario, "{data}")
        assert all(pid and has_exited(pid) for pid in pids)


@pytest.mark.parametrize(
    "tracer",
    [
        pytest.param(
            ("strace", "-f", "-e", "inject=all:delay_enter=300ms"), marks=needs_program("strace"), id="strace"
        ),
        pytest.param((*GDB, "-ex", "continue"), marks=needs_program("gdb"), id="running gdb"),
    ],
)
def test_a_tracer_that_holds_nothing_lets_a_wait_time_out(tracer: tuple[str, ...], tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        with tracing(cluster, "n1", *tracer):
            cluster.backend.wait_for_debuggers()  # gdb holds the node while it attaches.
            earlier = holds_of(cluster)
            with pytest.raises(WaitTimeoutError):
                cluster.wait_until(lambda: False, "never", timeout_s=1)
            assert holds_of(cluster) == earlier
            assert "gdb" in tracer or not earlier

    run = run_store(tmp_path, scenario, "{data}")

    assert run.verdict is Verdict.VALID, explain(run.stored)


@pytest.mark.long
@needs_program("gdb")
def test_the_recovery_phase_sends_no_signal_to_a_debugged_node(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        cluster.put("a", "1")
        for node in cluster.nodes:
            exits.enter_context(tracing(cluster, node, *GDB, "-ex", "continue", "-ex", "quit"))
        cluster.backend.wait_for_debuggers()
        cluster.recover()
        assert all(map(cluster.backend.processes.has_debugger, cluster.nodes))

    require("pysyncobj")
    with ExitStack() as exits:
        run = run_test(scenario, tmp_path, system="pysyncobj")

    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert any(run.stored.evidence().records(BareMajority))


@needs_program("gdb")
@pytest.mark.parametrize(("failures", "has_recovered"), [(1, True), (2, False)])
def test_only_the_recovery_checks_that_a_hold_has_interrupted_are_repeated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, failures: int, has_recovered: bool
) -> None:
    clusters: list[Cluster] = []
    attempts = itertools.count(1)

    def run_checks(
        attempt: RecoveryAttempt, original: Callable[[RecoveryAttempt], float] = RecoveryAttempt.run
    ) -> float:
        number = next(attempts)
        if number == 1:
            with tracing(clusters[0], "n1", *GDB) as gdb:
                wait_for_hold()
                gdb("detach")
                freezes.wait_for_release()
        if number <= failures:
            raise RecoveryError(RecoveryFailure(clusters[0].now_s, "no write succeeded"))
        return original(attempt)

    monkeypatch.setattr(RecoveryAttempt, "run", run_checks)
    run = run_store(tmp_path, clusters.append, "{data}")

    finished, *_ = run.stored.evidence().records(RecoveryFinished)
    assert (finished.failure is None) is has_recovered


@needs_program("gdb")
def test_the_benchs_own_gdb_is_no_hold(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def dump_slowly(pids: list[int], **_: object) -> tuple[list[object], list[str]]:
        subprocess.run([*GDB, "--batch", "-p", str(pids[0]), "-ex", "shell sleep 0.5"], check=True, capture_output=True)
        return [], []

    def scenario(cluster: Cluster) -> None:
        cluster.backend.stacks.dump(DumpReason.COMMAND)
        assert not holds_of(cluster)

    monkeypatch.setattr("bench.backends.live.stacks.dump_of", dump_slowly)
    run = run_store(tmp_path, scenario, "{data}")

    assert run.verdict is Verdict.VALID, explain(run.stored)


@needs_program("gdb")
def test_a_hold_under_up_is_named_by_status_and_replays_as_a_pause(terminal: Terminal) -> None:
    up = terminal.up("1 --profile low-latency")
    (row,) = terminal.status()["nodes"]
    with tracing_process(row["pid"], *GDB) as gdb:
        wait_until(lambda: "n1 is held by a debugger" in bench(terminal, "status"), "the status names the hold")
        assert terminal.status()["nodes"][0]["is_held"]
        gdb("detach")
        wait_until(lambda: "held" not in bench(terminal, "status"), "the hold has ended")
    terminal.succeed("put", "a", "1")
    bench(terminal, "down")
    final_output(up)

    case = terminal.stored_run().case()
    assert case is not None
    faults = [step for step in case.body.entries if isinstance(step, Inject | Heal)]
    assert faults == [Inject(Pause("leader")), Heal("leader", only="Pause")]


PDB_TEST = """
from bench.core.timeline import BenchFroze, select

def test_it(short_limit, cluster):
    with cluster.run_clients():
        breakpoint()
        cluster.wait_for_writes()
    assert cluster.client("leader").get("typed").value == "1"
    (hold,) = (freeze for freeze in select(cluster.timeline, BenchFroze) if freeze.held == ("the test",))
    assert hold.lasted_s > 3
    assert sum(hold.since_s + 0.5 < op.invoked_s < hold.at_s for op in cluster.history) == 1
"""


@pytest.mark.long
def test_the_prompt_of_pdb_may_use_the_cluster_for_longer_than_the_time_limit(tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(SHORT_LIMIT + PDB_TEST)
    output = run_pytest(tmp_path, input='cluster.wait(3)\ncluster.put("typed", "1")\ncontinue\n').stdout
    assert "1 passed in" in output, output


DEBUGPY_TEST = """
import debugpy

def test_held(short_limit, cluster):
    debugpy.breakpoint()
    assert cluster.client("leader").get("typed").value == "1"

def test_hang(short_limit, cluster):
    cluster.wait(600)
"""


@contextmanager
def under_debugpy(folder: Path) -> Iterator[tuple[subprocess.Popen[bytes], socket.socket]]:
    """Start pytest under debugpy, and yield it with the connection to its adapter."""
    with ExitStack() as exits:
        port_file = folder / "port"
        script = (
            "import debugpy, pathlib, pytest;"
            f"pathlib.Path({str(port_file)!r}).write_text(str(debugpy.listen(0)[1]));"
            "debugpy.wait_for_client();"
            "pytest.main(['-q', '-p', 'raft_bench.pytest_plugin', '--cluster-runs=runs'])"
        )
        env = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(ROOT)}
        argv = [sys.executable, "-c", script]
        output = exits.enter_context((folder / "output").open("w"))
        process = exits.enter_context(subprocess.Popen(argv, cwd=folder, env=env, stdout=output))
        exits.callback(process.kill)
        yield process, connect_to_adapter(port_file)


def connect_to_adapter(port_file: Path) -> socket.socket:
    port = wait_until(lambda: port_file.read_text() if port_file.exists() else "", "debugpy listens")
    return socket.create_connection(("127.0.0.1", int(port)))


@pytest.mark.long
def test_debugpy_holds_a_test_but_neither_the_bench_nor_a_later_hang(tmp_path: Path) -> None:
    require_tool("debugpy")
    (tmp_path / "test_it.py").write_text(SHORT_LIMIT + DEBUGPY_TEST)
    with under_debugpy(tmp_path) as (process, connection), attached(connection) as editor:
        thread = editor.wait_for("stopped")["threadId"]
        editor.evaluate(thread, 'cluster.wait(3), cluster.put("typed", "1")')
        editor.request("continue", threadId=thread)
        editor.wait_for("terminated")
        process.wait()

    output = (tmp_path / "output").read_text()
    assert "1 failed, 1 passed" in output, output
    assert "the test did not finish within 2 s" in output
    assert "debugpyAttach" not in [message.get("event") for message in editor.unread]


APPLICATION = """
import debugpy, pathlib, sys
pathlib.Path(sys.argv[1]).write_text(str(debugpy.listen(0)[1]))
debugpy.wait_for_client()
debugpy.breakpoint()
print("done")
"""


@pytest.mark.long
def test_debugpy_holds_a_python_program(tmp_path: Path) -> None:
    def scenario(cluster: Cluster) -> None:
        cluster.spawn("app", [sys.executable, tmp_path / "held.py", tmp_path / "port"])
        with attached(connect_to_adapter(tmp_path / "port")) as editor:
            thread = editor.wait_for("stopped")["threadId"]
            wait_for_hold()
            editor.request("continue", threadId=thread)
            cluster.process("app").wait_for_line("done")

    require_tool("debugpy")
    (tmp_path / "held.py").write_text(APPLICATION)
    run = run_store(tmp_path, scenario, "{data}")

    assert run.verdict is Verdict.VALID, explain(run.stored)
    assert [period.state for period in fault_periods(run.stored.evidence().timeline)] == ["held by a debugger"]
