"""The control API, tested without a cluster."""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest.mock import ANY, MagicMock

import msgspec
import pytest
import requests
from click.testing import CliRunner
from flask.testing import FlaskClient

from bench.backends.simulated.backend import SimulatedCluster
from bench.commands.main import cli
from bench.control import handover, registry
from bench.control.api import ControlServer, control_app
from bench.control.client import send_command
from bench.control.commands import CommandHandler, Commands
from bench.control.link_switches import Switchable
from bench.core import steps
from bench.core.timeline import FaultBegan, UserCommand, select
from faults.errors import UserError
from faults.kinds import Bandwidth, Cut, Delay, Kill, Pause
from faults.links import Link, Mode
from faults.network.http_client import HttpClient, HttpResponse
from faults.processes.managed import allow_open_files
from tests.plans import plan

Interactive = tuple[Callable[[str], str], SimulatedCluster]
TOKEN = {"Authorization": "Bearer secret"}


class NoArguments(msgspec.Struct):
    pass


class NodeArguments(msgspec.Struct, forbid_unknown_fields=True):
    node: str


class Handlers(list[NodeArguments]):
    """Command handlers that record their successful calls."""

    def kill(self, arguments: NodeArguments) -> dict[str, Any]:
        if arguments.node == "n9":
            raise ValueError("there is no n9")
        self.append(arguments)
        return {"node": arguments.node}

    def fail(self, _: NoArguments) -> dict[str, Any]:
        raise RuntimeError("a bug")

    def write(self, _: NoArguments) -> dict[str, Any]:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


@pytest.fixture
def handlers() -> Handlers:
    return Handlers()


@pytest.fixture
def client(handlers: Handlers) -> FlaskClient:
    commands: dict[str, CommandHandler] = {
        "kill": (NodeArguments, handlers.kill),
        "fail": (NoArguments, handlers.fail),
        "write": (NoArguments, handlers.write),
    }
    return control_app("secret", commands).test_client()


def test_command_with_the_token_is_executed(client: FlaskClient, handlers: Handlers) -> None:
    response = client.post("/kill", json={"node": "n1"}, headers=TOKEN)
    assert response.status_code == 200
    assert response.get_json() == {"node": "n1"}
    assert handlers == [NodeArguments("n1")]


@pytest.mark.parametrize("headers", [{}, {"Authorization": "Bearer other"}, {"Authorization": "Bearer secré"}])
@pytest.mark.parametrize(("method", "path"), [("POST", "/kill"), ("GET", "/kill"), ("POST", "/x"), ("GET", "/a/b")])
def test_request_without_the_token_gets_only_401(
    client: FlaskClient, handlers: Handlers, method: str, path: str, headers: dict[str, str]
) -> None:
    response = client.open(path, method=method, json={"node": "n1"}, headers=headers)
    assert response.status_code == 401
    assert response.get_json() == {"error": "the token is wrong"}
    assert handlers == []


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Host": "evil.example"}, 400),
        ({"Host": "127.0.0.1.evil.example:80"}, 400),
        ({"Host": "127.0.0.1@evil.example"}, 400),
        ({"Origin": "http://evil.example"}, 403),
        ({"Origin": "http://127.0.0.1@evil.example"}, 403),
        ({"Origin": "null"}, 403),
        ({"Origin": ""}, 403),
        ({"Origin": "http://[127.0.0.1"}, 403),
        ({"Host": "127.0.0.1:18000", "Origin": "http://127.0.0.1:3000"}, 403),
        ({"Host": "127.0.0.1:18000", "Origin": "http://localhost:18000"}, 403),
        ({"Host": "127.0.0.1:18000", "Origin": "http://127.0.0.1:18000"}, 200),
        ({"Host": "localhost"}, 200),
    ],
)
def test_foreign_host_or_origin_is_rejected_even_with_the_token(
    client: FlaskClient, handlers: Handlers, headers: dict[str, str], status: int
) -> None:
    response = client.post("/kill", json={"node": "n1"}, headers=TOKEN | headers)
    assert response.status_code == status
    assert set(response.get_json()) == ({"node"} if status == 200 else {"error"})
    assert bool(handlers) == (status == 200)


