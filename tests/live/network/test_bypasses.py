"""A node's traffic to another node is detected on every kind of socket, also after the socket has closed."""

from __future__ import annotations

import os
import socket
import sys
from pathlib import Path

import pytest

from bench.backends.live.bypasses import Bypass, Bypasses
from faults.links import Link
from faults.network.sockets import SocketAddress
from faults.processes.managed import launch_program
from faults.syscalls.interceptor import SyscallInterceptor

pytestmark = pytest.mark.usefixtures("interceptor")

SENDS = {
    "connect": "s.connect(to); s.send(b'x')",
    "sendto": "s.sendto(b'x', to)",
    "sendmsg": "s.sendmsg([b'x'], [], 0, to)",
    "sendmmsg": """
import ctypes, struct
name = ctypes.create_string_buffer(struct.pack('=H', AF_INET) + to[1].to_bytes(2) + inet_aton(to[0]), 16)
other = ctypes.create_string_buffer(name.raw[:4] + inet_aton('127.0.0.99'), 16)
headers = b''.join(struct.pack('=QI52x', ctypes.addressof(it), 16) for it in (other, name))
assert ctypes.CDLL(None).sendmmsg(s.fileno(), ctypes.create_string_buffer(headers), 2, 0) == 2""",
}
V4, V6, UNIX, TCP, UDP = socket.AF_INET, socket.AF_INET6, socket.AF_UNIX, socket.SOCK_STREAM, socket.SOCK_DGRAM


def bypasses_of(folder: Path, receiver: socket.socket, to: object, send: str) -> list[Bypass]:
    """Let the node a send to `to` and exit. This process is the node b."""
    if receiver.type == TCP:
        receiver.listen()
    program = f"from socket import *\nto, s = {to!r}, socket({receiver.family:d}, {receiver.type:d})\n{SENDS[send]}"
    interceptor, output = SyscallInterceptor({}), folder / "output"
    argv = [sys.executable, "-S", "-c", program]
    process = launch_program(argv, env={}, output=output, name="a", interceptor=interceptor, folder=folder)
    try:
        process.join(20)
        assert process.exit_code == 0, output.read_text()
    finally:
        process.kill()
    return Bypasses([]).scan({"b": [os.getpid()]}, {"a": interceptor.sockets.destinations})


@pytest.mark.parametrize(
    ("family", "kind", "host", "send"),
    [
        *((V4, UDP, "127.0.0.1", send) for send in SENDS),
        (V4, TCP, "127.0.0.12", "connect"),
        (V6, TCP, "::1", "connect"),
        (V6, UDP, "::1", "sendto"),
        (V6, UDP, "::ffff:127.0.0.12", "sendto"),
    ],
)
def test_traffic_over_ip_is_detected(family: int, kind: int, host: str, send: str, tmp_path: Path) -> None:
    with socket.socket(family, kind) as receiver:
        receiver.bind((host, 0))
        port = receiver.getsockname()[1]
        (bypass,) = bypasses_of(tmp_path, receiver, (host, port), send)
    assert bypass.link == Link("a", "b")
    assert bypass.detail.startswith("TCP" if kind == TCP else "UDP")
    assert f":{port};" in bypass.detail


@pytest.mark.parametrize(("kind", "send"), [(TCP, "connect"), (UDP, "sendto")])
@pytest.mark.parametrize("is_abstract", [False, True])
def test_traffic_over_a_unix_socket_is_detected(kind: int, send: str, is_abstract: bool, tmp_path: Path) -> None:
    name = f"\0bypass {os.getpid()}" if is_abstract else "a socket"
    with socket.socket(UNIX, kind) as receiver:
        receiver.bind(name if is_abstract else str(tmp_path / name))
        (bypass,) = bypasses_of(tmp_path, receiver, name, send)
    assert bypass.link == Link("a", "b")
    assert name.replace("\0", "@") in bypass.detail


def test_a_datagram_to_another_host_with_the_same_port_is_no_bypass(tmp_path: Path) -> None:
    with socket.socket(V4, UDP) as receiver:
        receiver.bind(("127.0.0.12", 0))
        assert bypasses_of(tmp_path, receiver, ("127.0.0.53", receiver.getsockname()[1]), "sendto") == []


def test_multicast_gets_advice_that_can_work() -> None:
    with socket.socket(V4, UDP) as receiver:
        receiver.bind(("239.1.2.3", 0))
        sent = {SocketAddress("UDP", *receiver.getsockname())}
        (bypass,) = Bypasses([]).scan({"b": [os.getpid()]}, {"a": sent})
    assert "multicast cannot be cut" in bypass.detail
