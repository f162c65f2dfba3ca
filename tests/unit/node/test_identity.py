"""The identity check before a join."""

from __future__ import annotations

import select
import socket
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

from node.config import Address
from node.identity import Identity, UnidentifiedError, fetch_identity

ADVERTISED = "n2.example:7002"


@pytest.fixture(autouse=True)
def long_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.identity.TIMEOUT_S", 20.0)


@pytest.fixture
def listener() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as sock:
        sock.settimeout(20)
        yield sock


def exchange(listener: socket.socket, status: str, body: bytes) -> tuple[bytes, Future[Identity]]:
    """Run an identity check against a canned response; return the raw request and the result."""
    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(fetch_identity, ADVERTISED, {ADVERTISED: Address(*listener.getsockname())})
        with listener.accept()[0] as connection:
            request = connection.recv(65536)
            connection.sendall(f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body)
        return request, future


def test_host_header_is_advertised_address(listener: socket.socket) -> None:
    request, future = exchange(listener, "200 OK", b'{"node_id": "n2", "cluster_id": ""}')
    assert b"\r\nHost: n2.example:7002\r\n" in request
    assert future.result() == Identity("n2", "")


@pytest.mark.parametrize("body", [b"", b"hello", b"\xff", b"{}", b'{"node_id": "", "cluster_id": ""}'])
def test_invalid_body_is_rejected(listener: socket.socket, body: bytes) -> None:
    _, future = exchange(listener, "200 OK", body)
    with pytest.raises(UnidentifiedError, match=r"the server at n2\.example:7002 is not a node"):
        future.result()


def test_invalid_http_counts_as_no_response(listener: socket.socket) -> None:
    _, future = exchange(listener, "and more", b"")
    with pytest.raises(UnidentifiedError, match=r"no response from n2\.example:7002"):
        future.result()


def test_refused_connection_counts_as_no_response(listener: socket.socket) -> None:
    target = Address(*listener.getsockname())
    listener.close()
    with pytest.raises(UnidentifiedError, match=r"no response from n2\.example:7002"):
        fetch_identity(ADVERTISED, {ADVERTISED: target})


def test_silent_server_times_out(listener: socket.socket, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.identity.TIMEOUT_S", 0.01)
    with pytest.raises(UnidentifiedError, match="timed out"):
        fetch_identity(ADVERTISED, {ADVERTISED: Address(*listener.getsockname())})


def test_error_body_is_quoted(listener: socket.socket) -> None:
    _, future = exchange(listener, "421 Misdirected Request", b'{"error": "unknown host", "message": "the way out"}')
    with pytest.raises(UnidentifiedError, match=r"n2\.example:7002 did not identify itself: .*the way out"):
        future.result()


def test_dial_map_matches_other_spelling(listener: socket.socket) -> None:
    target = Address(*listener.getsockname())
    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(fetch_identity, "localhost:7302", {"127.0.0.1:7302": target})
        with listener.accept()[0] as connection:
            assert b"\r\nHost: localhost:7302\r\n" in connection.recv(65536)
            connection.sendall(b'HTTP/1.1 200 OK\r\nContent-Length: 34\r\n\r\n{"node_id":"cy","cluster_id":"x"} ')
        assert future.result() == Identity("cy", "x")


def test_address_missing_from_dial_map_is_not_dialled(listener: socket.socket) -> None:
    advertised = f"localhost:{listener.getsockname()[1]}"
    with pytest.raises(UnidentifiedError, match=f"KONSUL_RAFT_DIAL has no route to {advertised}"):
        fetch_identity(advertised, {"127.0.0.1:1": Address("127.0.0.1", 2)})
    assert select.select([listener], [], [], 0.05) == ([], [], [])
