"""Partition shapes: pure functions from node names to the directed links to cut.

They cut nothing themselves. Pass their result to a fault, whose class and mode decide what happens to the traffic::

    with cluster.inject(Cut(links=cuts.split(["n1", "n2"], ["n3", "n4", "n5"]))): ...
"""

import itertools
from collections.abc import Collection, Iterable, Sequence

from faults.arguments import converts_arguments
from faults.errors import UserError
from faults.links import Link, peer_links


@converts_arguments
def isolate(node: str, nodes: Iterable[str]) -> frozenset[Link]:
    """Return the links between `node` and the other `nodes`, in both directions.

    `node` must be a name, not a role. Its client links count only if `nodes` has `CLIENT`.
    Raises UserError if there is no other node.
    """
    others = [other for other in nodes if other != node]
    if not others:
        raise UserError(f"cannot isolate {node}: it is alone in the cluster; use more nodes")
    return split([node], others)


@converts_arguments
def split(*groups: Collection[str]) -> frozenset[Link]:
    """Return the links between nodes of different groups, in both directions.

    A node that is in no group keeps all its links, and so forms a bridge. Raises UserError if a node is named twice.

    Example: ``with cluster.inject(Cut(links=cuts.split(["n1"], ["n2", "n3"]))):``
    """
    names = list(itertools.chain.from_iterable(groups))
    duplicates = sorted({node for node in names if names.count(node) > 1})
    if duplicates:
        raise UserError(
            f"{', '.join(duplicates)} cannot be on two sides of one split; name each node in one group only"
        )
    links: set[Link] = set()
    for near, far in itertools.permutations(groups, 2):
        links |= one_way(near, far)
    return frozenset(links)


@converts_arguments
def between(a: str, b: str) -> frozenset[Link]:
    """Return both links between two endpoints, such as two nodes, or `CLIENT` and a node.

    The order of the arguments does not matter. Raises UserError if they are equal.
    """
    if a == b:
        raise UserError(f"there is no link from {a} to itself; name two different endpoints")
    return frozenset((Link(a, b), Link(b, a)))


@converts_arguments
def one_way(sources: Collection[str], targets: Collection[str]) -> frozenset[Link]:
    """Return the links from each of `sources` to each of `targets`, without the links back.

    Raises UserError if a node is on both sides.
    """
    both = sorted(set(sources) & set(targets))
    if both:
        raise UserError(f"{', '.join(both)} cannot be cut off from itself; name each node on one side only")
    return frozenset(Link(source, target) for source in sources for target in targets)


@converts_arguments
def majorities_ring(nodes: Sequence[str]) -> frozenset[Link]:
    """Return the links to cut so that each node reaches a different majority, as in Jepsen.

    The nodes form a ring in the given order. Each keeps the links to as many neighbours on both sides as it needs for a
    majority. With fewer than four nodes that is all links, so the result is empty.
    """
    size = len(nodes)
    peers_for_majority = size // 2
    reach = (peers_for_majority + 1) // 2
    kept = set()
    for index, node in enumerate(nodes):
        for step in range(1, reach + 1):
            neighbour = nodes[(index + step) % size]
            kept |= {Link(node, neighbour), Link(neighbour, node)}
    return frozenset(link for link in peer_links(nodes) if link not in kept)