@pytest.mark.parametrize(
    ("method", "path", "body", "status", "message"),
    [
        ("POST", "/x", b"", 404, "there is no command x"),
        ("POST", "/a/b", b"", 404, "not found"),
        ("GET", "/kill", b"", 405, "not allowed"),
        ("POST", "/kill", b"{", 400, "truncated"),
        ("POST", "/kill", b'{"node": "n1", "hard": true}', 400, "hard"),
        ("POST", "/kill", b'{"node": "n9"}', 400, "there is no n9"),
        ("POST", "/kill", b" " * 65 * 1024, 413, "exceeds"),
        ("POST", "/write", b"{}", 500, "No space left on device; make room"),
        ("POST", "/fail", b"", 500, "internal error"),
    ],
)
def test_errors_are_json(client: FlaskClient, method: str, path: str, body: bytes, status: int, message: str) -> None:
    response: Any = client.open(path, method=method, data=body, headers=TOKEN)
    assert response.status_code == status
    assert message in response.get_json()["error"]


def test_key_is_single_use_and_only_yields_the_token(client: FlaskClient, handlers: Handlers) -> None:
    """Other users of the machine can read the URL from the browser's command line."""
    assert client.post("/key").status_code == 401
    key = client.post("/key", headers=TOKEN).get_json()["key"]
    headers = {"Authorization": f"Bearer {key}"}
    assert client.post("/kill", json={"node": "n1"}, headers=headers).status_code == 401
    assert client.post("/token", headers=headers | {"Origin": "http://evil.example"}).status_code == 403
    key = client.post("/key", headers=TOKEN).get_json()["key"]
    headers = {"Authorization": f"Bearer {key}"}
    assert client.post("/token", headers=headers).get_json() == {"token": "secret"}
    assert client.post("/token", headers=headers).status_code == 401
    assert handlers == []


def test_server_responds_although_the_bench_has_many_files_open() -> None:
    """The tracking of unsynced data keeps each data file open, and select() takes only the first 1,024 descriptors."""
    with allow_open_files(4096), contextlib.ExitStack() as exits:
        for _ in range(1100):
            exits.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        server = ControlServer(control_app("secret", {}))
        assert requests.post(f"{server.url}/key", headers=TOKEN, timeout=10).ok
        server.stop()


def simulated_commands(size: int = 3) -> tuple[Commands, Any]:
    """Return commands on a simulated cluster that has the few live parts which they need."""
    cluster: Any = SimulatedCluster(plan(size))
    cluster.backend.recording, cluster.backend.warnings, cluster.backend.links.scan_bypasses = (
        MagicMock(),
        [],
        frozenset,
    )
    cluster.backend.start_all()
    return Commands(cluster, lambda _: None), cluster


def send(commands: Commands, name: str, /, **arguments: object) -> dict[str, Any]:
    kind, perform = commands.table[name]
    return perform(msgspec.json.decode(msgspec.json.encode(arguments), type=kind))


@pytest.mark.parametrize(
    ("arguments", "cut"),
    [
        (["n1", "n2"], {Link("n1", "n2"), Link("n2", "n1")}),
        (["n1", "n2", "--one-way"], {Link("n1", "n2")}),
        (["client", "n2", "--one-way"], {Link("client", "n2")}),
        (["n2", "client", "--one-way"], {Link("n2", "client")}),
        (["client", "n2"], {Link("client", "n2"), Link("n2", "client")}),
        (["n1,n2,client", "--one-way"], {Link("n1", "n3"), Link("n2", "n3"), Link("client", "n3")}),
    ],
)
def test_one_way_cut_affects_only_source_to_target(
    arguments: list[str], cut: set[Link], interactive: Interactive
) -> None:
    run, cluster = interactive
    run(f"cut {' '.join(arguments)} --mode hold")
    assert {link for link, state in cluster.network.state().items() if state.cut is Mode.HOLD} == cut


@pytest.fixture
def interactive(monkeypatch: pytest.MonkeyPatch) -> Interactive:
    """A function that runs a command line and returns its output, and the cluster on which it acts."""
    commands, cluster = simulated_commands()
    for module in "bench.commands.faults", "bench.control.client":
        monkeypatch.setattr(f"{module}.send_command", lambda _, name, **body: send(commands, name, **body))
    return lambda line: CliRunner().invoke(cli, line.split(), catch_exceptions=False).output.strip(), cluster


