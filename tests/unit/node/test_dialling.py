"""Lookups in the dial map, which compare resolved addresses."""

from __future__ import annotations

import socket
from typing import Any

import pytest

from node.config import Address
from node.dialling import LOCAL, NoRouteError, normalize_ips, resolve_host, target_of

TO_BO, TO_CY = Address("127.0.0.1", 17001), Address("127.0.0.1", 17002)
DIAL = {"127.0.0.1:7301": TO_BO, "127.0.0.1:7302": TO_CY}
BY_HOST = {"127.0.0.2:7300": TO_BO, "127.0.0.3:7300": TO_CY}
REMOTE = {"bo.example:7301": TO_BO}
INTERFACES = {"10.1.2.3", "fe80::7", "127.0.0.1", "::1"}
NAMES = {
    "localhost": ["127.0.0.1", "::1"],
    "LocalHost.": ["127.0.0.1"],
    "ip6-localhost": ["::1"],
    "127.9": ["127.0.0.9"],
    "0": ["0.0.0.0"],
    "desk": ["127.0.1.1"],
    "desk.example": ["10.1.2.3"],
    "linked": ["fe80::7%eth0"],
    "bo": ["127.0.0.2"],
    "bo.example": ["192.0.2.7"],
    "bo.other.example": ["192.0.2.7", "192.0.2.8"],
    "cy.example": ["192.0.2.9"],
}


def fake_resolve(host: str) -> frozenset[str]:
    """Resolve `host` using `NAMES`."""
    literal = host if host[-1].isdigit() and host.count(".") == 3 else host if ":" in host else None
    return normalize_ips(NAMES.get(host, [literal] if literal else []), INTERFACES)


def route(address: str, dial: dict[str, Address]) -> Address | None:
    try:
        return target_of(address, dial, fake_resolve)
    except NoRouteError:
        return None


@pytest.mark.parametrize(
    ("address", "dial", "target"),
    [
        # Without a map, addresses are dialled unchanged.
        ("anybody:7", {}, ("anybody", 7)),
        ("[::1]:7", {}, ("[::1]", 7)),
        # Exact matches.
        ("127.0.0.1:7301", DIAL, TO_BO),
        ("127.0.0.1:7302", DIAL, TO_CY),
        # Other spellings of the same address.
        *((f"{host}:7301", DIAL, TO_BO) for host in ("localhost", "LocalHost.", "ip6-localhost", "127.9", "0", "desk")),
        *((f"{host}:7302", DIAL, TO_CY) for host in ("desk.example", "linked", "127.0.0.77", "0.0.0.0", "10.1.2.3")),
        *((f"{host}:7302", DIAL, TO_CY) for host in ("[::1]", "::1", "[::]", "[::ffff:127.0.0.1]", "fe80::7")),
        ("127.0.0.1:07302", DIAL, TO_CY),
        # Another port, another machine, or an unknown name.
        *((f"{host}:7303", DIAL, None) for host in ("127.0.0.1", "localhost", "desk")),
        *((f"{host}:7301", DIAL, None) for host in ("192.0.2.7", "bo.example", "nobody", "[2001:db8::1]")),
        # Local peers that share a port need an exact IP match.
        ("bo:7300", BY_HOST, TO_BO),
        ("[::ffff:127.0.0.3]:7300", BY_HOST, TO_CY),
        ("localhost:7300", BY_HOST, None),
        # Remote hosts.
        ("192.0.2.7:7301", REMOTE, TO_BO),
        ("bo.other.example:7301", REMOTE, TO_BO),
        ("cy.example:7301", REMOTE, None),
        ("localhost:7301", REMOTE, None),
    ],
)
def test_route_is_matched_by_resolved_address(
    address: str, dial: dict[str, Address], target: tuple[str, int] | None
) -> None:
    assert route(address, dial) == target


def test_exact_match_or_empty_map_skips_dns() -> None:
    def refuse(host: str) -> frozenset[str]:
        raise AssertionError(f"{host} was asked for")

    assert target_of("cy.example:7301", {}, refuse) == ("cy.example", 7301)
    assert target_of("bo.example:7301", REMOTE, refuse) == TO_BO


def test_error_names_address_and_variable() -> None:
    with pytest.raises(NoRouteError, match=r"KONSUL_RAFT_DIAL has no route to 127\.0\.0\.1:7303"):
        target_of("127.0.0.1:7303", DIAL, fake_resolve)


@pytest.mark.parametrize("host", ["localhost", "127.0.0.5", "127.1", "0.0.0.0", "::1", "::"])
def test_loopback_and_wildcard_are_local(host: str) -> None:
    assert LOCAL in resolve_host(host)


def test_interface_addresses_are_local(monkeypatch: pytest.MonkeyPatch) -> None:
    def getaddrinfo(host: str, port: None) -> list[Any]:
        return [(socket.AF_INET6, 1, 6, "", ("fe80::7%eth0", 0, 0, 2))]

    class Interface:
        address = "fe80::7%eth0"

    monkeypatch.setattr("node.dialling.psutil.net_if_addrs", lambda: {"eth0": [Interface]})
    monkeypatch.setattr("node.dialling.socket.getaddrinfo", getaddrinfo)
    assert resolve_host("desk") == {"fe80::7", LOCAL}


@pytest.mark.parametrize("host", ["no.such.name.invalid", "a" * 300, ".x"])
def test_unknown_name_resolves_to_nothing(host: str) -> None:
    assert resolve_host(host) == frozenset()
