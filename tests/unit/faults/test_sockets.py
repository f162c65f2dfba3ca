"""Tests for the kernel's counters of sent bytes."""

from __future__ import annotations

import socket
import sys
from collections.abc import Iterator

import pytest

from faults.links import Address
from faults.network.sockets import SentBytesCounter

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="sock_diag needs Linux")


@pytest.fixture
def listener() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server


def test_count_sums_connections_and_survives_close(listener: socket.socket) -> None:
    link = Address(*listener.getsockname())
    sent = SentBytesCounter([link])
    with socket.create_connection(link) as first, socket.create_connection(link) as second:
        first.sendall(b"x" * 100)
        second.sendall(b"x" * 7)
        assert sent.count() == {link: 107}
    assert sent.count() == {link: 107}


def test_count_ignores_responses_and_other_addresses(listener: socket.socket) -> None:
    with socket.create_server(("127.0.0.1", 0)) as elsewhere:
        link = Address(*listener.getsockname())
        sent = SentBytesCounter([link])
        with socket.create_connection(link) as first, socket.create_connection(elsewhere.getsockname()) as second:
            second.sendall(b"x" * 100)
            accepted, _ = listener.accept()
            with accepted:
                accepted.sendall(b"y" * 50)
                first.recv(50)
                assert sent.count()[link] == 0
