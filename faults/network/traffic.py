"""The bytes and connections on links, according to the kernel's counters for Toxiproxy's sockets."""

from collections import Counter
from collections.abc import Collection, Mapping
from typing import NamedTuple

from faults.host import host
from faults.links import Activity, Link, Route
from faults.network.toxiproxy import ToxiproxyServer
from faults.unpatched import time

MAX_PAUSE_S = 0.5
"""The longest pause between two counts during a fault. Each count reads all connections of the machine."""


class ByteCounter:
    """A counter of the bytes that each Toxiproxy proxy has received from its source and its target. Not thread-safe.

    The kernel discards a connection's counter when it closes, so the totals can be too low, but never too high.
    """

    def __init__(self, servers: Mapping[str, ToxiproxyServer]) -> None:
        self.from_source = Counter[Route]()
        self.from_target = Counter[Route]()
        self._servers = servers
        self._counted: dict[int, int] = {}
        """The bytes of each open connection as of its last count, by inode."""
        self._watched: Collection[Route] = ()
        self._watched_since_s = 0.0
        self._due_s = 0.0

    def count(self, routes: Collection[Route]) -> None:
        """Add the bytes that these routes' proxies have newly received to `from_source` and `from_target`."""
        connections = {connection.inode: connection for connection in host.open_connections()}
        self._counted = {inode: counted for inode, counted in self._counted.items() if inode in connections}
        for source in {route.link.source for route in routes}:
            for end, route, sender in self._servers[source].own_connections(connections.values()):
                received = end.bytes_received()
                totals = self.from_source if sender == source else self.from_target
                totals[route] += received - self._counted.get(end.inode, 0)
                self._counted[end.inode] = received

    def count_if_due(self, routes: Collection[Route]) -> None:
        """Update the routes' byte totals if due. The interval grows to `MAX_PAUSE_S`, and resets if `routes` change."""
        now_s = time.monotonic()
        if routes != self._watched:
            self._watched = routes
            self._watched_since_s = now_s
            self._due_s = now_s
        if routes and self._due_s <= now_s:
            self.count(routes)
            self._due_s = now_s + min(now_s - self._watched_since_s, MAX_PAUSE_S)


class _Reading(NamedTuple):
    link: Link
    from_source: int = 0
    to_source: int = 0


class ActivityMeter:
    """A meter of the bytes and connections on each link. Only one thread may `read`."""

    def __init__(self) -> None:
        self._attempts: list[Link] = []
        self._last: dict[tuple[int, int], _Reading] = {}
        """The open connections, by the proxy's port and the source's."""

    def note_attempt(self, link: Link) -> None:
        self._attempts.append(link)

    def read(self, routes: Collection[Route]) -> list[Activity]:
        """Return the bytes sent and the connections opened and closed since the last call, for each busy link."""
        if not routes:
            return []
        attempts = Counter(self._attempts.pop() for _ in range(len(self._attempts)))  # Other threads may append.
        links = {route.listen.port: route.link for route in routes}
        readings = {
            (end.local_port, end.remote_port): _Reading(link, end.bytes_received(), end.bytes_delivered())
            for end in host.open_connections(local_ports=links)
            if (link := links.get(end.local_port))
        }
        sent = Counter[Link]()
        for ports, reading in readings.items():
            last = self._last.get(ports, _Reading(reading.link))
            sent[reading.link] += max(0, reading.from_source - last.from_source)
            sent[reading.link.reverse] += max(0, reading.to_source - last.to_source)
        opened = Counter(readings[ports].link for ports in readings.keys() - self._last.keys())
        closed = Counter(self._last[ports].link for ports in self._last.keys() - readings.keys())
        self._last = readings
        unseen = attempts - opened
        used = sorted(sent + opened + closed + unseen)
        return [Activity(link, sent[link], opened[link], closed[link], unseen[link]) for link in used]
