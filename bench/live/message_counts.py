"""Message counts per link, summed over all incarnations of the nodes."""

import threading
from collections import Counter
from collections.abc import Callable, Collection, Mapping

from faults.links import CLIENT, Address, Link, Route


class MessageCounts:
    """The number of messages sent to each link since the cluster started.

    `read_node` returns the current incarnation's counts by destination address.
    Counts are read before a node is killed or paused. A crash loses the messages since the last read, so a total may be
    too low but never too high. Client links are not counted, because the history has their operations.
    """

    def __init__(self, read_node: Callable[[str], Mapping[Address, int] | None], routes: Collection[Route]) -> None:
        self._read_node = read_node
        self._routes = routes
        self._ended: Counter[tuple[str, Address]] = Counter()
        self._running: dict[str, Mapping[Address, int]] = {}
        self._incarnations = Counter[str]()
        self._lock = threading.Lock()

    def totals(self, links: Collection[Link]) -> Mapping[Link, int]:
        for node in {link.source for link in links} - {CLIENT}:
            self.read(node)
        with self._lock:
            return {link: self._total(link) for link in links if link.source != CLIENT}

    def _total(self, link: Link) -> int:
        running = self._running.get(link.source, {})
        listeners = (route.listen for route in self._routes if route.link == link)
        return sum(self._ended[link.source, listener] + running.get(listener, 0) for listener in listeners)

    def read(self, node: str) -> None:
        """Refresh the node's counts, or keep the last ones if it does not respond."""
        incarnation, counts = self._incarnations[node], self._read_node(node)
        with self._lock:
            if counts is not None and incarnation == self._incarnations[node]:
                self._running[node] = counts

    def end_incarnation(self, node: str) -> None:
        """Save the node's last counts. Call this when it has stopped."""
        with self._lock:
            self._incarnations[node] += 1
            for address, count in self._running.pop(node, {}).items():
                self._ended[node, address] += count
