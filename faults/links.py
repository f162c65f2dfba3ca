"""Directed links, their addresses and their fault states."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple

from faults.arguments import TYPE_PHRASES, convert_fields, converts_arguments
from faults.errors import UserError

CLIENT = "client"
"""The endpoint of the bench's own clients, and of all others that connect to `Cluster.client_address`.

``Link(CLIENT, "n1")`` carries their requests to n1, and ``Link("n1", CLIENT)`` the responses.
"""
LOCALHOST = "127.0.0.1"
MAX_PORT = 65535


class Address(NamedTuple):
    host: str
    port: int

    @classmethod
    def parse(cls, text: str) -> Address:
        """Parse ``host:port``. Raises UserError without a host, or without a port from 1 to 65535."""
        host, _, port = text.rpartition(":")
        is_port = port.isascii() and port.isdigit() and 0 < int(port) <= MAX_PORT
        if not host or not is_port:
            raise UserError(f"{text!r} is not an address; use host:port, such as 127.0.0.1:7001")
        return cls(host, int(port))

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


DatagramFilters = Mapping[Address, Callable[[], bool]]
"""For each UDP port of a peer, a function that returns whether to drop the next datagram."""


class Link(NamedTuple):
    """A directed network link between two endpoints: nodes, applications or `CLIENT`. It prints as ``n1->n2``.

    The two directions between two endpoints are separate links, and a fault can affect just one. In a fault, an end may
    also be a role such as ``"leader"``. A plain pair can stand for a link: ``Cut(links=[("n1", "n2")])``.
    """

    source: str
    target: str

    def __str__(self) -> str:
        return f"{self.source}->{self.target}"

    @property
    def reverse(self) -> Link:
        """The link in the opposite direction."""
        return Link(self.target, self.source)

    def renamed(self, rename: Callable[[str], str]) -> Link:
        """Return the link with `rename` applied to each end except `CLIENT`."""
        return Link(*(end if end == CLIENT else rename(end) for end in self))


# A user who gives two names usually wants both directions.
TYPE_PHRASES[Link] = "cuts.between(a, b) for both directions, or Link(source, target) for one"


@dataclass(frozen=True)
class Route:
    """The addresses of one proxy, which forwards from `listen` to `upstream`. A link has one per port of its target."""

    link: Link
    listen: Address
    upstream: Address
    port_name: str = ""
    via: Address | None = None
    """A relay to `upstream`, which the proxy dials in its place."""

    @property
    def name(self) -> str:
        """The proxy's name in Toxiproxy."""
        return f"{self.link}.{self.suffix}" if self.suffix else str(self.link)

    @property
    def suffix(self) -> str:
        """The end of the proxy's name, which tells the proxies of one link apart. Usually the target port's name."""
        return f"{self.port_name}.relayed" if self.via else self.port_name


class LinkProxy(NamedTuple):
    """A proxy in Toxiproxy. It carries the connections that the source of `link` opens to one port of its target."""

    link: Link
    server: Address
    """The host and port of its server's HTTP API."""
    name: str


class Mode(StrEnum):
    """The effect of a `Cut` on the traffic of its links. A string such as ``"hold"`` can stand for a member.

    If cuts overlap on a link, the strictest mode applies: REFUSE, then BLACKHOLE, then HOLD. On a machine without the
    capability ``packet_drops``, BLACKHOLE acts as HOLD.
    """

    BLACKHOLE = "blackhole"
    """Packets are dropped, as by a firewall. After healing, TCP retransmits on the connections that are still open."""
    REFUSE = "refuse"
    """Connections are closed and new ones refused."""
    HOLD = "hold"
    """A stalled proxy: it accepts connections and bytes, and delivers them at the moment of healing."""


STRICTNESS = (None, Mode.HOLD, Mode.BLACKHOLE, Mode.REFUSE)
"""Cut modes, from least to most strict."""


class PortCut(NamedTuple):
    """A cut of the connections to one port of a link's target, in both their directions."""

    port: str
    mode: Mode


