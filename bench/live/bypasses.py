"""Detection of connections between nodes that bypass their link, and so escape its faults."""

from __future__ import annotations

import threading
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from bench.live.ports import HOST
from faults.links import CLIENT, Address, Link, Route
from faults.network.sockets import tcp_ports


class Bypass(NamedTuple):
    link: Link
    local: Address
    remote: Address
    undeclared: bool = False
    """Whether the remote port is not one that the bench assigned."""

    def __str__(self) -> str:
        advice = f'; add NAME = "peers" to [ports], and use {{NAME.port}} in place of {self.remote.port}'
        return f"{self.local} to {self.remote}{advice if self.undeclared else ''}"


Endpoints = tuple[Address, Address]
"""A connection's local and remote address."""


def bypasses(node: str, connections: Iterable[Endpoints], routes: Collection[Route]) -> list[Bypass]:
    """Return the connections that reach a peer at its real port or through another node's link.

    Compares only ports, which are unique on this machine; a host can appear under several addresses.
    """
    peer_routes = [route for route in routes if route.link.source != CLIENT and route.link.target != node]
    peer_by_port = {route.upstream.port: route.link.target for route in peer_routes}
    peer_by_port |= {route.listen.port: route.link.target for route in peer_routes if route.link.source != node}
    return [
        Bypass(Link(node, peer_by_port[remote.port]), local, remote)
        for local, remote in connections
        if remote.port in peer_by_port
    ]


class Bypasses:
    """The bypasses of `routes` found so far. Thread-safe."""

    def __init__(self, routes: Collection[Route]) -> None:
        self._routes = routes
        self._seen: set[Bypass] = set()
        self._lock = threading.Lock()

    @property
    def links(self) -> frozenset[Link]:
        with self._lock:
            return frozenset(bypass.link for bypass in self._seen)

    def scan(self, pids: Mapping[str, Collection[int]]) -> list[Bypass]:
        """Return the bypasses between these nodes that no earlier scan found."""
        owners = {pid: node for node in pids for pid in pids[node]}
        sockets = [(owners[pid], local, remote) for pid, local, remote in tcp_ports(owners)]
        assigned = {route.upstream.port for route in self._routes}
        undeclared = {local: node for node, local, remote in sockets if not remote and local not in assigned}
        current = []
        for node, local, remote in sockets:
            endpoints = Address(HOST, local), Address(HOST, remote)
            current += bypasses(node, [endpoints], self._routes)
            if undeclared.get(remote, node) != node:
                current.append(Bypass(Link(node, undeclared[remote]), *endpoints, undeclared=True))
        with self._lock:
            new = [bypass for bypass in current if bypass not in self._seen]
            self._seen.update(new)
        return new
