"""The assignment of ports and folders to the nodes and links of a live cluster."""

from collections.abc import Collection, Mapping, Sequence

from bench.backends.live.ports import Ports
from bench.backends.live.state import RunFiles
from bench.systems.protocol import NodePlan, SystemDefinition
from faults.links import CLIENT, LOCALHOST, Address, Link, Route, peer_links

# The first port to try for each purpose.
RAFT_BASE = 7001
EXTERNAL_BASE = 8500
CLIENT_BASE = 15500
LINK_BASE = 17000
HTTP_BASE = 18500
OWN_API_BASE = 27000
API_BASE = 28474

NamedPorts = dict[str, Address]
"""The addresses at which one node listens, by the name of the port."""


def lay_out(
    nodes: Sequence[str], system: SystemDefinition, ports: Ports, files: RunFiles, *, has_relays: bool = False
) -> tuple[dict[str, NodePlan], list[Route]]:
    """Reserve ports, and return each node's plan and the proxy routes. Raises UserError for a bad size or no port."""
    system.check_size(len(nodes))
    client_port: dict[str, str] = {}
    peer_ports: dict[str, Sequence[str]] = {}
    own: dict[str, NamedPorts] = {}
    for node in nodes:
        client_port[node], peer_ports[node] = system.ports_of(node)
        bases = dict.fromkeys(peer_ports[node], RAFT_BASE) | {client_port[node]: HTTP_BASE}
        own[node] = {name: ports.first_free(base) for name, base in bases.items()}
    helper_ports = {name: ports.first_free(RAFT_BASE) for name in system.helper_ports}
    external = _client_addresses(nodes, system, ports, EXTERNAL_BASE)
    public = _client_addresses(nodes, system, ports, CLIENT_BASE) if has_relays else external
    if system.fixed_ports:
        first = nodes[0]
        own = _on_separate_hosts(own, system.fixed_ports, reserved_port=public[first][client_port[first]].port)
    routes = []
    dial: dict[str, dict[Address, Address]] = {node: {} for node in nodes}
    for node in nodes:
        for name, listen in public[node].items():
            routes.append(Route(Link(CLIENT, node), listen, own[node][name], name))
            if name in peer_ports[node]:  # A node that dials its own advertised address is not a client.
                dial[node][listen] = own[node][name]
    for link in peer_links(nodes):
        for name in peer_ports[link.target]:
            listen = ports.first_free(LINK_BASE)
            upstream = own[link.target][name]
            routes.append(Route(link, listen, upstream, name))
            dial[link.source][upstream] = listen
            if name in public[link.target]:  # A follower may forward requests to its leader's client address.
                dial[link.source][public[link.target][name]] = listen
    # A node sees its link's proxy as the address of its peer, and may gossip that address to the others.
    for route in routes:
        for node in nodes:
            if route.link.source not in (CLIENT, node):
                dial[node][route.listen] = dial[node].get(route.upstream, route.upstream)
    plans = {
        node: NodePlan(
            node,
            listen=own[node][client_port[node]],
            proxy=public[node][client_port[node]],
            external=external[node][client_port[node]],
            peer=own[node][peer_ports[node][0]],
            folder=files.node_folder(node),
            trace=files.trace_file(node),
            zero_s=files.zero_s,
            dial=dial[node],
            ports=own[node],
            proxies=public[node],
            externals=external[node],
            helper_ports=helper_ports,
            role=system.roles.get(node, ""),
        )
        for node in nodes
    }
    return plans, routes


def _client_addresses(nodes: Sequence[str], system: SystemDefinition, ports: Ports, base: int) -> dict[str, NamedPorts]:
    """Reserve a proxy address for each client port of each node, from port `base` up, the nodes' main ports first."""
    addresses = {node: {system.ports_of(node)[0]: ports.first_free(base)} for node in nodes}
    for node in nodes:
        for name in system.client_ports(node):
            if name not in addresses[node]:
                addresses[node][name] = ports.first_free(base)
    return addresses


def lay_out_application(
    name: str, plans: Mapping[str, NodePlan], ports: Ports, fixed_ports: Collection[str]
) -> tuple[dict[Address, Address], list[Route]]:
    """Reserve proxy ports for the application `name`. Return a map of node address to proxy address, and the routes."""
    dial = {}
    routes = []
    for node, plan in plans.items():
        for port, upstream in plan.ports.items():
            listen = ports.first_free(LINK_BASE)
            routes.append(Route(Link(name, node), listen, upstream, port))
            if port not in fixed_ports:  # A node with a host of its own may still listen on all addresses.
                dial[Address(LOCALHOST, upstream.port)] = listen
            for addresses in (plan.ports, plan.proxies, plan.externals):
                if port in addresses:
                    dial[addresses[port]] = listen
            for peer in plans.values():
                if upstream in peer.dial:  # The peer may report its link's proxy as the node's address.
                    dial[peer.dial[upstream]] = listen
    return dial, routes


def _on_separate_hosts(
    own: Mapping[str, NamedPorts], fixed_ports: Mapping[str, int], reserved_port: int
) -> dict[str, NamedPorts]:
    """Return the addresses `own` with a loopback host for each node, so that all can listen on the same fixed ports.

    The hosts derive from `reserved_port`, which this cluster holds, so no other cluster on the machine has them.
    """
    high, low = divmod(reserved_port, 256)
    moved = {}
    for number, (node, addresses) in enumerate(own.items(), 1):
        host = f"127.{high}.{low}.{number}"
        moved[node] = {name: Address(host, fixed_ports.get(name, address.port)) for name, address in addresses.items()}
    return moved