@dataclass(frozen=True)
class LinkToxic:
    """A custom Toxiproxy toxic in a link's fault state. `faults.kinds.Toxic` explains the fields."""

    type: str
    attributes: tuple[tuple[str, float], ...]
    toxicity: float
    stream: str
    proxy: str
    name: str

    def __str__(self) -> str:
        settings = [f"{name}={value}" for name, value in self.attributes if value]
        if self.toxicity < 1:
            settings.append(f"toxicity={self.toxicity:g}")
        if self.stream:
            settings.append(self.stream)
        return f"{self.type} ({', '.join(settings)})" if settings else self.type


@dataclass(frozen=True)
class LinkState:
    """The combined effect of the faults on a link, such as a cut or a delay. The default is a healthy link."""

    cut: Mode | None = None
    latency_ms: int = 0
    jitter_ms: int = 0
    rate_kib_s: int | None = None
    loss: float = 0.0
    duplication: float = 0.0
    reordering: float = 0.0
    """These three are probabilities per message. On real processes, only `loss` applies, and only to datagrams."""
    port_cuts: tuple[PortCut, ...] = ()
    stranded: bool = False
    """Whether some connections are silent although new ones pass."""
    toxics: tuple[LinkToxic, ...] = ()

    def __post_init__(self) -> None:
        convert_fields(self)

    def __add__(self, other: LinkState) -> LinkState:
        """Combine overlapping faults: the stricter cut and limit win, delays add up, and probabilities compound."""
        rates = [rate for rate in (self.rate_kib_s, other.rate_kib_s) if rate is not None]
        return LinkState(
            cut=max(self.cut, other.cut, key=STRICTNESS.index),
            latency_ms=self.latency_ms + other.latency_ms,
            jitter_ms=self.jitter_ms + other.jitter_ms,
            rate_kib_s=min(rates, default=None),
            loss=_probability_of_either(self.loss, other.loss),
            duplication=_probability_of_either(self.duplication, other.duplication),
            reordering=_probability_of_either(self.reordering, other.reordering),
            port_cuts=self.port_cuts + other.port_cuts,
            stranded=self.stranded or other.stranded,
            toxics=self.toxics + other.toxics,
        )

    def cut_of_port(self, name: str) -> LinkState:
        """Return a state with only the cuts that name the port `name`, without the faults of the whole link."""
        cuts = [LinkState(cut=mode) for port, mode in self.port_cuts if port == name]
        return sum(cuts, UP)

    def on_port(self, name: str) -> LinkState:
        """Return the state of the traffic to the target's port `name`: the link's faults plus that port's cuts."""
        return self + self.cut_of_port(name) if self.port_cuts else self

    @property
    def noisy(self) -> bool:
        return bool(self.loss or self.duplication or self.reordering)

    def __str__(self) -> str:
        parts = [f"cut ({self.cut})"] if self.cut else []
        parts += [f"cut ({mode}) on the port {port}" for port, mode in self.port_cuts]
        if self.stranded:
            parts.append("stranded")
        if self.jitter_ms:
            parts.append(f"{self.latency_ms}ms±{self.jitter_ms}ms")
        elif self.latency_ms:
            parts.append(f"{self.latency_ms}ms")
        if self.rate_kib_s is not None:
            parts.append(f"{self.rate_kib_s} KiB/s")
        noise = {"loss": self.loss, "duplication": self.duplication, "reordering": self.reordering}
        parts += [f"{name} {probability:g}" for name, probability in noise.items() if probability]
        parts += map(str, self.toxics)
        return ", ".join(parts) or "up"


def _probability_of_either(p: float, q: float) -> float:
    return p + q - p * q


UP = LinkState()
"""A link without faults."""


@converts_arguments
def peer_links(nodes: Iterable[str]) -> tuple[Link, ...]:
    """Return all links among `nodes`, in both directions. Client links are not included.

    Example: ``with cluster.inject(Delay(links=peer_links(cluster.nodes), latency_ms=50)):``
    """
    return tuple(Link(source, target) for source, target in itertools.permutations(nodes, 2))


def client_links(nodes: Iterable[str]) -> tuple[Link, ...]:
    return tuple(Link(CLIENT, node) for node in nodes)


class Activity(NamedTuple):
    """The traffic on a link between two readings of its counters."""

    link: Link
    sent_bytes: int
    """The bytes from the link's source to its target, whichever of them has opened the connection."""
    opened: int
    """The number of new connections from the link's source since the first reading."""
    closed: int
    unseen: int
    """The number of other connection attempts, which failed or closed too soon for their bytes to be counted."""
