"""Directed links, their addresses and their fault states."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple

from faults.arguments import convert_fields, converts_arguments

CLIENT = "client"
"""The source of every client link."""
LOCALHOST = "127.0.0.1"


class Address(NamedTuple):
    host: str
    port: int

    @classmethod
    def parse(cls, text: str) -> Address:
        """Parse host:port. Raises ValueError."""
        host, _, port = text.rpartition(":")
        if not host or not port.isascii() or not port.isdigit() or not 0 < int(port) < 65536:
            raise ValueError(f"{text!r} is not an address; use host:port, such as 127.0.0.1:7001")
        return cls(host, int(port))

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


class Link(NamedTuple):
    """A directed network link."""

    source: str
    target: str

    def __str__(self) -> str:
        return f"{self.source}->{self.target}"

    @property
    def reverse(self) -> Link:
        return Link(self.target, self.source)

    def renamed(self, rename: Callable[[str], str]) -> Link:
        """Return the link with `rename` applied to each end that is a node."""
        return Link(*(end if end == CLIENT else rename(end) for end in self))


@dataclass(frozen=True)
class Route:
    """The addresses of one proxy. A link has a route for each port of its target."""

    link: Link
    listen: Address
    upstream: Address
    port_name: str = ""
    via: Address | None = None
    """A relay to `upstream`, which the proxy dials in its place."""

    @property
    def name(self) -> str:
        """The proxy's name in Toxiproxy."""
        return f"{self.link}.{self.port_name}" if self.port_name else str(self.link)


class Mode(StrEnum):
    """How a cut link treats its traffic."""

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
class LinkState:
    """The effect of one or more faults on a link. Raises ValueError for values out of range."""

    cut: Mode | None = None
    latency_ms: int = 0
    jitter_ms: int = 0
    rate_kib_s: int | None = None
    loss: float = 0.0
    duplication: float = 0.0
    reordering: float = 0.0
    """Per-message probabilities. A TCP proxy sees no message boundaries, so live only datagrams are lost."""
    port_cuts: tuple[PortCut, ...] = ()
    stranded: bool = False
    """Whether some connections are silent although new ones pass."""

    def __post_init__(self) -> None:
        convert_fields(self)
        if self.latency_ms < 0 or self.jitter_ms < 0:
            raise ValueError("a delay cannot be negative")
        if self.rate_kib_s is not None and self.rate_kib_s < 1:
            raise ValueError("the bandwidth must be at least 1 KiB/s; to stall all traffic, cut with mode hold")
        for probability in (self.loss, self.duplication, self.reordering):
            if not 0 <= probability <= 1:
                raise ValueError(f"{probability} is not a probability; use a value between 0 and 1")

    def __add__(self, other: LinkState) -> LinkState:
        """Combine two states: the stricter cut, the lower limit, summed delays and independent noise."""
        rates = [rate for rate in (self.rate_kib_s, other.rate_kib_s) if rate is not None]
        return LinkState(
            cut=max(self.cut, other.cut, key=STRICTNESS.index),
            latency_ms=self.latency_ms + other.latency_ms,
            jitter_ms=self.jitter_ms + other.jitter_ms,
            rate_kib_s=min(rates, default=None),
            loss=_either(self.loss, other.loss),
            duplication=_either(self.duplication, other.duplication),
            reordering=_either(self.reordering, other.reordering),
            port_cuts=self.port_cuts + other.port_cuts,
            stranded=self.stranded or other.stranded,
        )

    def cut_of_port(self, name: str) -> LinkState:
        """Return the effect of the `port_cuts` alone on one port of the link's target."""
        return sum((LinkState(cut=mode) for port, mode in self.port_cuts if port == name), UP)

    def on_port(self, name: str) -> LinkState:
        """Return the state of the traffic to one port of the link's target."""
        return self + self.cut_of_port(name) if self.port_cuts else self

    @property
    def noisy(self) -> bool:
        return bool(self.loss or self.duplication or self.reordering)

    def __str__(self) -> str:
        parts = [f"cut ({self.cut})"] if self.cut else []
        parts += [f"cut ({mode}) on the port {port}" for port, mode in self.port_cuts]
        if self.stranded:
            parts.append("stranded")
        if self.latency_ms or self.jitter_ms:
            parts.append(f"{self.latency_ms}ms" + (f"±{self.jitter_ms}ms" if self.jitter_ms else ""))
        if self.rate_kib_s is not None:
            parts.append(f"{self.rate_kib_s} KiB/s")
        noise = {"loss": self.loss, "duplication": self.duplication, "reordering": self.reordering}
        parts += [f"{name} {probability:g}" for name, probability in noise.items() if probability]
        return ", ".join(parts) or "up"


def _either(p: float, q: float) -> float:
    """Return the probability that at least one of two independent events occurs."""
    return p + q - p * q


UP = LinkState()
"""A link without faults."""


@converts_arguments
def peer_links(nodes: Iterable[str]) -> tuple[Link, ...]:
    return tuple(itertools.starmap(Link, itertools.permutations(nodes, 2)))


def client_links(nodes: Iterable[str]) -> tuple[Link, ...]:
    return tuple(Link(CLIENT, node) for node in nodes)
