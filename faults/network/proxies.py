"""Link faults on Toxiproxy.

A directed link is one proxy per port. Cutting A->B drops A's requests and the responses on the same connections, but
nothing on connections that B opened. Some systems, such as etcd, also send on connections that the peer opened. For
them (`both_ways`), a fault on A->B affects the bytes from A to B in both proxies.

The desired state is kept here, so that an unresponsive Toxiproxy can be restarted with all active faults. The reported
state is read back from Toxiproxy, which may have failed to apply a change.
"""

import contextlib
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from functools import partial
from typing import TypeVar

from toxiproxy.proxy import Proxy

from faults.active import ActiveFaults
from faults.links import CLIENT, UP, Link, LinkState, Mode, Route
from faults.network.listening import is_listening
from faults.network.sockets import RECEIVED, connections
from faults.network.toxics import (
    CLEAR,
    REFUSED,
    ProxyChange,
    Streams,
    defer_while_cut,
    duplex_streams,
    is_silent,
    new_cuts,
    parse_link_state,
    released_holds,
    remaining_calls,
    request_streams,
)
from faults.network.toxiproxy import ToxiproxyError, ToxiproxyServer
from faults.unpatched import time

T = TypeVar("T")

DELIVERY_S = 0.05
"""Time allowed for held bytes to drain. An idle machine needs under a millisecond."""


