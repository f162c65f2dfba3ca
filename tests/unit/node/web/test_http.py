"""Port selection and binding."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Iterator

import pytest

from node.config import ConfigError, FirstFree
from node.web.http import bind

HOST = "127.0.0.1"


@pytest.fixture
def taken() -> Iterator[int]:
    """A port that is bound but not listening, like the bench's link ports."""
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind((HOST, 0))
        yield holder.getsockname()[1]


def port_of(listener: socket.socket) -> int:
    port: int = listener.getsockname()[1]
    return port


def test_first_free_skips_reserved_port(taken: int) -> None:
    with contextlib.closing(bind(HOST, FirstFree(taken), "tests")) as listener:
        assert port_of(listener) > taken
        with socket.create_connection((HOST, port_of(listener))):
            listener.accept()[0].close()


def test_explicit_port_in_use_is_an_error() -> None:
    with socket.create_server((HOST, 0)) as other:
        pattern = f"cannot listen on {HOST}:{port_of(other)} for tests .*; choose another"
        with pytest.raises(ConfigError, match=pattern):
            bind(HOST, port_of(other), "tests")


def test_explicit_port_in_time_wait_is_reused() -> None:
    """Needed when a node restarts immediately."""
    with contextlib.closing(bind(HOST, 0, "tests")) as before:
        port = port_of(before)
        with socket.create_connection((HOST, port)) as client:
            before.accept()[0].close()
            assert client.recv(1) == b""
    bind(HOST, port, "tests").close()


def test_non_local_address_is_an_error() -> None:
    with pytest.raises(ConfigError, match=r"cannot listen on 192\.0\.2\.1:\d+"):
        bind("192.0.2.1", FirstFree(20000), "tests")
