"""Only a connection that carries data bypasses a client link."""

import socket
import sys

import pytest

from bench.systems.direct_traffic import THIS_PROCESS, DirectTraffic
from faults.links import LOCALHOST, Address

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs the counters of Linux")


@pytest.mark.parametrize(("data", "clients"), [(b"", []), (b"x", [THIS_PROCESS])])
def test_the_close_of_an_idle_connection_is_no_bypass_but_one_byte_is(data: bytes, clients: list[str]) -> None:
    traffic = DirectTraffic(marks_actions=True)
    with socket.create_server((LOCALHOST, 0)) as listener:
        address = Address(*listener.getsockname())
        with socket.create_connection(address) as client:
            node, _ = listener.accept()
            traffic.watch({address: "n1"}, is_relay=lambda _: False)
            with node:
                node.sendall(data)
            assert client.recv(2, socket.MSG_WAITALL) == data

            used = traffic.watch({}, is_relay=lambda _: False)

    assert list(used.values()) == clients
