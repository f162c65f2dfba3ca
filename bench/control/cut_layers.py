"""The user's overlapping cuts, so that the live page can undo an isolation."""

from collections.abc import Collection, Sequence, Set

from faults import cuts
from faults.links import Link


class CutLayers:
    """The active cuts as sets of links, oldest first. Not thread-safe.

    In the injector, a new cut replaces an earlier one. An undo needs these layers to keep the earlier cut's links cut.
    Each method takes `cut`, the links that are cut before its change.
    """

    def __init__(self) -> None:
        self._layers: list[set[Link]] = []

    def add(self, links: Collection[Link], cut: Set[Link]) -> None:
        self._update(cut)
        new = set(links)
        self._layers = [*(layer for layer in self._layers if layer != new), new]

    def rejoin(self, endpoint: str, nodes: Sequence[str], cut: Set[Link]) -> set[Link]:
        """Remove the cut that isolates a node or application, and return the links to heal.

        If other cuts isolate it, return its links to the nodes that are not isolated, or else to all.
        """
        around = cuts.isolate(endpoint, nodes)
        if not around <= cut:
            return set()
        self._update(cut)
        own = [layer for layer in self._layers if around <= layer and all(endpoint in link for link in layer)]
        self._layers = [layer for layer in self._layers if layer not in own]
        if freed := set[Link]().union(*own).difference(*self._layers):
            return freed
        connected = [node for node in nodes if endpoint in nodes and not cuts.isolate(node, nodes) <= cut]
        return set(cuts.isolate(endpoint, connected) if connected else around)

    def _update(self, cut: Set[Link]) -> None:
        """Drop the links that were healed, and add those that a test or a trigger has cut."""
        layers = [layer.intersection(cut) for layer in self._layers]
        unknown = set(cut).difference(*layers)
        self._layers = [layer for layer in (*layers, unknown) if layer]
