"""Tests for pipelined HTTP requests."""

from __future__ import annotations

import json
import socket
import threading
from collections.abc import Iterator

import pytest

from faults.links import Address
from faults.network.batched_http import HTTP_ERRORS, Requests
from faults.unpatched import private_import

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}"
GONE = b"HTTP/1.1 204 No Content\r\n\r\n"
MISSING = b"HTTP/1.1 404 Not Found\r\nTransfer-Encoding: chunked\r\n\r\n4\r\ngone\r\n0\r\n\r\n"
VIOLATION = b"HTTP/1.1 500 Internal Server Error\r\nContent-Length: 4\r\n\r\noops"


class Server:
    """A server that responds only after the last expected request arrives."""

    def __init__(self) -> None:
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = Address(*self._listener.getsockname()[:2])
        self.received = b""

    def expect(self, last: bytes, response: bytes) -> None:
        threading.Thread(target=self._serve, args=(last, response)).start()

    def _serve(self, last: bytes, response: bytes) -> None:
        accepted, _ = self._listener.accept()
        with accepted:
            while not self.received.endswith(last):
                self.received += accepted.recv(65536)
            accepted.sendall(response)

    def close(self) -> None:
        self._listener.close()


@pytest.fixture
def server() -> Iterator[Server]:
    server = Server()
    yield server
    server.close()


def test_batch_is_pipelined_in_order(server: Server) -> None:
    server.expect(json.dumps({"last": True}).encode(), OK + GONE + OK)
    requests, url = Requests(), f"http://{server.address}"
    with requests.pipeline(server.address):
        assert requests.post(f"{url}/proxies/a", json={"enabled": False}).json() == {}
        requests.delete(f"{url}/proxies/b")
        requests.post(f"{url}/proxies/c", json={"last": True})
    request_lines = [line for line in server.received.decode().splitlines() if "HTTP/1.1" in line]
    assert [line.partition(" HTTP")[0].rpartition("}")[2] for line in request_lines] == [
        "POST /proxies/a",
        "DELETE /proxies/b",
        "POST /proxies/c",
    ]


@pytest.mark.parametrize(
    ("response", "error"),
    [
        (MISSING, (private_import("toxiproxy.exceptions").NotFound,)),
        (VIOLATION, HTTP_ERRORS),
        (b"", HTTP_ERRORS),
        (b"what?\r\n\r\n", HTTP_ERRORS),
    ],
)
def test_failed_request_raises_when_batch_ends(
    server: Server, response: bytes, error: tuple[type[Exception], ...]
) -> None:
    server.expect(b"\r\n\r\n", response)
    requests = Requests()
    with pytest.raises(error), requests.pipeline(server.address):
        requests.delete(f"http://{server.address}/proxies/b")
    server.expect(b"\r\n\r\n", OK)
    assert requests.get(f"http://{server.address}/proxies").json() == {}, "a later request is not batched"
