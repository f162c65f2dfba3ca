"""Detection of traffic between nodes that bypasses their link, and so escapes its faults.

A bypass is reported when one node sends to an address at which another node listens. An open socket is not enough.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from ipaddress import ip_address
from typing import NamedTuple

from faults import locks
from faults.host import host
from faults.links import CLIENT, LOCALHOST, Link, Route
from faults.network.sockets import FIRST_EPHEMERAL_PORT, SocketAddress

FIXED_PORT = "; if its number cannot change, add it to fixed_ports"
GOSSIPED_PROXY = "make the nodes gossip their configured addresses, not the remote addresses of their connections"


class Bypass(NamedTuple):
    link: Link
    detail: str
    """The destination, and what to change."""


class Bypasses:
    """A thread-safe detector of traffic that avoids the proxies in `routes`, and so escapes network faults.

    `udp_ports` names the ports that are declared as UDP.
    """

    def __init__(self, routes: Collection[Route], udp_ports: Collection[str] = ()) -> None:
        self._udp_ports = udp_ports
        self._routes: list[Route] = []
        self._port_names: dict[int, str] = {}
        self._known_ports: set[int] = set()
        self._intercepted: set[str] = set()
        """The nodes whose connections the interceptor sees. It misses those of a 32-bit program."""
        self._reported: set[tuple[Link, str]] = set()
        self._lock = locks.Lock()
        self.add_routes(routes)

    def add_routes(self, routes: Collection[Route]) -> None:
        with self._lock:
            self._routes += routes
            self._port_names |= {route.upstream.port: route.port_name for route in routes}
            self._known_ports |= {address.port for route in routes for address in (route.listen, route.upstream)}

    @property
    def links(self) -> frozenset[Link]:
        return frozenset(link for link, _ in self._reported.copy())

    def scan(self, pids: Mapping[str, Collection[int]], destinations: Mapping[str, set[SocketAddress]]) -> list[Bypass]:
        """Return the newly found cases of traffic that avoids the proxies, at most one per link and protocol.

        `pids` has each node's processes, and `destinations` the addresses it has sent to, which this call empties.
        The nodes' open TCP connections are checked too if the syscall interceptor has missed a node.
        """
        with self._lock:
            sent = _drain(destinations)
            self._intercepted |= {node for node, to in sent if self._is_known(to)}
            owners = {pid: node for node in pids for pid in pids[node]}
            # The kernel's TCP table takes long to read, and most scans do not need it.
            protocols = {to.protocol for _, to in sent if not self._is_known(to)}
            if set(owners.values()) - self._intercepted:
                protocols.add("TCP")
            receivers: dict[SocketAddress, set[str]] = defaultdict(set)
            if protocols:
                for pid, local, remote in host.open_sockets(owners, protocols):
                    if remote:
                        sent.add((owners[pid], remote))
                    else:
                        receivers[local].add(owners[pid])
            return self._collect_new(sent, receivers)

    def _is_known(self, to: SocketAddress) -> bool:
        return to.protocol == "TCP" and to.port in self._known_ports

    def _collect_new(
        self, sent: set[tuple[str, SocketAddress]], receivers: Mapping[SocketAddress, set[str]]
    ) -> list[Bypass]:
        """Store and return the new proxy bypasses in `sent`, a set of (node, destination) pairs.

        `receivers` maps each listening address to the nodes that own it.
        """
        new = []
        # Sorting by port puts requests before their responses, which go to ephemeral ports.
        for _, node, destination in sorted((to.port, node, to) for node, to in sent):
            for bypass in self._bypasses(node, destination, receivers):
                key = (bypass.link, destination.protocol)
                if key not in self._reported:
                    self._reported.add(key)
                    new.append(bypass)
        return new

    def _bypasses(self, node: str, to: SocketAddress, receivers: Mapping[SocketAddress, set[str]]) -> Iterator[Bypass]:
        name = self._port_names.get(to.port)
        is_tcp = to.protocol == "TCP"
        for route in self._routes:  # A peer's real port, or another node's link.
            source, peer = route.link
            if source == CLIENT or peer == node:
                continue
            is_carried = is_tcp or route.port_name in self._udp_ports
            if source == node and is_tcp and to.reaches(route.upstream):
                yield Bypass(Link(node, peer), f"{to}; give the node only the addresses in {{peers}}")
            elif source != node and is_carried and to.reaches(route.listen):
                yield Bypass(Link(node, peer), f"{to}, the bench's proxy for {route.link}; {GOSSIPED_PROXY}")
        if is_tcp and name is not None:
            return
        peers = receivers.get(to._replace(host=to.host or LOCALHOST)) or receivers.get(to._replace(host=""), set())
        for peer in sorted(peers - {node}):
            if to.port >= FIRST_EPHEMERAL_PORT and (Link(peer, node), to.protocol) in self._reported:
                continue  # A response to a known bypass.
            yield Bypass(Link(node, peer), f"{to}; {_advice(to, name, is_declared=name in self._udp_ports)}")


def _drain(destinations: Mapping[str, set[SocketAddress]]) -> set[tuple[str, SocketAddress]]:
    sent = set()
    for node, endpoints in destinations.items():
        for _ in range(len(endpoints)):  # Another thread may be adding to the set.
            sent.add((node, endpoints.pop()))
    return sent


def _advice(destination: SocketAddress, name: str | None, *, is_declared: bool) -> str:
    """Suggest a system config change that routes traffic for `destination` through a link.

    `name` is the name of the destination's port, if any. `is_declared` means that the port is declared as UDP.
    """
    if destination.protocol != "UDP":
        advice = 'add NAME = "peers" to [ports], and use TCP at {NAME} in place of that address'
        return advice + FIXED_PORT if destination.protocol == "TCP" else advice
    if destination.host and ip_address(destination.host).is_multicast:
        return "multicast cannot be cut; give each node a list of its peers instead"
    if is_declared:
        return "cuts miss sendmmsg, and connected UDP sockets that bind a port; use sendto, sendmsg or TCP"
    if name:
        return f'write {name} = "peers over udp" in [ports]'
    return f'write NAME = "peers over udp" in [ports], and send only to {{NAME}}{FIXED_PORT}'
