"""Calls that leave together, and a server that takes them."""

from __future__ import annotations

import json
import socket
import threading
from collections.abc import Iterator

import pytest
from toxiproxy.exceptions import NotFound

from faults.batched_http import NO_RESPONSE, Requests
from faults.links import Address

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}"
GONE = b"HTTP/1.1 204 No Content\r\n\r\n"
MISSING = b"HTTP/1.1 404 Not Found\r\nTransfer-Encoding: chunked\r\n\r\n4\r\ngone\r\n0\r\n\r\n"
BROKEN = b"HTTP/1.1 500 Internal Server Error\r\nContent-Length: 4\r\n\r\noops"


class Server:
    """Answers nothing before everything is there that it is to be asked."""

    def __init__(self) -> None:
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = Address(*self._listener.getsockname()[:2])
        self.heard = b""

    def expect(self, last: bytes, answer: bytes) -> None:
        threading.Thread(target=self._serve, args=(last, answer)).start()

    def _serve(self, last: bytes, answer: bytes) -> None:
        accepted, _ = self._listener.accept()
        with accepted:
            while not self.heard.endswith(last):
                self.heard += accepted.recv(65536)
            accepted.sendall(answer)

    def close(self) -> None:
        self._listener.close()


@pytest.fixture
def server() -> Iterator[Server]:
    server = Server()
    yield server
    server.close()


def test_calls_of_one_block_wait_for_no_answer_and_leave_in_order(server: Server) -> None:
    server.expect(json.dumps({"last": True}).encode(), OK + GONE + OK)
    requests, url = Requests(), f"http://{server.address}"
    with requests.together(server.address):
        assert requests.post(f"{url}/proxies/a", json={"enabled": False}).json() == {}
        requests.delete(f"{url}/proxies/b")
        requests.post(f"{url}/proxies/c", json={"last": True})
    asked = [line for line in server.heard.decode().splitlines() if "HTTP/1.1" in line]
    assert [line.partition(" HTTP")[0].rpartition("}")[2] for line in asked] == [
        "POST /proxies/a",
        "DELETE /proxies/b",
        "POST /proxies/c",
    ]


@pytest.mark.parametrize(
    ("answer", "error"),
    [(MISSING, (NotFound,)), (BROKEN, NO_RESPONSE), (b"", NO_RESPONSE), (b"what?\r\n\r\n", NO_RESPONSE)],
)
def test_a_call_that_failed_is_told_once_all_are_answered(
    server: Server, answer: bytes, error: tuple[type[Exception], ...]
) -> None:
    server.expect(b"\r\n\r\n", answer)
    requests = Requests()
    with pytest.raises(error), requests.together(server.address):
        requests.delete(f"http://{server.address}/proxies/b")
    server.expect(b"\r\n\r\n", OK)
    assert requests.get(f"http://{server.address}/proxies").json() == {}, "a later call leaves at once"
