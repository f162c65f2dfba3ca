"""The search for a smallest cycle in a graph of transactions.

Transaction `t` owns the nodes `3t` and `3t + 1`. A node `3t + 2` is a junction, which stands for all edges between its
predecessors and its successors, and adds nothing to the length of a cycle. Junctions keep the graph linear in size.
"""

import math
from collections import defaultdict
from collections.abc import Mapping

import rustworkx

Edges = list[tuple[int, int]]
WIDTH, JUNCTION = 3, 2
MAX_VISITS = 300_000
"""After this many visits of nodes, the search returns the smallest cycle so far. An exact search is quadratic."""


def on_cycles(edges: Edges) -> Edges:
    """Return the edges that are part of a cycle."""
    graph: rustworkx.PyDiGraph[None, None] = rustworkx.PyDiGraph()
    graph.extend_from_edge_list(edges)
    if rustworkx.is_directed_acyclic_graph(graph):
        return []
    component = {node: nodes[0] for nodes in rustworkx.strongly_connected_components(graph) for node in nodes}
    return [edge for edge in edges if component[edge[0]] == component[edge[1]]]


def smallest_cycle(edges: Edges, count: int) -> list[int]:
    """Return the transactions of a smallest cycle, given the result of `on_cycles` for `count` transactions."""
    successors = defaultdict(list)
    for source, target in edges:
        successors[source].append(target)
    best: list[int] = []
    visits = 0
    for start in sorted(node for node in successors if node % WIDTH != JUNCTION):
        # Each cycle is found from its last transaction. Few edges lead back in time, so such a search is short.
        later = range((start // WIDTH + 1) * WIDTH, count * WIDTH)
        cycle, visited = _shortest_return(successors, start, later, len(best) or math.inf)
        best, visits = cycle or best, visits + visited
        if len(best) == 2 or (best and visits > MAX_VISITS):
            break
    return [node // WIDTH for node in best]


def _shortest_return(
    successors: Mapping[int, list[int]], start: int, excluded: range, limit: float
) -> tuple[list[int], int]:
    """Return a shortest cycle through `start` of fewer than `limit` transactions, and the number of nodes visited."""
    parents: dict[int, int] = {}
    layer, length = [start], 1
    while layer and length < limit:
        following: list[int] = []
        for node in layer:
            for target in successors[node]:
                if target == start:
                    path = [node]
                    while path[-1] != start:
                        path.append(parents[path[-1]])
                    return [it for it in reversed(path) if it % WIDTH != JUNCTION], len(parents)
                if target not in parents and target not in excluded:
                    parents[target] = node
                    (layer if target % WIDTH == JUNCTION else following).append(target)
        layer, length = following, length + 1
    return [], len(parents)
