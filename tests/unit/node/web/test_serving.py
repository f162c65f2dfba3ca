"""The HTTP server, tested over sockets. `tests/live/bundled_node/test_node_process.py` tests half-sent requests."""

from __future__ import annotations

import socket
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor, as_completed
from pathlib import Path

import flask
import pytest
import requests
from flask import Flask

from bench.backends.live.waiting import wait_until
from node import wire
from node.client_requests import REQUEST_TIMEOUTS_S, ClientRequest, ClientResponse, Write
from node.machine.kv import Decision, KeyValueStore, Result
from node.standalone import Standalone
from node.web.client_api import CLIENT_THREADS, MAX_PENDING, client_app
from node.web.serving import HttpServer
from tests.unit.node.web.servers import serving

WAIT_S = 20
HEAD = b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n"
WRITES = CLIENT_THREADS + 10


@pytest.fixture
def echo() -> Iterator[socket.socket]:
    """A connection to a server that returns each request's body."""
    app = Flask("echo")
    app.add_url_rule("/", view_func=lambda: flask.request.get_data(), methods=["POST"])
    with serving(app, threads=4) as server, socket.create_connection(server.address, WAIT_S) as connection:
        yield connection


def read(connection: socket.socket, until: bytes) -> bytes:
    """Read until the data ends with `until` or the connection closes."""
    data = b""
    while not data.endswith(until) and (more := connection.recv(wire.MAX_BYTES)):
        data += more
    return data


def test_pipelined_requests_are_served_in_order(echo: socket.socket) -> None:
    echo.sendall(b"".join(HEAD % 10 + b"number %03d" % number for number in range(50)))
    received = read(echo, b"number 049")
    assert [int(part[:3]) for part in received.split(b"number ")[1:]] == list(range(50))


def test_largest_body_needs_no_disk(echo: socket.socket, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "missing"))
    echo.sendall(HEAD % wire.MAX_BYTES + b"end".rjust(wire.MAX_BYTES))
    _, _, body = read(echo, b"end").partition(b"\r\n\r\n")
    assert len(body) == wire.MAX_BYTES


def test_oversized_body_is_rejected_before_it_is_sent(echo: socket.socket) -> None:
    echo.sendall(HEAD % (wire.MAX_BYTES + 1))
    assert read(echo, b"never").startswith(b"HTTP/1.1 413")


def test_stop_lets_running_request_finish(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.web.serving.STOP_S", WAIT_S)
    app = Flask("slow")
    reached = threading.Event()
    stopped = threading.Event()

    @app.post("/")
    def respond_late() -> str:
        reached.set()
        return "too late" if stopped.wait(0.1) else "in time"

    with socket.socket() as connection:
        with serving(app) as server:
            connection.connect(server.address)
            connection.sendall(HEAD % 0)
            assert reached.wait(WAIT_S)
        stopped.set()
        assert read(connection, b"never").endswith(b"in time")


def test_stop_closes_idle_connections() -> None:
    app = Flask("hello")
    app.add_url_rule("/", view_func=lambda: "hello", methods=["POST"])
    with socket.socket() as connection:
        connection.settimeout(WAIT_S)
        with serving(app) as server:
            connection.connect(server.address)
            connection.sendall(HEAD % 0)
            assert read(connection, b"hello").startswith(b"HTTP/1.1 200")
        assert connection.recv(1) == b""


class StalledBackend(Standalone):
    """A backend that completes no write until `resume`, like a leader without a majority."""

    def __init__(self) -> None:
        self.submitted: list[ClientRequest] = []
        self._response: Future[ClientResponse] = Future()

    def submit(self, request: ClientRequest) -> Future[ClientResponse]:
        self.submitted.append(request)
        return self._response

    def resume(self) -> None:
        self._response.set_result(ClientResponse(None, Result(Decision.DONE, 1)))


@pytest.fixture
def backend(monkeypatch: pytest.MonkeyPatch) -> StalledBackend:
    monkeypatch.setitem(REQUEST_TIMEOUTS_S, Write, 2 * WAIT_S)
    return StalledBackend()


@pytest.fixture
def server(backend: StalledBackend) -> Iterator[HttpServer]:
    with serving(client_app(backend, KeyValueStore()), CLIENT_THREADS) as server:
        yield server


def write(server: HttpServer) -> str:
    """Write a key, and return the error's name or "ok"."""
    response = requests.put(f"http://{server.address}/kv/a", json={"value": "1"}, timeout=WAIT_S)
    return str(response.json().get("error", "ok"))


def test_stalled_writes_leave_threads_for_status_requests(server: HttpServer, backend: StalledBackend) -> None:
    with ThreadPoolExecutor(WRITES) as clients:
        writes = as_completed([clients.submit(write, server) for _ in range(WRITES)])
        rejected = {next(writes).result() for _ in range(WRITES - MAX_PENDING)}
        health = requests.get(f"http://{server.address}/health", timeout=WAIT_S)
        backend.resume()
    assert health.status_code == 200
    assert rejected == {"busy"}
    assert len(backend.submitted) == MAX_PENDING


def test_writes_queue_during_a_short_stall(
    server: HttpServer, backend: StalledBackend, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.web.client_api.STALL_S", WAIT_S)
    with ThreadPoolExecutor(WRITES) as clients:
        outcomes = clients.map(write, [server] * WRITES)
        wait_until(lambda: len(backend.submitted) == MAX_PENDING, "the limit is reached")
        backend.resume()
    assert Counter(outcomes) == {"ok": WRITES}