@pytest.mark.parametrize("command", ["kill", "shutdown", "pause", "restart"])
def test_a_command_on_all_nodes_is_one_fault(command: str, interactive: Interactive) -> None:
    run, cluster = interactive
    run(f"{command} all")
    assert [began.targets for began in select(cluster.timeline, FaultBegan)] == [cluster.nodes]


def test_all_leaves_out_the_nodes_that_are_down(interactive: Interactive) -> None:
    run, _ = interactive
    run("kill n2")
    assert run("pause all") == "n1 and n3 are paused"
    assert run("resume n1") == "n1 is resumed"
    assert run("resume n1") == "nothing to resume: only a paused node can be resumed"


@pytest.mark.parametrize(("only", "left"), [(None, {}), ("Cut", {"n1->n2": "20ms", "n2->n1": "20ms"})])
def test_heal_affects_only_the_named_faults(only: str | None, left: dict[str, str]) -> None:
    commands, cluster = simulated_commands()
    send(commands, "inject", fault=Cut(sources=("n1",)))
    send(commands, "inject", fault=Delay(sources=("n1",), latency_ms=20))
    assert send(commands, "heal", links=[("n1", "n2"), ("n2", "n1")], only=only)["still_faulty"] == left
    assert str(cluster.network.state()[Link("n1", "n3")]) == "cut (blackhole), 20ms"


@pytest.mark.parametrize(("command", "running"), [("heal n1", ["n1", "n3"]), ("heal", ["n1", "n2", "n3"])])
def test_heal_also_starts_nodes_as_the_method_does(command: str, running: list[str], interactive: Interactive) -> None:
    run, cluster = interactive
    run("kill n1 n2")
    run("cut n1 n3 --one-way")
    started = ", ".join(running[:-1])
    assert run(command) == f"healed: {started}, n1->n3\nrunning again: {started}"
    assert list(filter(cluster.is_running, cluster.nodes)) == running


def recorded(cluster: SimulatedCluster) -> list[steps.Command]:
    return [step for record in select(cluster.timeline, UserCommand) for step in record.commands]


ISOLATE_N1 = ("cut", {"fault": Cut(sources=("n1",))})
KILL_N1 = ("inject", {"fault": Kill("n1")})
PAUSE_N1 = ("inject", {"fault": Pause("n1")})
Request = tuple[str, dict[str, Any]]


def switch(fault: Switchable, *, is_on: bool) -> Request:
    return "switch", {"control": "cell", "fault": fault, "is_on": is_on}


@pytest.mark.parametrize(
    ("earlier", "repeated"),
    [
        ([], KILL_N1),
        ([], PAUSE_N1),
        ([], ISOLATE_N1),
        ([], ("inject", {"fault": Cut(sources=("n1",))})),
        ([], ("inject", {"fault": Delay(sources=("n1",), latency_ms=20)})),
        ([], ("partition", {"groups": "n1 n2,n3"})),
        ([], ("workload", {"workload": "keys"})),
        ([KILL_N1], ("restart", {"nodes": ["n1"]})),
        ([KILL_N1], ("heal", {})),
        ([PAUSE_N1], ("resume", {"nodes": ["n1"]})),
        ([ISOLATE_N1], ("rejoin", {"node": "n1"})),
        ([ISOLATE_N1], switch(Cut(links=(Link("n1", "n2"),)), is_on=False)),
        ([], switch(Delay(sources=("n1",), latency_ms=20), is_on=True)),
    ],
)
def test_two_equal_requests_at_once_are_one_action(
    earlier: list[Request], repeated: Request, monkeypatch: pytest.MonkeyPatch
) -> None:
    commands, cluster = simulated_commands()
    for name, arguments in earlier:
        send(commands, name, **arguments)
    name, arguments = repeated
    both_act = threading.Barrier(2)
    supports = cluster.backend.supports

    def wait_for_the_other(need: str) -> bool:
        with contextlib.suppress(threading.BrokenBarrierError):
            both_act.wait(0.2)
        return bool(supports(need))

    # A command calls this after it has decided to act, and before it does.
    monkeypatch.setattr(cluster.backend, "supports", wait_for_the_other)
    monkeypatch.setattr(cluster.backend, "_thread", ANY)  # The simulator refuses other threads.
    with ThreadPoolExecutor(2) as threads:
        requests = [threads.submit(send, commands, name, **arguments) for _ in range(2)]
    errors = [error for request in requests if (error := request.exception())]
    assert [isinstance(error, ValueError) for error in errors] in ([], [True]), errors
    assert len(recorded(cluster)) == len(earlier) + 1


