"""The traffic of clients other than the bench's, such as `curl`, a test's own library or an application.

Each client link has a second proxy for them, at the address that users see. A relay behind that proxy notes in the
timeline which keys their requests write, as far as `bench.systems.wire` can tell, and when the node responds. It stores
only checksums of values. `bench.checkers.waivers` decides what that means for a result.
"""

import contextlib
import itertools
import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import partial

from bench.core.history import History
from bench.core.operations import Access, Invoke, Outcome, Request
from bench.core.timeline import AddressDiscovered, Timeline, UnrecordedRequest, UnrecordedResponse
from bench.systems.protocol import NodePlan
from bench.systems.wire.connection import DecodedConnection
from bench.systems.wire.decoder import Complete, Write, ignore
from bench.systems.wire.http_api import HttpApi
from bench.workloads.key_value.requests import REQUEST_TYPES, WriteRequest
from faults.links import CLIENT, Link, Route
from faults.network.relay import Relay


class ExternalClients:
    """TCP relays that record the writes of clients other than the bench's, such as curl.

    `http_api` describes how to decode the system's HTTP requests.
    """

    def __init__(self, history: History, timeline: Timeline, http_api: HttpApi) -> None:
        self.http_api = http_api
        self.messages = Counter[Link]()
        """The chunks that have passed each link. Unlike the kernel's counters, they outlast a close."""
        self.record_command: Callable[[str, Request, int], bool] | None = None
        """Called with the node, a fully decoded request and its number. Returns whether it has stored the request."""
        self._history = history
        self._timeline = timeline
        self._numbers = itertools.count()
        self._relays: list[Relay] = []
        self._unwatched_port: re.Pattern[bytes] | None = None
        """Matches the client ports that have no relay. None until `relayed` gets the ports."""

    @contextlib.contextmanager
    def relayed(self, plans: Mapping[str, NodePlan]) -> Iterator[list[Route]]:
        """During the block, record external clients' writes with a TCP relay per client port. Yield their routes."""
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
        """Start a TCP relay that records the writes sent over `route`, and return the route that leads through it."""
        relay = Relay(route.upstream, partial(_Connection, self, route.link))
        self._relays.append(relay)
        return replace(route, via=relay.address)

    def inodes(self) -> set[int]:
        """Return the inodes of the relays' sockets to the nodes, to tell them from clients that bypass the proxies."""
        return set[int]().union(*(relay.inodes for relay in self._relays))

    def report(self, link: Link, write: Write) -> Complete:
        """Record a write by an external client, such as curl. Return the function to call with its outcome.

        The timeline omits reads, and writes that the test is already recording in a `Cluster.record` block.
        """
        blocks = list(self._history.open_blocks.values()) if link.source == CLIENT else []
        if any(_accounts_for(request, write) for request in blocks):
            return ignore
        number = next(self._numbers)
        if decoded := write.request:
            is_command = (
                link.source == CLIENT and self.record_command and self.record_command(link.target, decoded, number)
            )
            if decoded.access in (Access.LINEARIZABLE_READ, Access.STALE_READ):
                return partial(self._complete, number) if is_command else ignore
        request = UnrecordedRequest(
            self._timeline.clock(),
            link.target,
            number,
            write.command,
            write.keys,
            write.ranges,
            is_understood=write.is_understood,
            is_in_block=bool(blocks),
            effect=write.effect,
            digests=write.digests,
            member=write.member,
            ttl_s=write.ttl_s,
        )
        self._timeline.record(request)
        return partial(self._complete, number)

    def _complete(self, number: int, outcome: Outcome) -> None:
        self._timeline.record(UnrecordedResponse(self._timeline.clock(), number, outcome is Outcome.FAILED))

    def note_discovery(self, node: str, response: bytes) -> bool:
        """If the response to an external client names a port where writes go unrecorded, note that and return True."""
        if self._unwatched_port is None or not self._unwatched_port.search(response):
            return False
        self._timeline.record(AddressDiscovered(self._timeline.clock(), node))
        return True


def _accounts_for(recorded: Request, write: Write) -> bool:
    """Return whether the `write` seen on the wire may be the request that the test has `recorded` itself."""
    if not isinstance(recorded, REQUEST_TYPES):
        return not isinstance(recorded, Invoke)
    if not isinstance(recorded, WriteRequest):
        return not write.command
    if not write.keys and not write.ranges:
        return True  # The bytes are inconclusive, so trust the user's record.
    keys = {key.removeprefix("/") for key in write.keys}  # ZooKeeper's drivers add that slash.
    items = [item for item in recorded.items if item.key.removeprefix("/") in keys]
    if write.ranges or len(items) < len(keys):
        return False
    is_conditional = any(item.expected_index is not None for item in items)
    return is_conditional or all(write.plain_as == ("delete" if item.value is None else "put") for item in items)


class _Connection:
    """A relay's callbacks for one external client connection, which count and decode its traffic."""

    def __init__(self, clients: ExternalClients, link: Link) -> None:
        self._clients = clients
        self._link = link
        self._decoded = DecodedConnection(partial(clients.report, link), clients.http_api)
        self._looks_for_addresses = link.source == CLIENT  # All connections of an application pass a relay.

    def on_request(self, chunk: bytes) -> None:
        self._clients.messages[self._link] += 1
        self._decoded.on_request(chunk)

    def on_response(self, chunk: bytes) -> None:
        self._clients.messages[self._link.reverse] += 1
        self._decoded.on_response(chunk)
        if self._looks_for_addresses and self._clients.note_discovery(self._link.target, chunk):
            self._looks_for_addresses = False
