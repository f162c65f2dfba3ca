"""Network faults: the scenario interface (`NetworkFaults`) and its Toxiproxy implementation.

A directed link is one proxy per port. Cutting A->B drops A's requests and the responses on the same connections, but
nothing on connections that B opened. Some systems, such as etcd, also send on connections that the peer opened. For
them (`both_ways`), a fault on A->B affects the bytes from A to B in both proxies.

The desired state is kept here, so that an unresponsive Toxiproxy can be restarted with all active faults. The reported
state is read back from Toxiproxy, which may have failed to apply a change.
"""

from __future__ import annotations

import abc
import contextlib
import threading
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from functools import partial
from typing import Protocol, TypeVar

from toxiproxy.proxy import Proxy

from faults import cuts
from faults.active import ActiveFault, Change, total, with_fault, without, without_kinds
from faults.keep_on_failure import KeepOnFailure
from faults.links import CLIENT, KEPT, OVERLAP_ENDED, RESTARTED, UP, Kind, Link, LinkState, Mode, Route
from faults.listening import is_listening
from faults.toxics import (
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
from faults.toxiproxy import ToxiproxyError, ToxiproxyServer
from faults.unpatched import time

T = TypeVar("T")

DELIVERY_S = 0.05
"""Time allowed for held bytes to drain. An idle machine needs under a millisecond."""

Meter = Callable[[Collection[Link]], Mapping[Link, int]]
"""A function that returns the total number of messages sent on each link, delivered or not."""


@dataclass(frozen=True)
class FaultEvent:
    """The start or end of a fault, with the monotonic time at which it took effect."""

    at_s: float
    action: str
    """A `Kind` when a fault starts. When it ends: ``heal`` if the links are up, ``end`` if faults of other kinds
    remain, `OVERLAP_ENDED` if one of the same kind remains. Otherwise `KEPT` or `RESTARTED`."""
    links: tuple[Link, ...]
    detail: str
    attempted: int | None = None
    """For ``heal`` and `KEPT`: the number of messages sent while the links were faulty."""


class NetworkFaults(Protocol):
    """The network faults available to a scenario.

    A command (`cut`, `delay`, `limit`) replaces the previous command of its kind. A context manager injects an
    independent fault and ends it on exit. Unknown node names raise ValueError.
    """

    def cut(self, links: Collection[Link], mode: Mode = Mode.BLACKHOLE) -> None: ...
    def delay(self, links: Collection[Link], latency_ms: int, jitter_ms: int = 0) -> None: ...
    def limit(self, links: Collection[Link], rate_kib_s: int) -> None: ...
    def heal(self, links: Collection[Link] | None = None, only: Kind | None = None) -> None:
        """End the faults on `links` (default: all), even those of open `with` blocks. `only` selects one kind."""
        ...

    def state(self) -> Mapping[Link, LinkState]:
        """Return the actual state of each link."""
        ...

    def wanted(self) -> Mapping[Link, LinkState]:
        """Return the desired state of each link. Does no I/O and cannot fail."""
        ...

    def affected_counts(self, links: Collection[Link] | None = None) -> Mapping[Link, int]:
        """Return the number of messages sent on each faulty peer link since it became faulty."""
        ...

    def cutting(self, links: Collection[Link], mode: Mode = Mode.BLACKHOLE) -> AbstractContextManager[None]: ...
    def isolated(self, node: str, mode: Mode = Mode.BLACKHOLE) -> AbstractContextManager[None]: ...
    def partitioned(self, *groups: Collection[str], mode: Mode = Mode.BLACKHOLE) -> AbstractContextManager[None]: ...
    def delayed(self, links: Collection[Link], latency_ms: int, jitter_ms: int = 0) -> AbstractContextManager[None]: ...
    def limited(self, links: Collection[Link], rate_kib_s: int) -> AbstractContextManager[None]: ...
    def noisy(
        self, *, loss: float = 0.0, duplication: float = 0.0, reordering: float = 0.0
    ) -> AbstractContextManager[None]:
        """Drop, duplicate and reorder peer messages with these probabilities during the block.

        Client requests are duplicated too, as by a retrying proxy or library.
        """
        ...


class LinkFaults(abc.ABC):
    """A thread-safe base for `NetworkFaults` that tracks active faults. Subclasses apply them."""

    def __init__(self, links: Collection[Link], meter: Meter, keep_on_failure: KeepOnFailure | None = None) -> None:
        self._active: dict[Link, tuple[ActiveFault[LinkState], ...]] = dict.fromkeys(links, ())
        self._wanted = dict.fromkeys(links, UP)
        self._meter = meter
        self._sent_before_fault: dict[Link, int] = {}
        self.keep_on_failure = keep_on_failure or KeepOnFailure()
        self._kept: set[ActiveFault[LinkState]] = set()
        self._lock = threading.RLock()

    @abc.abstractmethod
    def _enforce(self, links: tuple[Link, ...]) -> None:
        """Apply `self._wanted` after a change to `links`."""

    @abc.abstractmethod
    def _changed(self, action: str, links: tuple[Link, ...], detail: str, attempted: int | None) -> None:
        """Report an applied change. See `FaultEvent` for the arguments."""

    def wanted(self) -> Mapping[Link, LinkState]:
        with self._lock:
            return dict(self._wanted)

    def cut(self, links: Collection[Link], mode: Mode = Mode.BLACKHOLE) -> None:
        self._command(Kind.CUT, links, LinkState(cut=mode))

    def delay(self, links: Collection[Link], latency_ms: int, jitter_ms: int = 0) -> None:
        self._command(Kind.DELAY, links, LinkState(latency_ms=latency_ms, jitter_ms=jitter_ms))

    def limit(self, links: Collection[Link], rate_kib_s: int) -> None:
        self._command(Kind.LIMIT, links, LinkState(rate_kib_s=rate_kib_s))

    def heal(self, links: Collection[Link] | None = None, only: Kind | None = None) -> None:
        kinds = tuple(Kind) if only is None else (only,)
        self._end(tuple(self._wanted) if links is None else links, without_kinds(kinds), ", ".join(kinds))

    def affected_counts(self, links: Collection[Link] | None = None) -> Mapping[Link, int]:
        with self._lock:
            selected = self._validate(tuple(self._wanted) if links is None else links)
            sent = self._meter([link for link in selected if self._wanted[link] != UP])
            return {link: count - self._sent_before_fault.get(link, count) for link, count in sent.items()}

    def cutting(self, links: Collection[Link], mode: Mode = Mode.BLACKHOLE) -> AbstractContextManager[None]:
        return self._inject_during(Kind.CUT, links, LinkState(cut=mode))

    def isolated(self, node: str, mode: Mode = Mode.BLACKHOLE) -> AbstractContextManager[None]:
        return self.cutting(cuts.isolate(node, self._nodes()), mode)

    def partitioned(self, *groups: Collection[str], mode: Mode = Mode.BLACKHOLE) -> AbstractContextManager[None]:
        return self.cutting(cuts.split(*groups), mode)

    def delayed(self, links: Collection[Link], latency_ms: int, jitter_ms: int = 0) -> AbstractContextManager[None]:
        return self._inject_during(Kind.DELAY, links, LinkState(latency_ms=latency_ms, jitter_ms=jitter_ms))

    def limited(self, links: Collection[Link], rate_kib_s: int) -> AbstractContextManager[None]:
        return self._inject_during(Kind.LIMIT, links, LinkState(rate_kib_s=rate_kib_s))

    def noisy(
        self, *, loss: float = 0.0, duplication: float = 0.0, reordering: float = 0.0
    ) -> AbstractContextManager[None]:
        effect = LinkState(loss=loss, duplication=duplication, reordering=reordering)
        return self._inject_during(Kind.NOISE, tuple(self._wanted), effect)

    def _command(self, kind: Kind, links: Collection[Link], effect: LinkState) -> None:
        self._begin(ActiveFault(kind, effect, by_command=True), links)

    @contextlib.contextmanager
    def _inject_during(self, kind: Kind, links: Collection[Link], effect: LinkState) -> Iterator[None]:
        fault = ActiveFault(kind, effect)
        with self.keep_on_failure.guard_block(partial(self._end_fault, fault), partial(self._keep, fault)):
            self._begin(fault, links)
            yield

    def _end_fault(self, fault: ActiveFault[LinkState]) -> None:
        self._end(self._links_with(fault), without(fault), fault.kind)

    def _keep(self, fault: ActiveFault[LinkState]) -> None:
        """Leave a fault active after its `with` block, and report how many messages it has affected."""
        with self._lock:
            self._kept.add(fault)
            links = tuple(link for link in self._links_with(fault) if self._kept.issuperset(self._active[link]))
            if links:
                self._changed(KEPT, links, fault.kind, self._attempted(links))

    def _links_with(self, fault: ActiveFault[LinkState]) -> list[Link]:
        return [link for link, faults in self._active.items() if fault in faults]

    def _begin(self, fault: ActiveFault[LinkState], links: Collection[Link]) -> None:
        self.keep_on_failure.run_deferred()
        with self._lock:
            ordered = self._validate(links)
            attempted = self._change(ordered, with_fault(fault))
            self._changed(fault.kind, ordered, str(fault.effect.cut or fault.effect), attempted)

    def _end(self, links: Collection[Link], change: Change[LinkState], kinds: str) -> None:
        self.keep_on_failure.run_deferred()
        with self._lock:
            ordered, previous, previous_states = self._validate(links), self._active, self._wanted
            attempted = self._change(ordered, change)
            up = tuple(link for link in ordered if previous_states[link] != UP == self._wanted[link])
            still_faulty = [link for link in ordered if link not in up and self._active[link] != previous[link]]
            same_kinds = tuple(link for link in still_faulty if _kinds(self._active[link]) == _kinds(previous[link]))
            if up:
                self._changed("heal", up, "", attempted)
            if ended := tuple(link for link in still_faulty if link not in same_kinds):
                self._changed("end", ended, kinds, None)
            if same_kinds:
                self._changed(OVERLAP_ENDED, same_kinds, kinds, None)

    def _nodes(self) -> list[str]:
        return sorted({link.target for link in self._wanted})

    def _validate(self, links: Collection[Link]) -> tuple[Link, ...]:
        """Return the links sorted. Raises ValueError for an unknown link."""
        names = {name for link in set(links) - set(self._wanted) for name in (link.source, link.target)}
        unknown = sorted(names - {*self._nodes(), CLIENT}) or sorted(names)
        if unknown:
            known = ", ".join([*self._nodes(), CLIENT])
            raise ValueError(f"no link leads to or from {' or '.join(unknown)}; choose from {known}")
        return tuple(sorted(links))

    def _change(self, links: tuple[Link, ...], change: Change[LinkState]) -> int | None:
        """Update and apply the active faults of these links. Return `FaultEvent.attempted`."""
        previous = self._wanted
        self._active = self._active | {link: change(self._active[link]) for link in links}
        self._wanted = previous | {link: total(self._active[link], UP) for link in links}
        attempted = self._attempted([link for link in links if previous[link] != UP == self._wanted[link]])
        self._enforce(links)
        self._sent_before_fault |= self._meter([link for link in links if previous[link] == UP != self._wanted[link]])
        return attempted

    def _attempted(self, healed: Collection[Link]) -> int | None:
        """Count the messages sent during the fault. Call this before healing, so that no later message counts."""
        if not healed:
            return None
        return sum(sent - self._sent_before_fault.pop(link, sent) for link, sent in self._meter(healed).items())


def _kinds(faults: Iterable[ActiveFault[LinkState]]) -> set[str]:
    return {fault.kind for fault in faults}


class ToxiproxyNetwork(LinkFaults):
    """`NetworkFaults` on the proxies of a running server.

    Toxiproxy accepts connections to a dead node, but a real network refuses them. Links are therefore closed while
    their target does not listen (`sync_with_nodes`). `down` returns the nodes that have no process now.
    """

    def __init__(
        self,
        server: ToxiproxyServer,
        routes: Collection[Route],
        on_change: Callable[[FaultEvent], None],
        meter: Meter = lambda _: {},
        keep_on_failure: KeepOnFailure | None = None,
        down: Callable[[], Iterable[str]] = tuple,
        both_ways: bool = False,
    ) -> None:
        super().__init__([route.link for route in routes], meter, keep_on_failure)
        self._server = server
        self._routes = tuple(routes)
        self._on_change = on_change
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

    def state(self) -> Mapping[Link, LinkState]:
        """Return each link's desired state if its proxies are as configured, else the state of one that differs.

        Toxics that wait for a cut to end (`defer_while_cut`) count as applied, because the cut hides them.
        """
        with self._lock:
            proxies = self._call_with_restart(self._server.proxies)
            actual = {route: parse_link_state(proxies[route.name]) for route in self._routes}
            return self._wanted | {route.link: new for route, new in actual.items() if new != self._applied[route].up}

    def _streams(self) -> dict[Route, Streams]:
        """Return the desired state of both streams of each proxy."""
        streams = {}
        for route in self._routes:
            state, reverse = self._wanted[route.link], self._wanted.get(Link(route.link.target, route.link.source))
            streams[route] = duplex_streams(state, reverse) if self._both_ways and reverse else request_streams(state)
        return streams | {route: REFUSED for route in self._closed if not is_silent(streams[route])}

    def sync_with_nodes(self) -> None:
        """Close links to dead nodes, reopen links to nodes that listen again, and restart Toxiproxy if it died.

        Call this periodically and whenever a process exits.
        """
        with self._lock:
            if self._server.has_crashed:
                self._call_with_restart(self._server.proxies)
            if not self._server.is_stopped and self._poll_nodes():
                self._call_with_restart(self._apply)

    def open_if_listening(self, port: int) -> None:
        """Reopen the proxy on this port now if its target has begun to listen.

        The next poll is too late for a node that opens a port and has a peer connect at once, as Galera does.
        """
        route = next(route for route in self._routes if route.listen.port == port)
        if not is_listening(route.listen) and is_listening(route.upstream):
            with contextlib.suppress(ToxiproxyError):  # The next poll reports it.
                self.sync_with_nodes()

    def is_closed(self, node: str) -> bool:
        """Return whether links to the node are closed because it was not listening at the last poll."""
        return any(route.link.target == node for route in self._closed)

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

    def _enforce(self, links: tuple[Link, ...]) -> None:
        self._poll_nodes()
        self._call_with_restart(self._apply)

    def _changed(self, action: str, links: tuple[Link, ...], detail: str, attempted: int | None) -> None:
        self._on_change(FaultEvent(time.monotonic(), action, links, detail, attempted))

    def _call_with_restart(self, request: Callable[[], T]) -> T:
        """Make the request. On failure, restart Toxiproxy, restore the faults and retry once."""
        try:
            return request()
        except ToxiproxyError as error:
            self._server.restart()
            self._applied, self._discarded = dict.fromkeys(self._routes, CLEAR), frozenset()
            self._apply()
            self._changed(RESTARTED, tuple(self._wanted), str(error).partition(": ")[0], None)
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
            redirected = {route: replace(route, upstream=self._server.discard_address) for route in discarded}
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
