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
    with socket.create_server((HOST, 0)) as holder:
        yield holder.getsockname()[1]


def port_of(listener: socket.socket) -> int:
    port: int = listener.getsockname()[1]
    return port


def test_first_free_skips_port_in_use(taken: int) -> None:
    with contextlib.closing(bind(HOST, FirstFree(taken), "tests")) as listener:
        assert port_of(listener) > taken
        with socket.create_connection((HOST, port_of(listener))):
            listener.accept()[0].close()


def test_explicit_port_in_use_is_an_error() -> None:
    with socket.create_server((HOST, 0)) as other:
        pattern = f"cannot listen on {HOST}:{port_of(other)} for tests .*; choose another"
        with pytest.raises(ConfigError, match=pattern):
            bind(HOST, port_of(other), "tests")


@pytest.mark.parametrize("is_explicit", [True, False])
def test_port_in_time_wait_is_reused(is_explicit: bool) -> None:
    """Needed when a node restarts immediately."""
    with contextlib.closing(bind(HOST, 0, "tests")) as before:
        port = port_of(before)
        with socket.create_connection((HOST, port)) as client:
            before.accept()[0].close()
            assert client.recv(1) == b""
    with bind(HOST, port if is_explicit else FirstFree(port), "tests") as after:
        assert port_of(after) == port


def test_non_local_address_is_an_error() -> None:
    with pytest.raises(ConfigError, match=r"cannot listen on 192\.0\.2\.1:\d+"):
        bind("192.0.2.1", FirstFree(20000), "tests")
