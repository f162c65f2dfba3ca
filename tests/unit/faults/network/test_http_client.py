"""Tests for the HTTP client of adapters."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from faults.links import Address
from faults.network.http_client import HttpClient

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


@pytest.fixture
def listener() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(30)
        yield listener


@pytest.fixture
def client(listener: socket.socket) -> Iterator[HttpClient]:
    with closing(HttpClient(Address(*listener.getsockname()), 30)) as client:
        yield client


def serve(listener: socket.socket, *responses: bytes) -> bytes:
    """Respond to the requests of one connection, close it, and return the requests."""
    received = b""
    with listener.accept()[0] as connection:
        for response in responses:
            received += connection.recv(65536)
            connection.sendall(response)
    return received


@pytest.mark.parametrize(
    "response",
    [
        OK,
        b"HTTP/1.1 100 Continue\r\n\r\n" + OK,
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\no\r\n1\r\nk\r\n0\r\n\r\n",
        b"HTTP/1.0 200 OK\r\n\r\nok",
    ],
)
def test_each_framing_gives_the_body(listener: socket.socket, client: HttpClient, response: bytes) -> None:
    with ThreadPoolExecutor() as pool:
        request = pool.submit(serve, listener, response)
        assert client.request("PUT", "/a b/%2F?c=é", b"value")[:2] == (200, b"ok")
    assert request.result().startswith(b"PUT /a%20b/%2F?c=%C3%A9 HTTP/1.1\r\n")
    assert request.result().endswith(b"Content-Length: 5\r\n\r\nvalue")


@pytest.mark.parametrize("response", [b"", OK[:-1], b"-ERR unknown command\r\n"])
def test_incomplete_response_is_an_error(listener: socket.socket, client: HttpClient, response: bytes) -> None:
    with ThreadPoolExecutor() as pool:
        pool.submit(serve, listener, response)
        with pytest.raises(ConnectionError):
            client.request("GET", "/")


def test_connection_is_reused_until_the_server_closes_it(listener: socket.socket, client: HttpClient) -> None:
    for _ in range(2):
        with ThreadPoolExecutor() as pool:
            pool.submit(serve, listener, OK, OK)
            assert [client.request("GET", "/").content for _ in range(2)] == [b"ok", b"ok"]


def test_late_response_is_not_taken_for_the_next(listener: socket.socket) -> None:
    with closing(HttpClient(Address(*listener.getsockname()), 0.05)) as client:
        with pytest.raises(TimeoutError):
            client.request("GET", "/first")
        with listener.accept()[0] as connection:
            connection.settimeout(30)
            assert connection.recv(65536).startswith(b"GET /first ")
            assert connection.recv(65536) == b"", "the client has closed the connection"