def test_a_fault_that_differs_from_the_active_one_is_injected(interactive: Interactive) -> None:
    run, cluster = interactive
    lines = ["cut n1 n2", "isolate n1", "isolate n1 --mode hold", "delay n1 20ms", "delay n1 30ms", "pause n1"]
    for line in lines:
        assert run(line) == run(line)
    assert len(recorded(cluster)) == len(lines)


def test_only_the_command_line_restarts_a_running_node() -> None:
    commands, cluster = simulated_commands()
    with pytest.raises(UserError, match="n1 is up already"):
        send(commands, "restart", nodes=["n1"], only_if_down=True)
    send(commands, "restart", nodes=["n1"])
    send(commands, "restart", nodes=["n1"])
    assert recorded(cluster) == [steps.Restart("n1")] * 2


def test_the_page_leaves_a_restart_to_the_command_that_began_it(monkeypatch: pytest.MonkeyPatch) -> None:
    commands, cluster = simulated_commands()
    send(commands, "inject", fault=Kill("n1"))
    restart = cluster.restart

    def restart_after_other_commands(nodes: tuple[str, ...], **options: Any) -> None:
        send(commands, "restart", nodes=nodes, only_if_down=True)
        with pytest.raises(UserError, match="another command is restarting it"):
            send(commands, "restart", nodes=nodes)
        restart(nodes, **options)

    monkeypatch.setattr(cluster, "restart", restart_after_other_commands)
    send(commands, "restart", nodes=["n1"])
    assert recorded(cluster) == [steps.Inject(Kill("n1")), steps.Restart("n1")]


N1_TO_N2, N2_TO_N1 = Link("n1", "n2"), Link("n2", "n1")


@pytest.mark.parametrize(
    "earlier",
    [
        [],
        [Cut(sources=("n1", "n2"), mode=Mode.HOLD)],
        [Cut(sources=("n2",))],
        [Cut(links=(N2_TO_N1,)), Delay(sources=("n1",), latency_ms=20)],
    ],
)
def test_rejoin_restores_the_links_from_before_the_isolation(earlier: list[Cut | Delay]) -> None:
    commands, cluster = simulated_commands(5)
    for fault in earlier:
        send(commands, "inject", fault=fault)
    before = cluster.network.state()
    send(commands, "cut", fault=Cut(sources=("n1",)))
    assert all(cluster.network.state()[Link(node, "n1")].cut for node in cluster.others("n1"))
    send(commands, "rejoin", node="n1")
    assert cluster.network.state() == before


def cut_pairs(cluster: SimulatedCluster) -> set[str]:
    return {"".join(sorted(link)) for link, state in cluster.network.state().items() if state.cut}


@pytest.mark.parametrize(("node", "left"), [("n1", {"n1n2", "n2n3"}), ("n2", {"n1n2", "n1n3"}), ("n3", {"n1n2"})])
def test_rejoin_leaves_another_node_isolated(node: str, left: set[str]) -> None:
    commands, cluster = simulated_commands()
    send(commands, "cut", fault=Cut(sources=("n1",)))
    send(commands, "cut", fault=Cut(sources=("n2",)))
    send(commands, "rejoin", node=node)
    assert cut_pairs(cluster) == left


def test_a_healed_cut_does_not_outlast_a_rejoin() -> None:
    commands, cluster = simulated_commands()
    send(commands, "partition", groups="n1,n2 n3")
    send(commands, "heal")
    send(commands, "cut", fault=Cut(sources=("n1",)))
    send(commands, "rejoin", node="n1")
    assert cut_pairs(cluster) == set()


BOTH = (N1_TO_N2, N2_TO_N1)


def click(commands: Commands, fault: Switchable, *, is_on: bool) -> None:
    name, arguments = switch(fault, is_on=is_on)
    send(commands, name, **arguments)


