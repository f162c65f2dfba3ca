"""A simulated network, with the live network's faults and some that a TCP proxy cannot inject.

A link delivers messages in order. *Blackhole* and *refuse* drop new and in-flight messages, and *hold* delivers them
after healing. There is no TCP, so a blackhole differs from a live one (docs/reference/partitions.md#in-the-simulator).
Noise drops, duplicates or reorders single messages. As with `node.transport`, a node receives a `ConnectionChanged`
when one of its outgoing connections closes.

Peer links have the buffer limits of `node.transport`. Only faulty links enforce them, because only there do messages
stay in flight for long.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

import msgspec

from bench.backends.simulated.engine import Engine
from bench.core.errors import UnsupportedError
from faults.active import ActiveFaults
from faults.kinds.mechanisms import Hits, Links
from faults.links import CLIENT, UP, Address, Link, LinkState, Mode, client_links, peer_links
from node.peers import Origin
from node.raft.messages import AnyMessage
from node.rounds import ConnectionChanged, PeerUnreachable

MIN_LATENCY_S = 0.0002
"""The minimum latency through a proxy on one machine."""
USUAL_SPREAD_S = 0.0012
"""The maximum extra latency on a healthy link. Most messages get much less."""
MAX_REORDER_S = 0.3
"""Maximum extra delay of a reordered or duplicated message."""
KIB = 1024
MESSAGE_BYTES = 256
"""The size of a message on a bandwidth-limited link, without its entries' data."""
RESPONSE_TIMEOUT_S = 5.0
"""The next send resets a connection that has had a message in flight for this long."""

DETECTOR_ERROR_RATE = 0.1
"""Probability of each failure detector error: missing a lost peer, detecting it late, or a false alarm."""
MAX_DETECTION_DELAY_S = 0.3

LOSSY_CUTS = (Mode.BLACKHOLE, Mode.REFUSE)

Receive = Callable[[Any], None]


class Envelope(msgspec.Struct, frozen=True, gc=False):
    """One Raft message and its sender's identity, in the form in which a node's server receives it."""

    origin: Origin
    messages: tuple[AnyMessage]


class BufferLimits(NamedTuple):
    """The limits on a simulated link's bytes in flight and queued messages, modelled on the real transport."""

    unanswered_bytes: int = 1024 * 1024
    """Maximum bytes in flight; further messages queue. A single message may exceed it."""
    waiting: int = 1024
    """Maximum queue length; further messages are dropped."""


class InFlight(msgspec.Struct, frozen=True):
    """A message in flight on a faulty link."""

    item: Any
    at_s: float
    size: int


class Stream:
    """One connection of a simulated link, with its messages in flight. Once closed, it delivers nothing more."""

    __slots__ = ("is_open", "last_s", "link", "unanswered", "unanswered_bytes", "waiting")

    def __init__(self, link: SimulatedLink) -> None:
        self.link = link
        self.is_open = True
        self.last_s = 0.0
        """Arrival time of the last in-order message."""
        self.unanswered: dict[int, InFlight] = {}
        """The messages in flight, oldest first, keyed by their `id()`."""
        self.unanswered_bytes = 0
        self.waiting: deque[Any] = deque()

    def arrive(self, item: Any) -> None:
        if not self.is_open:
            return
        link = self.link
        if link.state.cut is Mode.HOLD:
            link.held.append(item)
            return
        link.receive(item)

    def arrive_tracked(self, sent: InFlight) -> None:
        """Deliver a message sent over a faulty link, and free its buffer space. A `HOLD` cut keeps it in flight."""
        if not self.is_open or self.link.state.cut is Mode.HOLD:
            return
        del self.unanswered[id(sent)]
        self.unanswered_bytes -= sent.size
        self.link.receive(sent.item)
        self.link.drain()

    def is_stuck(self, now: float) -> bool:
        oldest = next(iter(self.unanswered.values()), None)
        return oldest is not None and now - oldest.at_s > RESPONSE_TIMEOUT_S


def _ignore(item: Any) -> None:
    """Discard a connection event of a client link. The simulator closes client connections separately."""


