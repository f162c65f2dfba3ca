"""Queries for the kernel's TCP sockets."""

import socket
from contextlib import ExitStack

import pytest

from faults.host import host


@pytest.mark.skipif("byte_counts" in host.LACKS, reason="only Linux lists connections")
def test_open_connections_can_be_limited_to_some_local_ports() -> None:
    with ExitStack() as sockets:
        ports = []
        for _ in range(3):
            address = sockets.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()
            client = sockets.enter_context(socket.create_connection(address))
            ports.append(client.getsockname()[1])
        found = {end.local_port for end in host.open_connections(local_ports=ports[:2])}
    assert found == set(ports[:2])
