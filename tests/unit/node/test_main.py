"""Node wiring, startup and shutdown, with recording fakes for the driver and sockets.

`tests/live/bundled_node/test_node_process.py` tests the real process.
"""

from __future__ import annotations

import logging
import os
import random
import signal
import sys
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from node import seeded_bugs
from node.__main__ import main
from node.config import Address, TransportLimits
from node.disk.storage import Storage
from node.identity import fetch_identity
from node.machine.kv import Command, SetKey
from node.machine.state_machine import StateMachine
from node.raft import Configuration, Entry, EntryKind, FlowLimits, HardState, Raft, SnapshotMeta
from node.server import Server
from node.snapshots import SnapshotPolicy
from node.standalone import Standalone
from node.transport import Transport

HTTP_PORT, METRICS_PORT = 8601, 8602
MEMBER = {
    "KONSUL_HOST": "10.0.0.1",
    "KONSUL_PORT": str(HTTP_PORT),
    "KONSUL_METRICS_PORT": str(METRICS_PORT),
    "KONSUL_RAFT_ENABLED": "true",
    "KONSUL_RAFT_NODE_ID": "n1",
    "KONSUL_RAFT_BIND_ADDR": "0.0.0.0:7000",
    "KONSUL_RAFT_ADVERTISE_ADDR": "n1.example:7001",
    "KONSUL_RAFT_DIAL": "n2.example:7001=127.0.0.1:9002",
    "KONSUL_RAFT_BOOTSTRAP": "true",
    "KONSUL_RAFT_HEARTBEAT_TIMEOUT": "400ms",
    "KONSUL_RAFT_LEADER_LEASE_TIMEOUT": "300ms",
    "KONSUL_RAFT_MAX_APPEND_ENTRIES": "11",
    "KONSUL_RAFT_LIMITS": "bytes_in_flight=12,unanswered_bytes=13",
    "KONSUL_RAFT_SNAPSHOT_RETENTION": "3",
    "KONSUL_RAFT_LOG_LEVEL": "error",
    "KONSUL_RAFT_TRACE_FILE": "n1.trace",
    "KONSUL_RAFT_TRACE_ZERO": "1m30.5s",
}
DIAL = {"n2.example:7001": Address("127.0.0.1", 9002)}
load = seeded_bugs.load
"""The original, before patching."""


class ExitError(BaseException):
    """Raised instead of calling `os._exit`."""


