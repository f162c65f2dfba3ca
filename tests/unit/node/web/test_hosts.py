"""Host and Origin checks."""

from __future__ import annotations

import socket
from collections.abc import Iterator

import psutil
import pytest

from node.config import read_config
from node.web.hosts import check_headers, normalize_hosts
from node.web.http import allowed_hosts

ALLOWED = normalize_hosts(["10.0.0.7", "Raft.Example.org.", "[FD00::0:7]"])


@pytest.mark.parametrize(
    "host",
    [
        *("localhost", "localhost:8500", "LocalHost:8500", "localhost.:8500", "localhost:"),
        *("127.0.0.1:8500", "127.1.2.3", "[::1]", "[::1]:8500", "[0:0::1]:8500"),
        *("10.0.0.7:8500", "raft.example.org", "RAFT.example.org.:1", "[fd00::7]:8500", "[FD00:0::7]"),
    ],
)
def test_own_names_are_accepted_with_any_port(host: str) -> None:
    assert check_headers(host, None, ALLOWED) is None
    assert check_headers("localhost", f"http://{host.removesuffix(':')}", ALLOWED) is None


@pytest.mark.parametrize(
    ("host", "status"),
    [
        *(("evil.example", 421), ("evil.example:8500", 421), ("10.0.0.8:8500", 421), ("[fd00::8]:8500", 421)),
        *(("localhost.evil.example", 421), ("127.0.0.1.evil.example", 421), ("evil-localhost", 421)),
        *(("foo.localhost", 421), ("raft.example.org..", 421), ("127.0.0.256", 421), ("2130706433", 421)),
        *(("[1:2]", 421), ("[:::]", 421), (".", 421)),
        *(("", 400), (":8500", 400), ("localhost:port", 400), ("localhost:8500:1", 400), ("::1", 400)),
        *(("localhost@evil.example", 400), ("evil.example@localhost", 400), ("localhost/", 400)),
        *(("localhost, evil.example", 400), (" localhost", 400), ("localhost\n", 400), ("[::1", 400)),
        *(("x" * 254, 400), ("localhost:8500000", 400), ("localhost\u0661", 400), ("localhost:\u0661", 400)),
    ],
)
def test_unknown_or_malformed_host_is_rejected(host: str, status: int) -> None:
    """A DNS rebinding attack arrives with such a Host."""
    refusal = check_headers(host, None, ALLOWED)
    assert refusal is not None
    assert refusal.status == status
    assert repr(host)[1:-1] in refusal.message


@pytest.mark.parametrize(
    "origin",
    [
        *("null", "", "http://evil.example", "https://evil.example:8500", "http://localhost.evil.example"),
        *("http://localhost@evil.example", "http://localhost:80@evil.example", "http://evil.example/localhost"),
        *("http://evil.example#localhost", "http://evil.example?localhost", "http://evil.example\\localhost"),
        *("localhost", "//localhost", "http://", "http:localhost", "app://localhost", "file://"),
        *("http://localhost http://evil.example", "http://localhost, http://evil.example", "http://localhost/"),
    ],
)
def test_foreign_origin_is_rejected(origin: str) -> None:
    refusal = check_headers("localhost:8500", origin, ALLOWED)
    assert refusal is not None
    assert refusal.status == 403
    assert refusal.error == "foreign origin"
    assert "KONSUL_HTTP_ALLOWED_HOSTS" in refusal.message


@pytest.mark.parametrize("origin", ["http://localhost:3000", "HTTPS://127.0.0.1", "http://[::1]:80", "http://10.0.0.7"])
def test_own_origin_is_accepted(origin: str) -> None:
    assert check_headers("10.0.0.7:8500", origin, ALLOWED) is None


def test_missing_host_is_accepted() -> None:
    assert check_headers(None, None, ALLOWED) is None


def test_foreign_origin_is_rejected_without_host() -> None:
    assert check_headers(None, "http://evil.example", ALLOWED) is not None


@pytest.fixture
def wildcard() -> Iterator[socket.socket]:
    with socket.socket() as sock:
        sock.bind(("0.0.0.0", 0))
        yield sock


@pytest.fixture
def loopback() -> Iterator[socket.socket]:
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        yield sock


def test_configured_hosts_are_allowed(loopback: socket.socket) -> None:
    config = read_config(
        {
            "KONSUL_HTTP_ADVERTISE_ADDR": "public.example:80",
            "KONSUL_HTTP_ALLOWED_HOSTS": "raft.example, [fd00::7] ,",
            "KONSUL_RAFT_ENABLED": "true",
            "KONSUL_RAFT_NODE_ID": "n1",
            "KONSUL_RAFT_ADVERTISE_ADDR": "10.0.0.7:7000",
            "KONSUL_RAFT_BIND_ADDR": "10.0.0.8:7000",
        }
    )
    expected = {"127.0.0.1", "public.example", "raft.example", "fd00::7", "10.0.0.7", "10.0.0.8"}
    assert allowed_hosts(config, [loopback]) == expected


def test_wildcard_listener_allows_all_local_addresses(loopback: socket.socket, wildcard: socket.socket) -> None:
    config = read_config({"KONSUL_HOST": "0.0.0.0"})
    addresses = {
        entry.address
        for interface in psutil.net_if_addrs().values()
        for entry in interface
        if entry.family == socket.AF_INET
    }
    assert allowed_hosts(config, [wildcard]) >= {socket.gethostname().lower(), *addresses}
    assert socket.gethostname().lower() not in allowed_hosts(read_config({}), [loopback])
