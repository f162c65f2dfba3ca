"""Faults of the network."""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Annotated, ClassVar

import msgspec

from faults import cuts
from faults.errors import UserError, require_known
from faults.kinds.base import Fault, Handle, Milliseconds, Name
from faults.kinds.mechanisms import Hits, Mechanisms
from faults.links import CLIENT, Link, LinkState, Mode, PortCut, client_links, peer_links
from faults.phrases import describe_links, describe_target

Probability = Annotated[float, msgspec.Meta(ge=0, le=1)]


class LinkFault(Fault, frozen=True):
    """A fault on directed links. Its hits are measured at the links, such as the packets that it has dropped."""

    BEGAN: ClassVar[str]
    """The start of the fault in the words of an explanation, followed by "to n2" or "with n3"."""

    @property
    def effect(self) -> LinkState:
        """The fault's share in the state of each link. The effects of overlapping faults add up."""
        raise NotImplementedError

    def begin(self, cluster: Mechanisms, targets: Sequence[Link]) -> Handle:
        effect = self.effect
        hits = cluster.links.count_hits(targets, effect)  # First, because a node may send only once and then wait.
        cluster.links.faults.add(targets, effect)
        return Handle(partial(cluster.links.faults.remove, effect=effect), hits)


class OnLinks(LinkFault, frozen=True, kw_only=True):
    """A fault on the links from `sources` to `targets`, and back if `both_ways`. An empty side means all other nodes.

    Any other set of links, including client links, goes into `links` instead, which names each direction by itself.
    Raises UserError without any link.
    """

    sources: tuple[Name, ...] = ()
    targets: tuple[Name, ...] = ()
    both_ways: bool = True
    links: tuple[Link, ...] = ()

    NAMES: ClassVar[tuple[str, ...]] = ("sources", "targets")

    def __post_init__(self) -> None:
        super().__post_init__()
        if bool(self.links) == bool(self.sources or self.targets):
            raise UserError(f"{type(self).__name__} needs sources or targets, or else links")
        if set(self.sources) & set(self.targets):
            raise UserError(f"{type(self).__name__} has a node on both sides")

    def named(self) -> Iterator[str]:
        yield from super().named()
        yield from (name for link in self.links for name in link if name != CLIENT)

    @property
    def phrase(self) -> str:
        near, far = (
            ", ".join(map(describe_target, side)) or "all other nodes" for side in (self.sources, self.targets)
        )
        sides = f"between {near} and {far}" if self.both_ways else f"from {near} to {far}"
        return f"links {describe_links(self.links) or sides} are {self.state}"

    def find_targets(self, nodes: Sequence[str], resolve: Callable[[str], str]) -> Sequence[Link]:
        if self.links:
            names = {CLIENT: CLIENT} | {name: resolve(name) for name in dict.fromkeys(self.named())}
            return sorted({Link(names[source], names[target]) for source, target in self.links})
        sources, targets = ({resolve(name) for name in side} for side in (self.sources, self.targets))
        sources, targets = sources or set(nodes) - targets, targets or set(nodes) - sources
        links = cuts.one_way(sources, targets - sources)
        return sorted(links | {Link(target, source) for source, target in links} if self.both_ways else links)


class Cut(OnLinks, frozen=True, kw_only=True):
    """Links that carry nothing. `mode` says what becomes of their traffic."""

    mode: Mode = Mode.BLACKHOLE
    port: str = ""
    """The name of the only port to cut, as in the description's [ports]. By default, all are cut."""

    BEGAN: ClassVar[str] = "lost the links"

    kind = "cut"

    @property
    def needs(self) -> tuple[str, ...]:
        return ("port_cuts",) if self.port else ()

    @property
    def state(self) -> str:
        return str(self.effect)

    @property
    def effect(self) -> LinkState:
        return LinkState(port_cuts=(PortCut(self.port, self.mode),)) if self.port else LinkState(cut=self.mode)

    def replaces(self, earlier: Fault) -> bool:
        return isinstance(earlier, Cut) and earlier.port == self.port

    def check(self, cluster: Mechanisms, targets: Sequence[Link]) -> None:
        if self.port and any(CLIENT in link for link in targets):
            raise UserError(f"cannot cut the port {self.port!r} of a client link: it has only one; leave out the port")
        if self.port:
            ports = {port for link in targets for port in cluster.links.ports(link.target)}
            require_known("port", self.port, sorted(ports))


