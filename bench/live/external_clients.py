"""The traffic of clients other than the bench's, such as `curl`, a test's own library or an application.

Each client link has a second proxy for them, at the address that users see. A relay behind that proxy notes in the
timeline when their requests reach the node, and when it responds. It stores none of their bytes.
`bench.checkers.unrecorded` decides what that means for a finding.
"""

import contextlib
import itertools
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import partial

from bench.core.history import History
from bench.core.timeline import Timeline, UnrecordedRequest, UnrecordedResponse
from bench.systems.protocol import NodePlan
from faults.links import CLIENT, Link, Route
from faults.network.relay import Relay

HTTP_READ = re.compile(rb"(GET|HEAD) \S+ HTTP/1\.[01]\r\n([^\r\n]+\r\n)*\r\n")
FINAL_RESPONSE = re.compile(rb"HTTP/1\.[01] (?!202|408)[234]|(\+\w+|[:$*%]-?\d+)\r\n")
"""The beginning of an HTTP/1 or RESP response that ends its request. In any other protocol, it may report a timeout."""


class ExternalClients:
    """The relays in front of the nodes. With `get_only_reads`, an HTTP GET is known to change nothing."""

    def __init__(self, history: History, timeline: Timeline, *, get_only_reads: bool) -> None:
        self.timeline = timeline
        self.numbers = itertools.count()
        self.messages = Counter[Link]()
        """The chunks that have passed each link. Unlike the kernel's counters, they outlast a close."""
        self._history = history
        self._get_only_reads = get_only_reads
        self._relays: list[Relay] = []
        self._unwatched_port: re.Pattern[bytes] | None = None
        """Matches the client ports that have no relay. None until `relayed` gets the ports."""

    @contextlib.contextmanager
    def relayed(self, plans: Mapping[str, NodePlan]) -> Iterator[list[Route]]:
        """Run a relay for each port for clients until the block ends, and yield the routes that lead through them."""
        ports = []
        for plan in plans.values():
            for name, proxy in plan.proxies.items():
                ports += [str(plan.ports[name].port), str(proxy.port)]
        self._unwatched_port = re.compile(rf"\b({'|'.join(ports)})\b".encode())
        try:
            routes = []
            for node, plan in plans.items():
                for name, listen in plan.externals.items():
                    routes.append(self.via_relay(Route(Link(CLIENT, node), listen, plan.ports[name], name)))
            yield routes
        finally:
            for relay in self._relays:
                relay.close()

    def via_relay(self, route: Route) -> Route:
        """Start a relay that runs as long as the others, and return the route that leads through it."""
        relay = Relay(route.upstream, partial(_Connection, self, route.link))
        self._relays.append(relay)
        return replace(route, via=relay.address)

    def inodes(self) -> set[int]:
        """Return the sockets from the relays to the nodes."""
        return set[int]().union(*(relay.inodes for relay in self._relays))

    def may_be_unrecorded_write(self, link: Link, request: bytes) -> bool:
        is_read = self._get_only_reads and HTTP_READ.fullmatch(request)
        is_recorded = link.source == CLIENT and self._history.open_blocks
        return not is_read and not is_recorded

    def is_conclusive(self, link: Link, first_chunk: bytes, chunk: bytes) -> bool:
        """Return False if the request may still take effect, or if its client may continue where no relay sees it."""
        if not FINAL_RESPONSE.match(first_chunk):
            return False
        if link.source != CLIENT:  # All connections of an application pass a relay.
            return True
        return self._unwatched_port is None or not self._unwatched_port.search(chunk)


class _Connection:
    """The observer of one connection. All bytes between two responses count as one request."""

    def __init__(self, clients: ExternalClients, link: Link) -> None:
        self._clients = clients
        self._timeline = clients.timeline
        self._link = link
        self._request: int | None = None
        """The number of the last request, if it may have been an unrecorded write."""
        self._response = b""
        """The first chunk of the response to the last request."""

    def on_request(self, chunk: bytes) -> None:
        self._clients.messages[self._link] += 1
        if self._response:
            self._request = None
            self._response = b""
        if self._request is None and self._clients.may_be_unrecorded_write(self._link, chunk):
            self._request = next(self._clients.numbers)
            self._timeline.record(UnrecordedRequest(self._timeline.clock(), self._link.target, self._request))

    def on_response(self, chunk: bytes) -> None:
        self._clients.messages[self._link.reverse] += 1
        request = self._request
        self._response = self._response or chunk
        if request is not None:
            is_conclusive = self._clients.is_conclusive(self._link, self._response, chunk)
            self._timeline.record(UnrecordedResponse(self._timeline.clock(), request, is_conclusive))