@pytest.mark.parametrize("is_on", [True, False])
@pytest.mark.parametrize("is_of_block", [True, False])
@pytest.mark.parametrize(
    ("earlier", "fault"),
    [
        ([Cut(links=BOTH, mode=Mode.REFUSE), Delay(links=BOTH, latency_ms=20)], Cut(links=BOTH)),
        ([Cut(links=(N2_TO_N1,), mode=Mode.HOLD)], Cut(links=BOTH)),
        ([Cut(links=(N1_TO_N2,), mode=Mode.HOLD), Cut(links=(N2_TO_N1,), mode=Mode.REFUSE)], Cut(links=BOTH)),
        ([Cut(sources=("n1",), mode=Mode.HOLD)], Cut(links=(N1_TO_N2,))),
        ([Delay(sources=("n1",), latency_ms=50, jitter_ms=5), Cut(links=BOTH)], Delay(links=BOTH, latency_ms=200)),
        ([Bandwidth(links=(N2_TO_N1,), rate_kib_s=4)], Bandwidth(links=BOTH, rate_kib_s=16)),
    ],
)
def test_the_second_click_on_a_switch_restores_its_links(
    earlier: list[Switchable], fault: Switchable, is_of_block: bool, is_on: bool
) -> None:
    commands, cluster = simulated_commands()
    with contextlib.ExitStack() as blocks:
        for other in earlier:
            if is_of_block:
                blocks.enter_context(cluster.inject(other))
            else:
                send(commands, "inject", fault=other)
        before = cluster.network.state()
        for _ in range(2):
            click(commands, fault, is_on=is_on)
            for link in fault.links:
                active = [other.fault for other in cluster.injector.active(link) if type(other.fault) is type(fault)]
                assert [other.effect for other in active] == ([fault.effect] if is_on else [])
            click(commands, fault, is_on=not is_on)
            assert cluster.network.state() == before


@pytest.mark.parametrize("between", [("heal", {}), ("inject", {"fault": Cut(links=(N1_TO_N2,), mode=Mode.HOLD)})])
def test_a_switch_restores_nothing_after_another_change(between: Request) -> None:
    commands, cluster = simulated_commands()
    send(commands, "inject", fault=Cut(links=BOTH, mode=Mode.REFUSE))
    click(commands, Cut(links=BOTH), is_on=False)
    name, arguments = between
    send(commands, name, **arguments)
    click(commands, Cut(links=BOTH), is_on=True)
    assert [cluster.network.state()[link].cut for link in BOTH] == [Mode.BLACKHOLE] * 2


@pytest.mark.parametrize(
    "groups", ["n1,n2 n3", " n1 , n2  n3", "n1,n2|n3", "{n1 n2} | {n3}", "{n1, n2} {n3}", "partition: {n1 n2} | {n3}"]
)
def test_partition_takes_each_notation_and_replaces_an_earlier_one(groups: str) -> None:
    commands, cluster = simulated_commands()
    send(commands, "partition", groups="n1 n2,n3")
    send(commands, "partition", groups=groups)
    assert cut_pairs(cluster) == {"n1n3", "n2n3"}


@pytest.mark.parametrize(
    ("groups", "error"),
    [
        ("n9", "at least two groups"),
        ("n1,n2|", "at least two groups"),
        ("n1 n9", "there is no node n9"),
        ("n1 n1,n2", "n1 cannot be on two sides"),
        ("n1,,n2 n3", "has an empty node name"),
    ],
)
def test_an_invalid_partition_is_refused(groups: str, error: str) -> None:
    commands, cluster = simulated_commands()
    with pytest.raises(ValueError, match=error):
        send(commands, "partition", groups=groups)
    assert recorded(cluster) == []


def test_response_includes_only_new_warnings() -> None:
    """Any command may force a Toxiproxy restart, which breaks every connection."""
    commands, cluster = simulated_commands()
    cluster.backend.warnings.append("long ago")
    assert send(commands, "resolve", node="n1") == {"node": "n1", "warnings": []}
    cluster.injector.resolve = lambda node: cluster.backend.warnings.append("it had to be started again") or node
    assert send(commands, "resolve", node="n1") == {"node": "n1", "warnings": ["it had to be started again"]}