class Strand(OnLinks, frozen=True, kw_only=True):
    """Open connections that go silent while new ones pass, as when a firewall or a NAT has forgotten them.

    The connections of a link are those that its source has opened. They deliver again when the fault ends.
    """

    forever: bool = False
    """Whether they stay silent even then, so that the nodes must give them up (`bench.core.backoff.ABANDON_S`)."""

    NEEDS: ClassVar[tuple[str, ...]] = ("strand",)
    BEGAN: ClassVar[str] = "had silent connections"

    effect = LinkState(stranded=True)

    @property
    def state(self) -> str:
        return "stranded for ever" if self.forever else "stranded"

    def begin(self, cluster: Mechanisms, targets: Sequence[Link]) -> Handle:
        handle = super().begin(cluster, targets)
        release = cluster.links.strand(targets)

        def end(links: Sequence[Link]) -> None:
            if not self.forever:
                release(links)
            handle.end(links)

        return Handle(end, handle.hits)


class Reset(OnLinks, frozen=True, kw_only=True):
    """A reset of the open connections, which loses the bytes on their way. It takes no time, and needs no heal.

    On a blackholed link, the nodes see the reset only when that link heals.
    """

    NEEDS: ClassVar[tuple[str, ...]] = ("reset",)
    BEGAN: ClassVar[str] = "lost the connections"
    IS_INSTANT: ClassVar[bool] = True

    state = "reset"

    def begin(self, cluster: Mechanisms, targets: Sequence[Link]) -> Handle:
        hits = Hits(cluster.links.reset(targets), "connection")
        return Handle(lambda _: None, lambda _: hits)


class Delay(OnLinks, frozen=True, kw_only=True):
    """Extra latency, which varies by up to `jitter_ms` but never reorders messages."""

    latency_ms: Milliseconds
    jitter_ms: Milliseconds = 0

    BEGAN: ClassVar[str] = "had slow links"

    @property
    def state(self) -> str:
        return f"delayed by {self.latency_ms} ms{f' with {self.jitter_ms} ms jitter' if self.jitter_ms else ''}"

    @property
    def effect(self) -> LinkState:
        return LinkState(latency_ms=self.latency_ms, jitter_ms=self.jitter_ms)

    @property
    def delay_s(self) -> float:
        return (self.latency_ms + self.jitter_ms) / 1000


class Bandwidth(OnLinks, frozen=True, kw_only=True):
    """A bandwidth limit."""

    rate_kib_s: Annotated[int, msgspec.Meta(ge=1, le=1_048_576)]

    BEGAN: ClassVar[str] = "had limited links"

    @property
    def state(self) -> str:
        return f"limited to {self.rate_kib_s} KiB/s"

    @property
    def effect(self) -> LinkState:
        return LinkState(rate_kib_s=self.rate_kib_s)


class PacketLoss(OnLinks, frozen=True, kw_only=True):
    """Random loss of the datagrams to UDP ports. TCP is unaffected, as it would retransmit."""

    loss: Annotated[float, msgspec.Meta(gt=0, le=1)]

    NEEDS: ClassVar[tuple[str, ...]] = ("packet_loss",)
    BEGAN: ClassVar[str] = "had lossy links"

    def __post_init__(self) -> None:
        super().__post_init__()
        if any(CLIENT in link for link in self.links):
            raise UserError("cannot drop datagrams of clients: client links carry only TCP; name two nodes")

    @property
    def state(self) -> str:
        return f"losing {self.loss:.0%} of datagrams"

    @property
    def effect(self) -> LinkState:
        return LinkState(loss=self.loss)


class MessageFaults(LinkFault, frozen=True, kw_only=True):
    """Random loss, duplication and reordering of messages on all links between nodes.

    Client requests are duplicated too, and the duplicate may arrive after the client's next request.
    """

    loss: Probability = 0.0
    duplication: Probability = 0.0
    reordering: Probability = 0.0

    NEEDS: ClassVar[tuple[str, ...]] = ("message_faults",)
    BEGAN: ClassVar[str] = "had noisy links"

    @property
    def state(self) -> str:
        return f"noisy ({self.loss:.0%} lost, {self.duplication:.0%} duplicated, {self.reordering:.0%} reordered)"

    @property
    def phrase(self) -> str:
        return f"all links are {self.state}"

    @property
    def effect(self) -> LinkState:
        return LinkState(loss=self.loss, duplication=self.duplication, reordering=self.reordering)

    def find_targets(self, nodes: Sequence[str], resolve: Callable[[str], str]) -> Sequence[Link]:
        return sorted((*client_links(nodes), *peer_links(nodes)))
