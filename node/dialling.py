"""The mapping from a peer's advertised address to the address to dial (KONSUL_RAFT_DIAL).

A host has many spellings (a name, ::1, any local address), so lookups compare resolved addresses. If a map is set,
addresses missing from it are never dialled: the map may route through fault-injecting links, and a direct connection
would bypass a partition.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Collection, Iterable, Mapping
from ipaddress import IPv6Address, ip_address

import psutil

from node.config import Address

LOCAL = "this machine"

Resolve = Callable[[str], frozenset[str]]
"""Resolves a host to its canonical IP addresses, plus LOCAL if any of them is local."""


class NoRouteError(OSError):
    """KONSUL_RAFT_DIAL has no entry for an address."""


def target_of(address: str, dial: Mapping[str, Address], resolve: Resolve) -> Address:
    """Return the address to dial for `address`. Raises NoRouteError if a non-empty `dial` has no match."""
    host, port = _split(address)
    if not dial or address in dial:
        return dial.get(address) or Address(host, port)
    wanted = resolve(host.strip("[]"))
    known = [
        (resolve(_split(advertised)[0].strip("[]")), target)
        for advertised, target in dial.items()
        if _split(advertised)[1] == port
    ]
    # Prefer an exact IP match: peers on this machine may use the same port on different addresses.
    for shared in (wanted - {LOCAL}, wanted & {LOCAL}):
        targets = {target for ips, target in known if ips & shared}
        if len(targets) == 1:
            return targets.pop()
        if targets:
            break
    raise NoRouteError(f"KONSUL_RAFT_DIAL has no route to {address}")


def normalize_ips(addresses: Iterable[str], own: Collection[str]) -> frozenset[str]:
    """Normalize IP addresses for comparison. Add the marker `LOCAL` if any is loopback, a wildcard or in `own`."""
    ips = set()
    for text in addresses:
        ip = ip_address(text.partition("%")[0])
        ip = (ip.ipv4_mapped or ip) if isinstance(ip, IPv6Address) else ip
        ips.add(str(ip))
        if ip.is_loopback or ip.is_unspecified or str(ip) in own:
            ips.add(LOCAL)
    return frozenset(ips)


def resolve_host(host: str) -> frozenset[str]:
    """Return the host's normalized IP addresses, or an empty set for an unknown name. May block on DNS."""
    try:
        addresses = {str(info[4][0]) for info in socket.getaddrinfo(host, None)}
    except (OSError, UnicodeError):
        return frozenset()
    own = {entry.address.partition("%")[0] for interface in psutil.net_if_addrs().values() for entry in interface}
    return normalize_ips(addresses, own)


def _split(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host, int(port)