class ToxiproxyNetwork:
    """The proxies of a running server, kept in the state of the links' active `faults`.

    Toxiproxy accepts connections to a dead node, but a real network refuses them. Links are therefore closed while
    their target does not listen (`sync_with_nodes`). `down` returns the nodes that have no process now.
    `on_restart` gets the reason whenever Toxiproxy had to be restarted.
    """

    def __init__(
        self,
        server: ToxiproxyServer,
        routes: Collection[Route],
        on_restart: Callable[[str], None],
        down: Callable[[], Iterable[str]] = tuple,
        both_ways: bool = False,
    ) -> None:
        self.faults = ActiveFaults([route.link for route in routes], UP, self._enforce)
        self._server = server
        self._routes = tuple(routes)
        self._on_restart = on_restart
        self._get_down_nodes = down
        self._both_ways = both_ways
        self._down = frozenset[str]()
        self._ended = frozenset[str]()
        """Nodes that have exited since the last update of the proxies."""
        self._closed = frozenset[Route]()
        """Routes whose target does not listen."""
        self._discarded = frozenset[Route]()
        """Closed routes that blackhole or hold traffic, and therefore point to the discard server."""
        self._applied = self._streams()
        self._returned: dict[Link, dict[object, int]] = defaultdict(dict)

    def state(self) -> Mapping[Link, LinkState]:
        """Return each link's desired state if its proxies are as configured, else the state of one that differs.

        Toxics that wait for a cut to end (`defer_while_cut`) count as applied, because the cut hides them.
        """
        with self.faults.lock:
            proxies = self._call_with_restart(self._server.proxies)
            actual = {route: parse_link_state(proxies[route.name]) for route in self._routes}
            return {
                **self.faults.states,
                **{route.link: new for route, new in actual.items() if new != self._applied[route].up},
            }

    def returned_bytes(self, links: Collection[Link]) -> Mapping[Link, int]:
        """Return counters of the bytes that nodes have sent on connections that their peers opened.

        No socket shows which peer that was. So they count only if `links` has all links of the node, and for the first.
        """
        of_clients = {route.upstream for route in self._routes if route.link.source == CLIENT}
        for node in {link.source for link in links} - {CLIENT} if self._both_ways else ():
            own = sorted(link for link in self.faults.states if link.source == node)
            if set(own) <= set(links) and (pid := self._server.pid):
                ports = {route.upstream for route in self._routes if route.link.target == node} - of_clients
                self._returned[own[0]].update(connections(pid, ports, RECEIVED))
        return {link: sum(self._returned[link].copy().values()) for link in links}

    def _streams(self) -> dict[Route, Streams]:
        """Return the desired state of both streams of each proxy."""
        streams = {}
        # Only datagrams are lost, and they do not pass the proxies.
        states = {link: replace(state, loss=0.0) if state.loss else state for link, state in self.faults.states.items()}
        for route in self._routes:
            state, reverse = states[route.link], states.get(Link(route.link.target, route.link.source))
            streams[route] = duplex_streams(state, reverse) if self._both_ways and reverse else request_streams(state)
        return streams | {route: REFUSED for route in self._closed if not is_silent(streams[route])}

    def sync_with_nodes(self) -> None:
        """Close links to dead nodes, reopen links to nodes that listen again, and restart Toxiproxy if it died.

        Call this periodically and whenever a process exits.
        """
        with self.faults.lock:
            if self._server.has_crashed:
                self._call_with_restart(self._server.proxies)
            if not self._server.is_stopped and self._poll_nodes():
                self._call_with_restart(self._apply)

    def admits(self, port: int) -> bool:
        """Prepare the proxy on this port for a connection. Return False if it would accept one that its target refuses.

        Running nodes open and close ports. Galera has a peer connect before the next poll. ZooKeeper listens for
        followers only while it leads, and they retry a refused connection but not a closed one.
        """
        route = next(route for route in self._routes if route.listen.port == port)
        if not is_listening(route.upstream):
            return is_silent(self._applied[route]) or not is_listening(route.listen)
        if self.faults.states[route.link].cut is not Mode.REFUSE and not is_listening(route.listen):
            with contextlib.suppress(ToxiproxyError):  # The next poll reports it.
                self.sync_with_nodes()
        return True

    def open_links_to(self, node: str) -> None:
        """Open the links to a node that has just responded, without waiting for the next poll."""
        with self.faults.lock:  # A poll in another thread may have seen the node, and not have opened them yet.
            if any(route.link.target == node for route in self._closed):
                self.sync_with_nodes()

    def _poll_nodes(self) -> bool:
        """Record which nodes are down or not yet listening. Return whether that changed."""
        previous = self._down, self._closed
        self._down = frozenset(self._get_down_nodes())
        self._ended |= self._down - previous[0]
        self._closed = frozenset(
            route
            for route in self._routes
            if route.link.target in self._down or (route in self._closed and not is_listening(route.upstream))
        )
        return previous != (self._down, self._closed)

    def _enforce(self, previous: Mapping[Link, LinkState]) -> None:
        self._poll_nodes()
        self._call_with_restart(self._apply)

    def _call_with_restart(self, request: Callable[[], T]) -> T:
        """Make the request. On failure, restart Toxiproxy, restore the faults and retry once."""
        try:
            return request()
        except ToxiproxyError as error:
            self._server.restart()
            self._applied, self._discarded = dict.fromkeys(self._routes, CLEAR), frozenset()
            self._apply()
            self._on_restart(str(error).partition(": ")[0])
            return request()

    def _apply(self) -> None:
        wanted = self._streams()
        self._renew(wanted)
        streams = {route: defer_while_cut(self._applied[route], state) for route, state in wanted.items()}
        self._release_held(streams)
        if streams != self._applied and all(new == CLEAR for new in streams.values()):
            # Fast path: a reset is three times faster than healing link by link.
            self._server.reset()
            self._applied = streams
        changes = {
            route: ProxyChange(_proxy(route), self._applied[route], new)
            for route, new in streams.items()
            if new != self._applied[route]
        }
        if cuts_now := new_cuts(changes.values()):
            # Record the cuts first, so that they are healed even if this call is interrupted.
            self._applied |= {route: change.wanted for route, change in changes.items()}
            self._server.call_pipelined(cuts_now)
        for route, change in changes.items():
            for call in remaining_calls(*change):
                self._server.call(call)
            self._applied[route] = change.wanted

    def _renew(self, wanted: Mapping[Route, Streams]) -> None:
        """Recreate proxies that need a new upstream or that buffer bytes of dead connections.

        Removing a toxic with such bytes can block Toxiproxy for five seconds.
        """
        discarded = frozenset(route for route in self._closed if wanted[route] != REFUSED)
        stale = [
            route
            for route, previous in self._applied.items()
            if previous != CLEAR
            and previous.up.cut is not Mode.REFUSE
            and (wanted[route].up.cut is Mode.REFUSE or route.link.source in self._ended)
        ]
        renewed = {*stale, *(discarded ^ self._discarded)}
        if renewed:
            redirected = {route: replace(route, via=self._server.discard_address) for route in discarded}
            self._server.renew([redirected.get(route, route) for route in renewed])
            self._applied |= dict.fromkeys(renewed, REFUSED)
        self._discarded, self._ended = discarded, frozenset()

    def _release_held(self, streams: Mapping[Route, Streams]) -> None:
        """Release held bytes on all links before any other change."""
        held = [(route, toxic) for route, new in streams.items() for toxic in released_holds(self._applied[route], new)]
        for route, toxic in held:
            self._server.call(partial(_proxy(route).destroy_toxic, toxic))
        if held:
            time.sleep(DELIVERY_S)


def _proxy(route: Route) -> Proxy:
    return Proxy(name=route.name, upstream="", listen="", enabled=True)
