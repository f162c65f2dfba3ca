"""Tests for rewriting the address of a `connect` call."""

from __future__ import annotations

import socket
import struct
import subprocess
import sys

import pytest

from faults.links import Address
from faults.syscalls.socket_handler import redirect_sockaddr

PEER, LINK = Address("127.0.0.1", 7002), Address("127.0.0.1", 17001)
DIAL = {PEER: LINK}


def sockaddr(host: str, port: int) -> bytes:
    if ":" in host:
        return struct.pack("=H", socket.AF_INET6) + struct.pack("!HI16sI", port, 5, packed(host), 9)
    return struct.pack("=H", socket.AF_INET) + struct.pack("!H4s8x", port, packed(host))


def packed(host: str) -> bytes:
    return socket.inet_pton(socket.AF_INET6 if ":" in host else socket.AF_INET, host)


@pytest.mark.parametrize("host", ["127.0.0.1", "127.0.1.1", "0.0.0.0"])
def test_any_local_alias_of_peer_is_redirected(host: str) -> None:
    assert redirect_sockaddr(sockaddr(host, 7002), DIAL) == sockaddr("127.0.0.1", 17001)


@pytest.mark.parametrize("host", ["::1", "::", "::ffff:127.0.0.1", "::ffff:127.0.1.1"])
def test_ipv6_address_is_redirected(host: str) -> None:
    assert redirect_sockaddr(sockaddr(host, 7002), DIAL) == sockaddr("::ffff:127.0.0.1", 17001)


def test_the_addresses_of_interfaces_are_redirected_but_not_their_neighbours() -> None:
    setup = """
        set -e
        ip link add near up type veth peer name far
        ip link set far up
        ip link set lo up
        ip address add 10.9.9.9/24 dev near
        ip address add 10.9.9.10/24 dev near
        ip address add fd00::9/64 dev near nodad
    """
    in_namespace = ["unshare", "--map-root-user", "--net", "sh", "-c"]
    if subprocess.run([*in_namespace, setup], check=False).returncode:
        pytest.skip("this needs user namespaces and the program ip")
    own = ["10.9.9.9", "10.9.9.10", "::ffff:10.9.9.9", "fd00::9"]
    others = ["10.9.9.8", "10.9.9.255", "fd00::8", "224.0.0.1", "192.0.2.1"]
    program = f"""
from {__name__} import DIAL, redirect_sockaddr, sockaddr
for host in {own + others}:
    if redirect_sockaddr(sockaddr(host, 7002), DIAL) != sockaddr(host, 7002):
        print(host)
"""
    printed = subprocess.check_output([*in_namespace, f'{setup} "$0" -c "$1"', sys.executable, program], text=True)
    assert printed.split() == own


def test_exact_peer_address_takes_precedence() -> None:
    dial = DIAL | {Address("127.0.0.2", 7002): Address("127.0.0.1", 17002)}
    assert redirect_sockaddr(sockaddr("127.0.0.2", 7002), dial) == sockaddr("127.0.0.1", 17002)


@pytest.mark.parametrize(
    "given",
    [
        sockaddr("127.0.0.1", 7001),
        sockaddr("203.0.113.1", 7002),
        sockaddr("::ffff:203.0.113.1", 7002),
        sockaddr("127.0.0.1", 7002)[:6],
        struct.pack("=H", socket.AF_UNIX) + b"/tmp/a socket\0",
        (socket.AF_INET6).to_bytes(2, sys.byteorder),
        b"",
    ],
)
def test_other_addresses_are_unchanged(given: bytes) -> None:
    assert redirect_sockaddr(given, DIAL) == given
