"""Partition shapes: pure functions from node names to the directed links to cut.

`faults.network.proxies` decides what happens to the traffic.
"""

import itertools
from collections.abc import Collection, Iterable, Sequence

from faults.arguments import converts_arguments
from faults.links import CLIENT, Link


@converts_arguments
def isolate(node: str, nodes: Iterable[str]) -> frozenset[Link]:
    """Return all links between `node` and its peers, but not its client link. Raises ValueError without peers."""
    others = [other for other in nodes if other != node]
    if not others:
        raise ValueError(f"cannot isolate {node}: it is alone in the cluster")
    return split([node], others)


@converts_arguments
def split(*groups: Collection[str]) -> frozenset[Link]:
    """Return all links between different groups. Other nodes are bridges. Raises ValueError if a node is in two."""
    names = list(itertools.chain.from_iterable(groups))
    duplicates = sorted({node for node in names if names.count(node) > 1})
    if duplicates:
        raise ValueError(f"{', '.join(duplicates)} cannot be on two sides of one split")
    return frozenset(
        Link(source, target) for near, far in itertools.permutations(groups, 2) for source in near for target in far
    )


@converts_arguments
def between(a: str, b: str) -> frozenset[Link]:
    """Return the links between two nodes, or the single link between the client and a node."""
    if a == b:
        raise ValueError(f"there is no link from {a} to itself")
    return frozenset({Link(a, b), Link(b, a)} if CLIENT not in (a, b) else {Link(CLIENT, b if a == CLIENT else a)})


@converts_arguments
def one_way(sources: Collection[str], targets: Collection[str]) -> frozenset[Link]:
    both = sorted(set(sources) & set(targets))
    if both:
        raise ValueError(f"{', '.join(both)} cannot be cut off from itself")
    return frozenset(Link(source, target) for source in sources for target in targets)


@converts_arguments
def majorities_ring(nodes: Sequence[str]) -> frozenset[Link]:
    """Return the links to cut so that each node sees a different majority, as in Jepsen.

    The nodes form a ring, and each keeps the links to its nearest neighbours.
    """
    size = len(nodes)
    reach = (size // 2 + 1) // 2
    near = {(nodes[i], nodes[(i + step) % size]) for i in range(size) for step in range(-reach, reach + 1) if step}
    return frozenset(Link(a, b) for a, b in itertools.permutations(nodes, 2) if (a, b) not in near)
