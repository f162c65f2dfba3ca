"""The assignment of ports and folders to the nodes and links of a live cluster."""

from collections.abc import Mapping, Sequence

from bench.live.files import RunFiles
from bench.live.ports import Ports
from bench.systems.protocol import NodePlan, System
from faults.links import CLIENT, Address, Link, Route, peer_links

# The first port to try for each purpose.
RAFT_BASE = 7001
EXTERNAL_BASE = 8500
CLIENT_BASE = 15500
LINK_BASE = 17000
HTTP_BASE = 18500
API_BASE = 28474

NamedPorts = dict[str, Address]
"""The addresses at which one node listens, by the name of the port."""


def lay_out(
    nodes: Sequence[str], system: System, ports: Ports, files: RunFiles
) -> tuple[dict[str, NodePlan], list[Route]]:
    """Return the plan of each node, and the routes of all links. Raises UserError."""
    system.check_size(len(nodes))
    client_port: dict[str, str] = {}
    peer_ports: dict[str, Sequence[str]] = {}
    own: dict[str, NamedPorts] = {}
    for node in nodes:
        client_port[node], peer_ports[node] = system.ports_of(node)
        bases = dict.fromkeys(peer_ports[node], RAFT_BASE) | {client_port[node]: HTTP_BASE}
        own[node] = {name: ports.first_free(base) for name, base in bases.items()}
    helper_ports = {name: ports.first_free(RAFT_BASE) for name in system.helper_ports}
    external = {node: ports.first_free(EXTERNAL_BASE) for node in nodes}
    public = {node: ports.first_free(CLIENT_BASE) for node in nodes}
    if system.fixed_ports:
        own = _on_separate_hosts(own, system.fixed_ports, reserved_port=public[nodes[0]].port)
    routes = [Route(Link(CLIENT, node), public[node], own[node][client_port[node]]) for node in nodes]
    dial: dict[str, dict[Address, Address]] = {node: {} for node in nodes}
    for link in peer_links(nodes):
        for name in peer_ports[link.target]:
            listen = ports.first_free(LINK_BASE)
            upstream = own[link.target][name]
            routes.append(Route(link, listen, upstream, name))
            dial[link.source][upstream] = listen
            if name == client_port[link.target]:  # A follower may forward requests to the address that its leader has.
                dial[link.source][public[link.target]] = listen
    plans = {
        node: NodePlan(
            node,
            listen=own[node][client_port[node]],
            proxy=public[node],
            external=external[node],
            peer=own[node][peer_ports[node][0]],
            folder=files.node_folder(node),
            trace=files.trace_file(node),
            zero_s=files.zero_s,
            dial=dial[node],
            ports=own[node],
            helper_ports=helper_ports,
            role=system.roles.get(node, ""),
        )
        for node in nodes
    }
    return plans, routes


def _on_separate_hosts(
    own: Mapping[str, NamedPorts], fixed_ports: Mapping[str, int], reserved_port: int
) -> dict[str, NamedPorts]:
    """Move each node to a loopback address of its own, so that all can listen on the same fixed ports.

    The addresses derive from a port that this cluster has reserved, so no other cluster on the machine has them.
    """
    high, low = divmod(reserved_port, 256)
    moved = {}
    for number, (node, addresses) in enumerate(own.items(), 1):
        host = f"127.{high}.{low}.{number}"
        moved[node] = {name: Address(host, fixed_ports.get(name, address.port)) for name, address in addresses.items()}
    return moved
