"""Detection of connections between nodes that bypass their link, and so escape its faults."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Collection, Iterable
from typing import NamedTuple

import psutil

from faults.lifeline import tree
from faults.links import CLIENT, Address, Link, Route


class Bypass(NamedTuple):
    link: Link
    local: Address
    remote: Address

    def __str__(self) -> str:
        return f"{self.local} to {self.remote}"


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

    def scan(self, node: str, pid: int) -> list[Bypass]:
        """Return the node's bypasses that no earlier scan found."""
        current = bypasses(node, connections_of(pid), self._routes)
        with self._lock:
            new = [bypass for bypass in current if bypass not in self._seen]
            self._seen.update(new)
        return new


def connections_of(pid: int) -> list[Endpoints]:
    """Return the TCP connections of a process and its descendants; empty if they have exited."""
    sockets = []
    for process in tree(pid):
        with contextlib.suppress(psutil.Error):
            sockets += process.net_connections("tcp")
    return [(Address(*sock.laddr), Address(*sock.raddr)) for sock in sockets if sock.laddr and sock.raddr]
