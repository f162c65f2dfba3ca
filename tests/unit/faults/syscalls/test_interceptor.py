"""Tests for rewriting the address of a `connect` call."""

from __future__ import annotations

import socket
import struct
import sys

import pytest

from faults.links import Address
from faults.syscalls.interceptor import redirect_sockaddr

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


def test_exact_peer_address_takes_precedence() -> None:
    dial = DIAL | {Address("127.0.0.2", 7002): Address("127.0.0.1", 17002)}
    assert redirect_sockaddr(sockaddr("127.0.0.2", 7002), dial) == sockaddr("127.0.0.1", 17002)


@pytest.mark.parametrize(
    "given",
    [
        sockaddr("127.0.0.1", 7001),
        sockaddr("10.0.0.1", 7002),
        sockaddr("::ffff:10.0.0.1", 7002),
        sockaddr("127.0.0.1", 7002)[:6],
        struct.pack("=H", socket.AF_UNIX) + b"/tmp/a socket\0",
        (socket.AF_INET6).to_bytes(2, sys.byteorder),
        b"",
    ],
)
def test_other_addresses_are_unchanged(given: bytes) -> None:
    assert redirect_sockaddr(given, DIAL) == given
