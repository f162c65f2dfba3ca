"""Faults on links: what is wanted, what is in force, and healing on every way out.

`NetworkFaults` is what a scenario may say. `ToxiproxyNetwork` does it to TCP. A directed link is one proxy, so cutting
A->B loses A's requests to B and their answers on the same connection, but nothing that B sends on its own link.

Other systems send to a peer on connections that the peer has opened, too: etcd sends most of its messages so. There
(`both_ways`) the link A->B is what A sends to B on either's connections: one stream of each of the two proxies.

Faults overlap, and each ends by itself (`faults.active`). The fault of a `with` block ends with the block. The fault
of a command ends when it is healed or when another command of its kind replaces it. What is in force on a link is the
sum of the faults that last, as if one stood behind the other on the link (`LinkState.__add__`). `heal` ends them all,
whoever began them; the end of a block whose fault was healed before does nothing more.

What is wanted is kept here, because a server that was restarted knows nothing. What is shown is read back from the
server, because the server may not have done what it was told. A server that stops answering is restarted once, with all
that is wanted, and asked again.
"""

from __future__ import annotations

import abc
import contextlib
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from functools import partial
from typing import Protocol, TypeVar

from toxiproxy.proxy import Proxy

from faults import cuts
from faults.active import ActiveFault, Change, total, with_also, without, without_kinds
from faults.keep_on_failure import KeepOnFailure
from faults.links import CLIENT, KEPT, ONE_OVER, RESTARTED, UP, Kind, Link, LinkState, Mode, Route
from faults.listening import listens
from faults.toxics import (
    CLEAR,
    REFUSED,
    ProxyChange,
    Streams,
    alone,
    both,
    for_now,
    held_until_now,
    is_silent,
    new_cuts,
    read_back,
    what_else,
)
from faults.toxiproxy import ToxiproxyError, ToxiproxyServer

T = TypeVar("T")

DELIVERY_S = 0.05
"""The moment that held bytes are given. They need less than a millisecond where Toxiproxy gets a processor at once."""

Meter = Callable[[Collection[Link]], Mapping[Link, int]]
"""How many messages ever went the way of each of these links, whatever became of them. Their senders count them."""


@dataclass(frozen=True)
class FaultEvent:
    """A fault begun or ended, stamped with the machine's monotonic clock once it is in force."""

    at_s: float
    action: str
    """The `Kind` that began; ``heal`` for links that are up now; ``end`` for links on which only faults of other kinds
    last; `ONE_OVER` if one of the same kind does; `KEPT` for links whose faults outlast their blocks; `RESTARTED`."""
    links: tuple[Link, ...]
    detail: str
    attempted: int | None = None
    """For a healing, or in its place: how many messages went the way of the healed links while those were faulty."""


class NetworkFaults(Protocol):
    """Raises ValueError for a name that is not a node's. The fault of a command (`cut`, `delay`, `limit`) replaces that
    of the former command of its kind. Each context manager has a fault of its own, which ends on every way out."""

    def cut(self, links: Collection[Link], mode: Mode = Mode.BLACKHOLE) -> None: ...
    def delay(self, links: Collection[Link], latency_ms: int, jitter_ms: int = 0) -> None: ...
    def limit(self, links: Collection[Link], rate_kib_s: int) -> None: ...
    def heal(self, links: Collection[Link] | None = None, only: Kind | None = None) -> None:
        """End all faults, or all of one kind, on these links, or on all links; those of context managers too."""
        ...

    def state(self) -> Mapping[Link, LinkState]:
        """What is in force on each link."""
        ...

    def wanted(self) -> Mapping[Link, LinkState]:
        """What is meant to be in force on each link. This asks nobody, and always succeeds."""
        ...

    def met(self, links: Collection[Link] | None = None) -> Mapping[Link, int]:
        """How many messages have gone the way of each of these links between nodes, or of all, since it became faulty;
        links that are up are not in it, nor are those of clients, whose operations the history has."""
        ...

    def cutting(self, links: Collection[Link], mode: Mode = Mode.BLACKHOLE) -> AbstractContextManager[None]: ...
    def isolated(self, node: str, mode: Mode = Mode.BLACKHOLE) -> AbstractContextManager[None]: ...
    def partitioned(self, *groups: Collection[str], mode: Mode = Mode.BLACKHOLE) -> AbstractContextManager[None]: ...
    def delayed(self, links: Collection[Link], latency_ms: int, jitter_ms: int = 0) -> AbstractContextManager[None]: ...
    def limited(self, links: Collection[Link], rate_kib_s: int) -> AbstractContextManager[None]: ...
    def noisy(
        self, *, loss: float = 0.0, duplication: float = 0.0, reordering: float = 0.0
    ) -> AbstractContextManager[None]:
        """Until the block ends, each message between nodes is lost, duplicated or overtaken with these probabilities.
        Clients' requests are duplicated too, as by a proxy or a library that retries by itself."""
        ...


