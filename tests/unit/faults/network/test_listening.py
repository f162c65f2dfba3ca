"""Tests for the listening check and the discard server."""

from __future__ import annotations

import socket

from faults.host import host
from faults.links import Address
from faults.network.relay import TcpServer, discard_input


def test_bound_port_is_not_listening() -> None:
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        address = Address(*holder.getsockname())
        assert not host.is_listening(address)
        with socket.create_server(address) as server:
            assert host.is_listening(address)
            server.settimeout(0.0)
            try:
                server.accept()
            except BlockingIOError:
                return
    raise AssertionError("the check opened a connection")


def test_discard_server_sends_nothing_and_closes() -> None:
    server = TcpServer(discard_input)
    with socket.create_connection(server.address) as connection:
        connection.sendall(b"?")
        connection.shutdown(socket.SHUT_WR)
        connection.settimeout(10)
        assert connection.recv(1) == b""
    server.close()
    assert not host.is_listening(server.address)