@dataclass(slots=True, eq=False)
class SimulatedLink:
    """A directed link that passes arriving messages to `receive`."""

    engine: Engine
    link: Link
    random: Callable[[], float]
    bounds: BufferLimits | None = None
    receive: Receive = field(init=False)
    notify_sender: Receive = _ignore
    """Delivers `ConnectionChanged` and `PeerUnreachable` to the sending node."""
    state: LinkState = UP
    attempted: int = 0
    """The number of messages sent while the link was faulty."""
    faulty: bool = False
    held: list[Any] = field(default_factory=list)
    """Messages that were in flight when the hold began."""
    stream: Stream = field(init=False)

    def __post_init__(self) -> None:
        self.stream = Stream(self)

    def send(self, item: Any) -> None:
        if self.faulty:
            self.attempted += 1
            is_lost = self.state.cut in LOSSY_CUTS or self.random() < self.state.loss
            if not is_lost:
                self._enqueue(item)
            return
        chance = self.random()
        engine = self.engine
        stream = self.stream
        when_s = engine.now + MIN_LATENCY_S + USUAL_SPREAD_S * chance * chance * chance
        stream.last_s = max(when_s, stream.last_s)
        engine.at(stream.last_s, stream.arrive, item)

    def _enqueue(self, item: Any) -> None:
        bounds = self.bounds
        size = _wire_size(item)
        if bounds is not None:
            if self.stream.is_stuck(self.engine.now):
                self.reset()
            waiting = self.stream.waiting
            if waiting or not self._has_room(size):
                if len(waiting) < bounds.waiting:
                    waiting.append(item)
                return
        self._write(item, size)

    def _has_room(self, size: int) -> bool:
        in_flight = self.stream.unanswered_bytes
        bounds = self.bounds
        return not in_flight or bounds is None or in_flight + size <= bounds.unanswered_bytes

    def _write(self, item: Any, size: int) -> None:
        engine = self.engine
        state = self.state
        stream = self.stream
        chance = self.random()
        when_s = engine.now + MIN_LATENCY_S + USUAL_SPREAD_S * chance * chance * chance
        jitter_ms = state.jitter_ms * (2 * self.random() - 1)
        when_s += max(0.0, state.latency_ms + jitter_ms) / 1000
        if state.rate_kib_s is not None:
            when_s = max(when_s, stream.last_s) + size / (state.rate_kib_s * KIB)
        if self.random() < state.duplication:
            engine.at(when_s + MAX_REORDER_S * self.random(), stream.arrive, item)
        sent = InFlight(item, engine.now, size)
        stream.unanswered[id(sent)] = sent
        stream.unanswered_bytes += size
        if self.random() < state.reordering:
            engine.at(when_s + MAX_REORDER_S * self.random(), stream.arrive_tracked, sent)
            return
        stream.last_s = max(when_s, stream.last_s)
        engine.at(stream.last_s, stream.arrive_tracked, sent)

    def drain(self) -> None:
        """Send the queued messages that fit the limit on bytes in flight, or all of them on a healthy link."""
        waiting = self.stream.waiting
        while waiting and (not self.faulty or self._has_room(_wire_size(waiting[0]))):
            item = waiting.popleft()
            self._write(item, _wire_size(item))

    def set_state(self, state: LinkState) -> None:
        former = self.state
        self.state = state
        if former.cut is not state.cut:
            if state.cut is Mode.BLACKHOLE:
                self.close()
            elif state.cut is Mode.REFUSE or former.cut in LOSSY_CUTS:
                self.reset(peer_down=state.cut is Mode.REFUSE)
        self.faulty = state != UP
        self.drain()
        limit_changed = former.rate_kib_s not in (None, state.rate_kib_s)
        if state.cut is not Mode.HOLD and (former.cut is Mode.HOLD or limit_changed):
            self._resend_pending()

    def close(self) -> None:
        """Close the connection and drop the messages in flight. The next message opens a new one."""
        self.stream.is_open = False
        self.stream = Stream(self)
        self.held.clear()

    def reset(self, *, peer_down: bool = False) -> None:
        """Close the connection and notify the sender.

        With `peer_down`, reconnecting fails too, and the sender also receives `PeerUnreachable`. That detection is
        unreliable: see `DETECTOR_ERROR_RATE`.
        """
        self.close()
        self.engine.after(MIN_LATENCY_S, self.notify_sender, ConnectionChanged(self.link.target))
        chance = self.random()
        reports_unreachable = chance >= DETECTOR_ERROR_RATE if peer_down else chance < DETECTOR_ERROR_RATE
        if reports_unreachable:
            if chance < 2 * DETECTOR_ERROR_RATE:
                late_s = MAX_DETECTION_DELAY_S * self.random()
            else:
                late_s = USUAL_SPREAD_S * chance
            self.engine.after(2 * MIN_LATENCY_S + late_s, self.notify_sender, PeerUnreachable(self.link.target))

    def _resend_pending(self) -> None:
        """Reschedule all undelivered messages with the link's current delay, as after a hold. None is dropped."""
        stream = self.stream
        pending = [*self.held, *(sent.item for sent in stream.unanswered.values()), *stream.waiting]
        self.close()
        resend = self._enqueue if self.faulty else self.send
        for item in pending:
            resend(item)


