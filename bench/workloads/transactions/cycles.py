"""The search for a smallest cycle in a graph of transactions.

The nodes are integers, in groups of `WIDTH`. Transaction `t` owns the nodes `WIDTH * t + MAIN` and
`WIDTH * t + AFTER_RW`. The third node of a group is a junction, which stands for all edges between its predecessors and
its successors, and adds nothing to the length of a cycle. Junctions keep the graph linear in size.
"""

import math
from collections import defaultdict
from collections.abc import Mapping

Edges = list[tuple[int, int]]
WIDTH = 3
"""The graph nodes per transaction. `MAIN`, `AFTER_RW` and `JUNCTION` are their offsets."""
MAIN = 0
AFTER_RW = 1
"""The transaction when it is reached by an rw edge. Only snapshot isolation uses it."""
JUNCTION = 2
MAX_VISITS = 300_000
"""After this many visits of nodes, the search returns the smallest cycle so far. An exact search is quadratic."""


def on_cycles(edges: Edges) -> Edges:
    """Return the edges that are part of a cycle."""
    import networkx  # Slow to import.

    components = networkx.strongly_connected_components(networkx.DiGraph(edges))
    component = {node: number for number, nodes in enumerate(components) for node in nodes}
    return [(source, target) for source, target in edges if component[source] == component[target]]


def smallest_cycle(edges: Edges, count: int) -> list[int]:
    """Return the numbers of the transactions in a smallest dependency cycle. `count` is the length of the history."""
    successors = defaultdict(list)
    for source, target in edges:
        successors[source].append(target)
    best: list[int] = []
    visits = 0
    for start in sorted(node for node in successors if node % WIDTH != JUNCTION):
        # Each cycle is found from its last transaction. Few edges lead back in time, so such a search is short.
        later = range((start // WIDTH + 1) * WIDTH, count * WIDTH)
        cycle, visited = _shortest_cycle_through(successors, start, later, len(best) or math.inf)
        best = cycle or best
        visits += visited
        if len(best) == 2 or (best and visits > MAX_VISITS):
            break
    return [node // WIDTH for node in best]


def _shortest_cycle_through(
    successors: Mapping[int, list[int]], start: int, excluded: range, limit: float
) -> tuple[list[int], int]:
    """Return a shortest cycle through `start`, or [], and the number of nodes visited.

    The cycle avoids the `excluded` nodes, and has fewer than `limit` transactions.
    """
    parents: dict[int, int] = {}
    layer = [start]
    length = 1
    while layer and length < limit:
        following: list[int] = []
        for node in layer:
            for target in successors[node]:
                if target == start:
                    return _path(start, node, parents), len(parents)
                if target in parents or target in excluded:
                    continue
                parents[target] = node
                if target % WIDTH == JUNCTION:
                    layer.append(target)  # It adds no length, so this same loop visits it.
                else:
                    following.append(target)
        layer = following
        length += 1
    return [], len(parents)


def _path(start: int, end: int, parents: Mapping[int, int]) -> list[int]:
    path = [end]
    while path[-1] != start:
        path.append(parents[path[-1]])
    return [node for node in reversed(path) if node % WIDTH != JUNCTION]