class LinkFaults(abc.ABC):
    """`NetworkFaults` over the faults that last on each link; a subclass brings their sum into force. Safe to use from
    several threads."""

    def __init__(self, links: Collection[Link], meter: Meter, still: KeepOnFailure | None = None) -> None:
        self._lasting: dict[Link, tuple[ActiveFault[LinkState], ...]] = dict.fromkeys(links, ())
        self._wanted = dict.fromkeys(links, UP)
        """The sum of the faults that last, and nothing else."""
        self._meter = meter
        self._before: dict[Link, int] = {}
        self.keep_on_failure = still or KeepOnFailure()
        """What becomes of a block that an error ends."""
        self._kept: set[ActiveFault[LinkState]] = set()
        self._lock = threading.RLock()

    @abc.abstractmethod
    def _enforce(self, links: tuple[Link, ...]) -> None:
        """Bring `self._wanted` into force; `links` are those that were named."""

    @abc.abstractmethod
    def _changed(self, action: str, links: tuple[Link, ...], detail: str, attempted: int | None) -> None:
        """The change is in force; `action` and `attempted` are those of `FaultEvent`."""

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

    def met(self, links: Collection[Link] | None = None) -> Mapping[Link, int]:
        with self._lock:
            asked = self._known(tuple(self._wanted) if links is None else links)
            now = self._meter([link for link in asked if self._wanted[link] != UP])
            return {link: count - self._before.get(link, count) for link, count in now.items()}

    def cutting(self, links: Collection[Link], mode: Mode = Mode.BLACKHOLE) -> AbstractContextManager[None]:
        return self._while(Kind.CUT, links, LinkState(cut=mode))

    def isolated(self, node: str, mode: Mode = Mode.BLACKHOLE) -> AbstractContextManager[None]:
        return self.cutting(cuts.isolate(node, self._nodes()), mode)

    def partitioned(self, *groups: Collection[str], mode: Mode = Mode.BLACKHOLE) -> AbstractContextManager[None]:
        return self.cutting(cuts.split(*groups), mode)

    def delayed(self, links: Collection[Link], latency_ms: int, jitter_ms: int = 0) -> AbstractContextManager[None]:
        return self._while(Kind.DELAY, links, LinkState(latency_ms=latency_ms, jitter_ms=jitter_ms))

    def limited(self, links: Collection[Link], rate_kib_s: int) -> AbstractContextManager[None]:
        return self._while(Kind.LIMIT, links, LinkState(rate_kib_s=rate_kib_s))

    def noisy(
        self, *, loss: float = 0.0, duplication: float = 0.0, reordering: float = 0.0
    ) -> AbstractContextManager[None]:
        does = LinkState(loss=loss, duplication=duplication, reordering=reordering)
        return self._while(Kind.NOISE, tuple(self._wanted), does)

    def _command(self, kind: Kind, links: Collection[Link], does: LinkState) -> None:
        self._begin(ActiveFault(kind, does, by_command=True), links)

    @contextlib.contextmanager
    def _while(self, kind: Kind, links: Collection[Link], does: LinkState) -> Iterator[None]:
        fault = ActiveFault(kind, does)
        with self.keep_on_failure.until_over(partial(self._over, fault), partial(self._keep, fault)):
            self._begin(fault, links)
            yield

    def _over(self, fault: ActiveFault[LinkState]) -> None:
        self._end(self._under(fault), without(fault), fault.kind)

    def _keep(self, fault: ActiveFault[LinkState]) -> None:
        """The block of this fault is over, and the fault stays. What it has met is told as if it was healed."""
        with self._lock:
            self._kept.add(fault)
            links = tuple(link for link in self._under(fault) if self._kept.issuperset(self._lasting[link]))
            if links:
                self._changed(KEPT, links, fault.kind, self._attempted(links))

    def _under(self, fault: ActiveFault[LinkState]) -> list[Link]:
        """The links on which the fault lasts; none once they are healed."""
        return [link for link, faults in self._lasting.items() if fault in faults]

    def _begin(self, fault: ActiveFault[LinkState], links: Collection[Link]) -> None:
        self.keep_on_failure.goes_on()
        with self._lock:
            ordered = self._known(links)
            attempted = self._change(ordered, with_also(fault))
            self._changed(fault.kind, ordered, str(fault.does.cut or fault.does), attempted)

    def _end(self, links: Collection[Link], change: Change[LinkState], kinds: str) -> None:
        self.keep_on_failure.goes_on()
        with self._lock:
            ordered, former, was = self._known(links), self._lasting, self._wanted
            attempted = self._change(ordered, change)
            up = tuple(link for link in ordered if was[link] != UP == self._wanted[link])
            left = [link for link in ordered if link not in up and self._lasting[link] != former[link]]
            like_before = tuple(link for link in left if _kinds(self._lasting[link]) == _kinds(former[link]))
            if up:
                self._changed("heal", up, "", attempted)
            if ended := tuple(link for link in left if link not in like_before):
                self._changed("end", ended, kinds, None)
            if like_before:
                self._changed(ONE_OVER, like_before, kinds, None)

    def _nodes(self) -> list[str]:
        return sorted({link.target for link in self._wanted})

    def _known(self, links: Collection[Link]) -> tuple[Link, ...]:
        """The same links, in order. Raises ValueError for a link that does not exist."""
        strange = {name for link in set(links) - set(self._wanted) for name in (link.source, link.target)}
        unknown = sorted(strange - {*self._nodes(), CLIENT}) or sorted(strange)
        if unknown:
            known = ", ".join([*self._nodes(), CLIENT])
            raise ValueError(f"no link leads to or from {' or '.join(unknown)}; there are {known}")
        return tuple(sorted(links))

    def _change(self, links: tuple[Link, ...], change: Change[LinkState]) -> int | None:
        """Change which faults last on these links, and bring their sum into force; returns `FaultEvent.attempted`."""
        former = self._wanted
        self._lasting = self._lasting | {link: change(self._lasting[link]) for link in links}
        self._wanted = former | {link: total(self._lasting[link], UP) for link in links}
        attempted = self._attempted([link for link in links if former[link] != UP == self._wanted[link]])
        self._enforce(links)
        self._before |= self._meter([link for link in links if former[link] == UP != self._wanted[link]])
        return attempted

    def _attempted(self, healed: Collection[Link]) -> int | None:
        """Counted before the links are healed, as `_before` was after they broke, so all between met the fault."""
        if not healed:
            return None
        return sum(now - self._before.pop(link, now) for link, now in self._meter(healed).items())