class Wiring:
    """A harness that runs `main` and records its calls and their arguments."""

    def __init__(self, folder: Path, patch: pytest.MonkeyPatch) -> None:
        self.events: list[str] = []
        self.driver: dict[str, Any] = {}
        self.server: dict[str, Any] = {}
        self.apps: dict[str, SimpleNamespace] = {}
        self.fails = False
        self._environment = {**MEMBER, "KONSUL_RAFT_DATA_DIR": str(folder)}
        for name, stand_in in {
            "Driver": self._new_driver,
            "seeded_bugs.load": self._load,
            "HttpServer": self._new_http,
            "Storage": self._new_storage,
            "Trace": lambda file, zero_s: ("trace", file, zero_s),
            "bind": self._bind,
            "peer_app": partial(self._app, "peers"),
            "client_app": partial(self._app, "clients"),
            "metrics_app": partial(self._app, "metrics"),
        }.items():
            patch.setattr(f"node.__main__.{name}", stand_in)
        patch.setattr(signal, "pthread_sigmask", lambda how, signals: self.events.append(f"block {sorted(signals)}"))
        # SIGINT may be ignored when the tests run in the background.
        patch.setattr(signal, "getsignal", lambda number: signal.default_int_handler)
        patch.setattr(signal, "sigwait", self._sigwait)
        patch.setattr(os, "kill", lambda pid, number: self.events.append(f"kill {pid} {number}"))
        patch.setattr(os, "_exit", self._exit)
        # Make monkeypatch restore these after the test.
        patch.setattr(threading, "excepthook", threading.excepthook)
        patch.setattr(sys, "unraisablehook", sys.unraisablehook)
        patch.setattr(logging.getLogger(), "level", logging.getLogger().level)

    def run(self, **changes: str) -> int:
        return main([], {**self._environment, **changes})

    def _sigwait(self, signals: object) -> signal.Signals:
        self.events.append("wait")
        return signal.SIGTERM

    def _exit(self, status: int) -> None:
        self.events.append(f"exit {status}")
        raise ExitError

    def _new_driver(self, server: object, **options: Any) -> SimpleNamespace:
        self.driver = options
        return SimpleNamespace(
            bootstrap=lambda configuration: self.events.append(f"bootstrap {self._addresses(configuration)}"),
            start=lambda: self.events.append("start driver"),
            stop=lambda: self.events.append("stop driver"),
            error=OSError("the disk is full") if self.fails else None,
        )

    def _addresses(self, configuration: Configuration) -> str:
        return ",".join(f"{server.id}@{server.address}" for server in configuration.servers)

    def _load(self, seeded_bug: str | None) -> seeded_bugs.Parts:
        return load(seeded_bug)._replace(server=cast(type[Server], self._new_server))

    def _new_server(self, core: object, machine: object, **options: Any) -> object:
        self.server = {"core": core, "machine": machine, **options}
        return object()

    def _new_http(self, app: str, listener: SimpleNamespace, *, threads: int) -> SimpleNamespace:
        return SimpleNamespace(
            address=listener.address,
            start=lambda: self.events.append(f"serve {app} on {listener.address}"),
            stop=lambda: self.events.append(f"stop {app}"),
        )

    def _new_storage(self, folder: Path, node_id: str, *, retention: int) -> Storage:
        events = self.events

        class Closing(Storage):
            def close(self) -> None:
                super().close()
                events.append("close storage")

        events.append(f"keep {retention} for {node_id}")
        return Closing(folder, node_id, retention=retention)

    def _bind(self, host: str, port: int, purpose: str) -> SimpleNamespace:
        return SimpleNamespace(address=Address(host, port), getsockname=lambda: (host, port))

    def _app(self, name: str, *parts: Any, hosts: frozenset[str]) -> str:
        self.apps[name] = SimpleNamespace(parts=parts, hosts=hosts)
        return name