class SimulatedNetwork(Links):
    """All simulated links between nodes and clients, with their active `faults` applied."""

    def __init__(
        self,
        engine: Engine,
        nodes: Iterable[str],
        on_change: Callable[[Collection[str]], None],
        bounds: BufferLimits | None = None,
    ) -> None:
        """Create all links. `bounds` limits the peer links, which are unbounded by default.

        After each change of faults, `on_change` gets the nodes whose client connections it broke.
        """
        names = tuple(nodes)
        self._on_change = on_change
        links = (*client_links(names), *peer_links(names), *(Link(name, CLIENT) for name in names))
        self._faults = ActiveFaults(links, UP, self._enforce)
        self.links = {
            link: SimulatedLink(
                engine, link, engine.random(f"network/{link}").random, None if CLIENT in link else bounds
            )
            for link in links
        }
        self.responses = {name: self.links[Link(name, CLIENT)] for name in names}
        """Links from each node back to its clients."""
        self.from_node: dict[str, dict[str, SimulatedLink]] = {name: {} for name in (*names, CLIENT)}
        """The links to nodes, by source and target."""
        for link, simulated in self.links.items():
            if link.target != CLIENT:
                self.from_node[link.source][link.target] = simulated

    @property
    def faults(self) -> ActiveFaults[Link, LinkState]:
        return self._faults

    def count_hits(self, links: Sequence[Link], effect: LinkState) -> Callable[[Sequence[Link]], Hits]:
        before = {link: self.links[link].attempted for link in links if link.source != CLIENT}

        def hits(some: Sequence[Link]) -> Hits:
            return Hits(sum(self.links[link].attempted - before[link] for link in some if link in before), "message")

        return hits

    def client_routes(self, node: str) -> dict[str, tuple[Address, Address]]:
        raise UnsupportedError("simulated nodes have no ports")

    def deliver_to(self, receivers: Mapping[str, Receive]) -> None:
        """Set the callbacks that receive messages, by node name or `CLIENT`. Nodes also get their connection events."""
        for link, simulated in self.links.items():
            simulated.receive = receivers[link.target]
            if CLIENT not in link:
                simulated.notify_sender = receivers[link.source]

    def disconnect(self, node: str) -> None:
        """Reset every connection to `node`, dropping the messages in flight."""
        for link, simulated in self.links.items():
            if link.target == node:
                simulated.reset()

    def reset(self, links: Collection[Link]) -> int:
        """Reset each link's connection, and return their number. A blackholed link is reset only when it heals."""
        uncut = [link for link in links if self.faults.states[link].cut is not Mode.BLACKHOLE]
        for link in uncut:
            if link.target != CLIENT:  # Clients open all their connections.
                self.links[link].reset()
        self._on_change([link.target for link in uncut if link.source == CLIENT])
        return len(links)

    def end_connections_to(self, node: str) -> None:
        """Reset the peers' connections to a node whose process has ended."""
        for source, links in self.from_node.items():
            if source not in (CLIENT, node):
                links[node].reset(peer_down=True)

    def settled_s(self) -> float:
        """Return the virtual time, possibly past, by which all sent peer messages arrive, except reordered ones."""
        arrivals_s = [simulated.stream.last_s for link, simulated in self.links.items() if CLIENT not in link]
        return max(arrivals_s, default=0.0)

    def _enforce(self, previous: Mapping[Link, LinkState]) -> None:
        broken = []
        for link, former in previous.items():
            wanted = self.faults.states[link]
            if link.source == CLIENT:
                wanted = replace(wanted, loss=0.0, reordering=0.0)
            self.links[link].set_state(wanted)
            if CLIENT in link and _closes_connections(former.cut, wanted.cut):
                broken.append(link.target if link.source == CLIENT else link.source)
        self._on_change(broken)


def _closes_connections(former: Mode | None, wanted: Mode | None) -> bool:
    return wanted is Mode.REFUSE or (former is Mode.BLACKHOLE and wanted is not Mode.BLACKHOLE)


def _wire_size(item: Any) -> int:
    """Estimate a message's size on the wire, in bytes."""
    message = item.messages[0] if type(item) is Envelope else item
    entries = getattr(message, "entries", ())
    return MESSAGE_BYTES + sum(len(entry.data) for entry in entries) + len(getattr(message, "data", b""))


def initial_address(node: str) -> str:
    return f"{node}:7000"


def client_address(address: str) -> str:
    """Return the HTTP address that belongs to a Raft address."""
    return f"clients.{address}"