def _kinds(faults: Iterable[ActiveFault[LinkState]]) -> set[str]:
    return {fault.kind for fault in faults}


class ToxiproxyNetwork(LinkFaults):
    """`NetworkFaults` on the proxies of a running server.

    Toxiproxy accepts connections to a dead node and closes them, where a network refuses them. So links refuse while
    their target does not listen (`follow_nodes`). `down` returns the nodes that have no process now.
    """

    def __init__(
        self,
        server: ToxiproxyServer,
        routes: Collection[Route],
        on_change: Callable[[FaultEvent], None],
        meter: Meter = lambda _: {},
        still: KeepOnFailure | None = None,
        down: Callable[[], Iterable[str]] = tuple,
        both_ways: bool = False,
    ) -> None:
        super().__init__([route.link for route in routes], meter, still)
        self._server = server
        self._routes = {route.link: route for route in routes}
        self._on_change = on_change
        self._ask_down = down
        self._both_ways = both_ways
        self._down = frozenset[str]()
        self._ended = frozenset[str]()
        """Nodes whose connections have ended since links were changed last."""
        self._closed = frozenset[Link]()
        """Links whose target does not listen."""
        self._discarded = frozenset[Link]()
        """Those of them that lead to `ToxiproxyServer.nowhere`, because they swallow or hold what is sent."""
        self._in_force = self._streams()

    def state(self) -> Mapping[Link, LinkState]:
        with self._lock:
            proxies = self._insist(self._server.proxies)
            return {link: self._shown(link, read_back(proxies[str(link)])) for link in self._wanted}

    def _shown(self, link: Link, found: LinkState) -> LinkState:
        """What waits for a cut to end, or for a node to listen, makes no difference to anybody yet."""
        return self._wanted[link] if found == self._in_force[link].up else found

    def _streams(self) -> dict[Link, Streams]:
        """What is wanted on both streams of each proxy."""
        if self._both_ways:
            back = {link: self._wanted.get(Link(link.target, link.source)) for link in self._wanted}
            found = {
                link: alone(state) if (other := back[link]) is None else both(state, other)
                for link, state in self._wanted.items()
            }
        else:
            found = {link: alone(state) for link, state in self._wanted.items()}
        return found | {link: REFUSED for link in self._closed if not is_silent(found[link])}

    def follow_nodes(self) -> None:
        """Have links refuse connections to nodes whose process has ended, and accept them once the next one listens.
        Start Toxiproxy again if it has ended.

        Call this when a process has ended, and regularly to notice all else."""
        with self._lock:
            if self._server.has_ended:
                self._insist(self._server.proxies)
            if not self._server.is_over and self._look_at_nodes():
                self._insist(self._bring_into_force)

    def is_closed(self, node: str) -> bool:
        """Whether links to this node still refuse because it did not listen when it was looked at last."""
        return any(link.target == node for link in self._closed)

    def _look_at_nodes(self) -> bool:
        """Note which nodes are down or do not listen yet; returns whether that has changed."""
        former = self._down, self._closed
        self._down = frozenset(self._ask_down())
        self._ended |= self._down - former[0]
        self._closed = frozenset(
            link
            for link, route in self._routes.items()
            if link.target in self._down or (link in self._closed and not listens(route.upstream))
        )
        return former != (self._down, self._closed)

    def _enforce(self, links: tuple[Link, ...]) -> None:
        self._look_at_nodes()
        self._insist(self._bring_into_force)

    def _changed(self, action: str, links: tuple[Link, ...], detail: str, attempted: int | None) -> None:
        self._on_change(FaultEvent(time.monotonic(), action, links, detail, attempted))

    def _insist(self, request: Callable[[], T]) -> T:
        """Make the request; if the server does not answer, ask a fresh one once more, with everything in force."""
        try:
            return request()
        except ToxiproxyError as error:
            self._server.restart()
            self._in_force, self._discarded = dict.fromkeys(self._wanted, CLEAR), frozenset()
            self._bring_into_force()
            self._changed(RESTARTED, tuple(self._wanted), str(error).partition(": ")[0], None)
            return request()

    def _bring_into_force(self) -> None:
        wanted = self._streams()
        self._renew(wanted)
        streams = {link: for_now(self._in_force[link], state) for link, state in wanted.items()}
        self._deliver(streams)
        if streams != self._in_force and all(now == CLEAR for now in streams.values()):
            # The usual way to heal, in a third of the time that it takes link by link.
            self._server.reset()
            self._in_force = streams
        changes = {
            link: ProxyChange(_proxy(link), self._in_force[link], now)
            for link, now in streams.items()
            if now != self._in_force[link]
        }
        if cuts_now := new_cuts(changes.values()):
            # Noted before: whoever is interrupted meanwhile has something to heal.
            self._in_force |= {link: change.wanted for link, change in changes.items()}
            self._server.call_ahead(cuts_now)
        for link, change in changes.items():
            for call in what_else(*change):
                self._server.call(call)
            self._in_force[link] = change.wanted

    def _renew(self, wanted: Mapping[Link, Streams]) -> None:
        """Replace the proxies whose toxics hold bytes of connections that are over, and those that must lead elsewhere.

        Such bytes have nowhere to go: Toxiproxy 2.12.0 waits for them, five seconds for each piece, when the toxic is
        taken away."""
        discarded = frozenset(link for link in self._closed if wanted[link] != REFUSED)
        over = [
            link
            for link, former in self._in_force.items()
            if former != CLEAR
            and former.up.cut is not Mode.REFUSE
            and (wanted[link].up.cut is Mode.REFUSE or link.source in self._ended)
        ]
        renewed = {*over, *(discarded ^ self._discarded)}
        if renewed:
            elsewhere = {link: replace(self._routes[link], upstream=self._server.nowhere) for link in discarded}
            self._server.renew([(self._routes | elsewhere)[link] for link in renewed])
            self._in_force |= dict.fromkeys(renewed, REFUSED)
        self._discarded, self._ended = discarded, frozenset()

    def _deliver(self, streams: Mapping[Link, Streams]) -> None:
        """Let go what these links have held until now. All of them do so before anything else changes on any."""
        held = [(link, toxic) for link, now in streams.items() for toxic in held_until_now(self._in_force[link], now)]
        for link, toxic in held:
            self._server.call(partial(_proxy(link).destroy_toxic, toxic))
        if held:
            time.sleep(DELIVERY_S)


def _proxy(link: Link) -> Proxy:
    return Proxy(name=str(link), upstream="", listen="", enabled=True)