def test_warnings_are_printed_to_stderr(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    entry = registry.RegistryEntry("http://127.0.0.1:1", "token", 1, "folder")
    monkeypatch.setattr(registry, "look_up", lambda _: entry)
    response = HttpResponse(200, b'{"node": "n1", "warnings": ["it had to be started again"]}')
    monkeypatch.setattr(HttpClient, "request", lambda *_, **__: response)
    assert send_command("default", "kill", node="n1") == {"node": "n1"}
    assert capsys.readouterr().err == "bench: it had to be started again\n"


def test_a_command_may_take_longer_than_the_wait_for_a_sign_of_life(monkeypatch: pytest.MonkeyPatch) -> None:
    def stop_slowly(_: NoArguments) -> dict[str, Any]:
        return {"timed_out": not threading.Event().wait(1.2)}

    server = ControlServer(control_app("token", {"stop": (NoArguments, stop_slowly)}))
    monkeypatch.setattr(registry, "look_up", lambda _: registry.RegistryEntry(server.url, "token", 1, "folder"))
    monkeypatch.setattr("bench.control.client.TIMEOUT_S", 1)
    try:
        assert send_command("default", "stop") == {"timed_out": True}
    finally:
        server.stop()


def test_status_opens_the_page_with_a_key_instead_of_the_token(monkeypatch: pytest.MonkeyPatch) -> None:
    opened: list[str] = []
    monkeypatch.setattr("webbrowser.open", opened.append)
    server = ControlServer(control_app("token", {}))
    monkeypatch.setattr(registry, "look_up", lambda _: registry.RegistryEntry(server.url, "token", 1, "folder"))
    try:
        result = CliRunner().invoke(cli, "status --open")
    finally:
        server.stop()
    assert result.output == f"{server.url}/#token\n"
    (page,) = opened
    url, key = page.split("/#")
    assert url == server.url
    assert key not in ("", "token")


def test_a_frozen_bench_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        url = f"http://127.0.0.1:{frozen.getsockname()[1]}"
        monkeypatch.setattr(registry, "look_up", lambda _: registry.RegistryEntry(url, "token", 1, "folder"))
        monkeypatch.setattr("bench.control.client.TIMEOUT_S", 0.01)
        with pytest.raises(UserError, match="does not respond"):
            send_command("default", "status")


def test_the_server_stops_cleanly_if_its_loop_is_already_awake(monkeypatch: pytest.MonkeyPatch) -> None:
    earlier, write = set(threading.enumerate()), os.write
    server = ControlServer(control_app("token", {}))
    (loop,) = (thread for thread in set(threading.enumerate()) - earlier if thread.name == "control")

    def write_after_another_wakeup(pipe: int, data: bytes) -> int:
        write(pipe, data)
        loop.join(0.2)
        return write(pipe, data)

    with monkeypatch.context() as patched:
        patched.setattr(os, "write", write_after_another_wakeup)
        server.stop()
    assert not loop.is_alive()


@pytest.fixture
def handovers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv(registry.STATE_DIR_VARIABLE, str(tmp_path))
    (tmp_path / "clusters").mkdir()
    return tmp_path / "clusters"


@pytest.mark.usefixtures("handovers")
def test_the_token_alone_runs_no_code() -> None:
    commands, _ = simulated_commands()
    with pytest.raises(UserError, match="the token is not enough"):
        send(commands, "spawn", name="alice")
    with pytest.raises(UserError, match="the token is not enough"):
        send(commands, "restart", nodes=["n1"], system="./notes.py")
    with pytest.raises(UserError, match="invalid name"):
        send(commands, "spawn", name="../../uploaded")
    with pytest.raises(msgspec.ValidationError, match="unknown field `command`"):
        send(commands, "spawn", name="alice", command=["touch", "executed"])


def test_a_handover_is_private_and_taken_once(handovers: Path) -> None:
    with handover.offered(os.getpid(), "key", {"NAME": "\udcff"}):
        (file,) = handovers.iterdir()
        assert file.stat().st_mode & 0o777 == 0o600
        assert handover.take("key") == {"NAME": "\udcff"}
        assert not file.exists()


@pytest.mark.parametrize("is_link", [False, True])
def test_a_handover_that_others_could_have_written_is_refused(handovers: Path, is_link: bool) -> None:
    with handover.offered(os.getpid(), "key", "touch executed"):
        (file,) = handovers.iterdir()
        if is_link:
            file.symlink_to(file.rename(handovers.parent / "uploaded"))
        else:
            file.chmod(0o620)
        with pytest.raises(UserError, match="refusing key"):
            handover.take("key")