@pytest.fixture
def wiring(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Wiring:
    return Wiring(tmp_path, monkeypatch)


def test_startup_and_shutdown_order(wiring: Wiring, capsys: pytest.CaptureFixture[str]) -> None:
    """Bootstrap must precede the first peer message, and HTTP must stay up during the final leadership transfer."""
    assert wiring.run() == 0
    assert wiring.events == [
        f"block {sorted([signal.SIGINT, signal.SIGTERM])}",
        "keep 3 for n1",
        "bootstrap n1@n1.example:7001",
        "serve peers on 0.0.0.0:7000",
        f"serve clients on 10.0.0.1:{HTTP_PORT}",
        f"serve metrics on 10.0.0.1:{METRICS_PORT}",
        "start driver",
        "wait",
        "stop driver",
        *("stop peers", "stop clients", "stop metrics"),
        "close storage",
    ]
    output = capsys.readouterr().out
    assert "received SIGTERM" in output
    for place in (f"HTTP on http://10.0.0.1:{HTTP_PORT},", "Raft on 0.0.0.0:7000", f"http://10.0.0.1:{METRICS_PORT}/"):
        assert place in output


def test_environment_configures_driver(wiring: Wiring) -> None:
    wiring.run()
    transport = wiring.driver["transport"]
    assert wiring.driver["trace"] == ("trace", Path("n1.trace"), 90.5)
    assert wiring.driver["raft_address"] == "n1.example:7001"
    assert wiring.driver["http_address"] == f"10.0.0.1:{HTTP_PORT}"
    limits = TransportLimits(unanswered_bytes=13)
    assert transport.func == Transport
    assert transport.keywords == {"dial": DIAL, "stable_after_s": 0.04, "limits": limits}
    assert wiring.server["policy"] == SnapshotPolicy(retention=3)
    assert wiring.server["process"] == os.getpid()
    core = wiring.server["core"]
    assert core.id == "n1"
    assert core.limits == FlowLimits(entries_per_message=11, bytes_in_flight=12)
    assert core.timing.heartbeat_timeout_s == 0.4
    assert core.timing.leader_lease_timeout_s == 0.3
    assert logging.getLogger().level == logging.ERROR
    wiring.run(KONSUL_HTTP_ADVERTISE_ADDR="public.example:80")
    assert wiring.driver["http_address"] == "public.example:80"


def test_seeded_bug_is_loaded_and_always_logged(wiring: Wiring, caplog: pytest.LogCaptureFixture) -> None:
    wiring.run()
    assert type(wiring.server["core"]) is Raft
    assert caplog.text == ""
    wiring.run(KONSUL_RAFT_SEEDED_BUG="forget_vote")
    assert type(wiring.server["core"]) is seeded_bugs.load("forget_vote").raft
    assert "KONSUL_RAFT_SEEDED_BUG=forget_vote: this node breaks a rule of Raft on purpose" in caplog.text


def test_election_timeouts_are_unseeded(wiring: Wiring, monkeypatch: pytest.MonkeyPatch) -> None:
    """With a shared seed, nodes would split the vote repeatedly."""
    seeds: list[tuple[object, ...]] = []

    def record_seed(*seed: object) -> random.Random:
        seeds.append(seed)
        return random.Random(1)

    monkeypatch.setattr("node.__main__.random", SimpleNamespace(Random=record_seed))
    wiring.run()
    assert seeds == [()]


def test_apis_get_allowed_hosts_and_store(wiring: Wiring) -> None:
    wiring.run(KONSUL_METRICS_PORT=str(METRICS_PORT), KONSUL_HTTP_ALLOWED_HOSTS="raft.example")
    assert set(wiring.apps) == {"peers", "clients", "metrics"}
    assert all("raft.example" in app.hosts for app in wiring.apps.values())
    _, store, identify = wiring.apps["clients"].parts
    assert store is wiring.server["machine"].store
    assert identify.func == fetch_identity
    assert identify.keywords == {"dial": DIAL}


def test_metrics_server_can_be_disabled(wiring: Wiring) -> None:
    wiring.run(KONSUL_METRICS_PORT="off")
    assert [event for event in wiring.events if event.startswith("serve")] == [
        "serve peers on 0.0.0.0:7000",
        f"serve clients on 10.0.0.1:{HTTP_PORT}",
    ]


def bootstrap_events(wiring: Wiring) -> list[str]:
    return [event for event in wiring.events if event.startswith("bootstrap")]


def test_peers_are_used_only_with_bootstrap(wiring: Wiring, caplog: pytest.LogCaptureFixture) -> None:
    peers = "n2@n2.example:7001,n1@n1.example:7001"
    wiring.run(KONSUL_RAFT_PEERS=peers)
    assert bootstrap_events(wiring) == ["bootstrap n1@n1.example:7001,n2@n2.example:7001"]
    wiring.events.clear()
    with caplog.at_level(logging.WARNING):
        wiring.run(KONSUL_RAFT_PEERS=peers, KONSUL_RAFT_BOOTSTRAP="false", KONSUL_RAFT_LOG_LEVEL="warn")
    assert bootstrap_events(wiring) == []
    assert "is ignored without KONSUL_RAFT_BOOTSTRAP" in caplog.text


def test_node_resumes_from_disk(wiring: Wiring, tmp_path: Path) -> None:
    first, second = (Entry(index, 4, EntryKind.COMMAND, Command(SetKey(f"k{index}", "v")).encode()) for index in (1, 2))
    machine = StateMachine()
    machine.apply(first)
    storage = Storage(tmp_path, "n1")
    storage.save(HardState(5, "n2"), [first, second])
    configuration = Configuration.first([("n1", "n1.example:7001")])
    storage.write_snapshot(SnapshotMeta(1, 4, configuration, 0), machine.freeze().lines())
    storage.close()
    wiring.run()
    core, restored = wiring.server["core"], wiring.server["machine"]
    assert core.current_term == 5
    assert core.voted_for == "n2"
    assert core.log.last_index == 2
    assert core.last_applied == 1
    assert core.snapshot.meta.index == 1
    assert restored.store.get("k1") == machine.store.get("k1")
    assert restored.digest == machine.digest


def test_driver_failure_exits_1_without_closing_storage(wiring: Wiring, capsys: pytest.CaptureFixture[str]) -> None:
    wiring.fails = True
    with pytest.raises(ExitError):
        wiring.run()
    assert wiring.events[-3:] == ["stop clients", "stop metrics", "exit 1"]
    assert "OSError: the disk is full" in capsys.readouterr().err
    wiring.driver["on_failure"]()
    assert wiring.events[-1] == f"kill {os.getpid()} {signal.SIGTERM}"


@pytest.mark.parametrize("damage", [b"", b"not a snapshot\n"])
def test_invalid_snapshot_prevents_startup(
    wiring: Wiring, tmp_path: Path, capsys: pytest.CaptureFixture[str], damage: bytes
) -> None:
    storage = Storage(tmp_path, "n1")
    storage.save(HardState(5), ())
    storage.install(None, storage.write_snapshot(SnapshotMeta(1, 4, Configuration(), 0), [b"{}" + damage]), ())
    storage.close()
    assert wiring.run() == 2
    assert "konsul: error: the snapshot at 1 in" in capsys.readouterr().err
    assert not [event for event in wiring.events if event.startswith(("serve", "start"))]


@pytest.mark.parametrize(
    ("changes", "output"),
    [({"KONSUL_RAFT_NODE_ID": ""}, "KONSUL_RAFT_NODE_ID"), ({"KONSUL_RAFT_NODE_ID": "n2"}, "belongs to node n1")],
)
def test_startup_error_prints_one_line_and_exits_2(
    wiring: Wiring, tmp_path: Path, capsys: pytest.CaptureFixture[str], changes: dict[str, str], output: str
) -> None:
    Storage(tmp_path, "n1").close()
    assert wiring.run(**changes) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith("konsul: ")
    assert output in line


def test_standalone_serves_until_signalled(wiring: Wiring) -> None:
    assert wiring.run(KONSUL_RAFT_ENABLED="false") == 0
    assert wiring.events[1:] == [f"serve clients on 10.0.0.1:{HTTP_PORT}", "wait", "stop clients"]
    backend, _ = wiring.apps["clients"].parts
    assert isinstance(backend, Standalone)
    assert "10.0.0.1" in wiring.apps["clients"].hosts


def test_ignored_sigint_stays_ignored(wiring: Wiring, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(signal, "getsignal", lambda number: signal.SIG_IGN)
    wiring.run()
    assert wiring.events[0] == f"block {[signal.SIGTERM]}"


def hook_args(kind: type[BaseException]) -> SimpleNamespace:
    return SimpleNamespace(exc_type=kind, exc_value=kind(), exc_traceback=None, thread=None, err_msg=None, object=None)


@pytest.mark.parametrize(
    "hook", [lambda: threading.excepthook, lambda: sys.unraisablehook], ids=["running thread", "starting thread"]
)
def test_only_memory_error_in_thread_exits_process(
    wiring: Wiring,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
    hook: Callable[[], Callable[[Any], object]],
) -> None:
    forwarded: list[Any] = []
    monkeypatch.setattr(threading, "excepthook", forwarded.append)
    monkeypatch.setattr(sys, "unraisablehook", forwarded.append)
    wiring.run()
    other = hook_args(ValueError)
    hook()(other)
    assert forwarded == [other]
    with pytest.raises(ExitError):
        hook()(hook_args(MemoryError))
    assert wiring.events[-1] == "exit 1"
    assert "out of memory" in capfd.readouterr().err
