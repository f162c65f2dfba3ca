"""Network faults."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from operator import attrgetter
from typing import Annotated, ClassVar, Literal

import msgspec

from faults import cuts
from faults.errors import UserError, require_known
from faults.kinds.base import Fault, Handle, Milliseconds, Name
from faults.kinds.mechanisms import Hits, Mechanisms
from faults.links import CLIENT, Link, LinkState, LinkToxic, Mode, PortCut, client_links, peer_links
from faults.phrases import describe_links, describe_target

Probability = Annotated[float, msgspec.Meta(ge=0, le=1)]
TOXIC_ATTRIBUTES = {
    "latency": ("latency", "jitter"),
    "bandwidth": ("rate",),
    "timeout": ("timeout",),
    "reset_peer": ("timeout",),
    "slow_close": ("delay",),
    "slicer": ("average_size", "size_variation", "delay"),
    "limit_data": ("bytes",),
    "packet_loss": ("loss_rate", "correlation"),
    "noop": (),
}
"""The attributes of each type of toxic. Toxiproxy would ignore a misspelt one."""
TOXIC_FLUSH_S = 5.0
"""The time within which the removal of a toxic delivers the delayed bytes, however long their delay."""


class LinkFault(Fault, frozen=True):
    """The base class of faults on directed network links."""

    BEGAN: ClassVar[str]
    """The words for the fault's start in an explanation, such as "lost the links" in "n1 lost the links with n2"."""

    @property
    def effect(self) -> LinkState:
        """The fault's contribution to the state of each link. The effects of overlapping faults add up."""
        raise NotImplementedError

    def begin(self, cluster: Mechanisms, targets: Sequence[Link]) -> Handle:
        effect = self.effect
        hits = cluster.links.count_hits(targets, effect)  # First, because a node may send only once and then wait.
        cluster.links.faults.add(targets, effect)
        return Handle(partial(cluster.links.faults.remove, effect=effect), hits)


class OnLinks(LinkFault, frozen=True, kw_only=True):
    """A fault on the links from `sources` to `targets`, and back if `both_ways`. An empty side means all other nodes.

    A side may name `CLIENT` and applications, but an empty side never includes them. For any other set of links, give
    `links` instead. It names each direction separately, and `both_ways` does not apply to it. Raises UserError unless
    either sides or `links` are given, and for a node that is on both sides.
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
        for link in self.links:
            yield from (name for name in link if name != CLIENT)

    @property
    def phrase(self) -> str:
        if self.links:
            which = describe_links(self.links)
        elif self.both_ways:
            named, other = (self.sources, self.targets) if self.sources else (self.targets, self.sources)
            which = f"between {_describe_side(named)} and {_describe_side(other)}"
        else:
            which = f"from {_describe_side(self.sources)} to {_describe_side(self.targets)}"
        return f"links {which} are {self.state}"

    def find_targets(self, nodes: Sequence[str], resolve: Callable[[str], str]) -> Sequence[Link]:
        if self.links:
            names = {CLIENT: CLIENT} | {name: resolve(name) for name in dict.fromkeys(self.named())}
            return sorted({Link(names[source], names[target]) for source, target in self.links})
        sources = {resolve(name) for name in self.sources}
        targets = {resolve(name) for name in self.targets}
        if not sources:
            sources = set(nodes) - targets
        elif not targets:
            targets = set(nodes) - sources
        links = cuts.one_way(sources, targets - sources)  # Two roles can mean the same node.
        if self.both_ways:
            links |= {link.reverse for link in links}
        return sorted(links)


def _describe_side(names: Sequence[str]) -> str:
    return ", ".join(map(describe_target, names)) or "all other nodes"


class Cut(OnLinks, frozen=True, kw_only=True):
    """A partition: the links carry nothing until the fault ends. `mode` says what becomes of their traffic.

    Choose the links with `sources`, `targets` and `both_ways`, where an empty side means all other nodes, or list them
    in `links`. Clients and applications still reach the nodes, unless the fault names them.

    Needs ``cut``, and with `port` also ``port_cuts``. Injecting it raises UserError for an unknown port.

    Example: ``with cluster.inject(Cut(sources=["leader"])):``
    """

    mode: Mode = Mode.BLACKHOLE
    port: str = ""
    """The name of the only port to cut, as in the system config's [ports]. By default, all are cut."""

    IS_IDEMPOTENT = True
    BEGAN = "lost the links"
    kind = "cut"

    @property
    def needs(self) -> tuple[str, ...]:
        return ("port_cuts",) if self.port else ()

    @property
    def state(self) -> str:
        return str(self.effect)

    @property
    def effect(self) -> LinkState:
        if self.port:
            return LinkState(port_cuts=(PortCut(self.port, self.mode),))
        return LinkState(cut=self.mode)

    def replaces(self, earlier: Fault) -> bool:
        return isinstance(earlier, Cut) and earlier.port == self.port

    def check(self, cluster: Mechanisms, targets: Sequence[Link]) -> None:
        if not self.port:
            return
        ports = {port for link in targets for port in cluster.links.ports_on(link)}
        require_known("port", self.port, sorted(ports))


class Strand(OnLinks, frozen=True, kw_only=True):
    """Open connections that go silent while new ones pass, as when a firewall or a NAT has lost their state.

    The connections of a link are those that its source has opened. Their packets are dropped in both directions until
    the fault ends. Choose the links as for `Cut`. Needs ``strand``, which the simulator lacks.

    Example: ``with cluster.inject(Strand(sources=["leader"])):``
    """

    forever: bool = False
    """Whether the connections stay silent after the fault ends, so that the nodes must reconnect."""

    BEGAN = "had silent connections"
    kind = "strand"
    effect = LinkState(stranded=True)

    @property
    def state(self) -> str:
        return "silent until reconnected" if self.forever else "stranded"

    def begin(self, cluster: Mechanisms, targets: Sequence[Link]) -> Handle:
        handle = super().begin(cluster, targets)
        release = cluster.links.strand(targets)

        def end(links: Sequence[Link]) -> None:
            if not self.forever:
                release(links)
            handle.end(links)

        return Handle(end, handle.hits)


class Reset(OnLinks, frozen=True, kw_only=True):
    """A reset of the links' open connections, which loses the bytes in flight. It ends at once, and needs no heal.

    On a blackholed link, the nodes see the reset only when that link heals. Choose the links as for `Cut`.
    Needs ``reset``.

    Example: ``cluster.begin(Reset(sources=["leader"]))``
    """

    BEGAN = "lost the connections"
    IS_INSTANT = True
    kind = "reset"
    state = "reset"

    def begin(self, cluster: Mechanisms, targets: Sequence[Link]) -> Handle:
        hits = Hits(cluster.links.reset(targets), "connection")
        return Handle(lambda _: None, lambda _: hits)


class Delay(OnLinks, frozen=True, kw_only=True):
    """Extra latency on each link until the fault ends. It never reorders messages.

    Each link gets `latency_ms`, plus or minus up to `jitter_ms`. Overlapping delays add up. Choose the links as for
    `Cut`. Needs ``delay``.

    Example: ``with cluster.inject(Delay(sources=["leader"], latency_ms=200)):``
    """

    latency_ms: Milliseconds
    jitter_ms: Milliseconds = 0

    IS_IDEMPOTENT = True
    BEGAN = "had slow links"
    kind = "delay"

    @property
    def state(self) -> str:
        jitter = f" with {self.jitter_ms} ms jitter" if self.jitter_ms else ""
        return f"delayed by {self.latency_ms} ms{jitter}"

    @property
    def effect(self) -> LinkState:
        return LinkState(latency_ms=self.latency_ms, jitter_ms=self.jitter_ms)

    @property
    def delay_s(self) -> float:
        return (self.latency_ms + self.jitter_ms) / 1000


class Bandwidth(OnLinks, frozen=True, kw_only=True):
    """A limit of `rate_kib_s` KiB per second on each link, until the fault ends.

    On real processes, the limit applies to each connection separately. Of overlapping limits, the lowest applies.
    Choose the links as for `Cut`. Needs ``bandwidth``.

    Example: ``with cluster.inject(Bandwidth(sources=["leader"], rate_kib_s=16)):``
    """

    rate_kib_s: Annotated[int, msgspec.Meta(ge=1, le=1_048_576)]

    IS_IDEMPOTENT = True
    BEGAN = "had limited links"
    kind = "bandwidth"

    @property
    def state(self) -> str:
        return f"limited to {self.rate_kib_s} KiB/s"

    @property
    def effect(self) -> LinkState:
        return LinkState(rate_kib_s=self.rate_kib_s)


class Toxic(OnLinks, frozen=True, kw_only=True):
    """Any toxic of Toxiproxy until the fault ends, with Toxiproxy's own `type`, `attributes` and `toxicity`.

    It acts on the bytes that travel along each link, as a `Delay` does. Choose the links as for `Cut`. Needs ``toxic``,
    which the simulator lacks. Raises UserError for an unknown type or attribute.

    Example: ``with cluster.inject(Toxic(sources=["leader"], type="limit_data", attributes={"bytes": 4096})):``
    """

    type: str
    attributes: Mapping[str, int | float] = {}
    toxicity: Probability = 1.0
    """The fraction of connections that it affects, from 0 to 1."""
    stream: Literal["", "upstream", "downstream"] = ""
    """If set, it acts only on this stream of the connections that each link's source opens."""
    proxy: str = ""
    """With `stream`, the only proxy of each link to get the toxic: ``"peer"`` selects ``n1->n2.peer``."""
    name: str = ""
    """With `stream`, the toxic's name in Toxiproxy."""

    BEGAN = "had faulty links"
    kind = "toxic"

    def __post_init__(self) -> None:
        super().__post_init__()
        require_known("toxic", self.type, TOXIC_ATTRIBUTES)
        for name, value in self.attributes.items():
            require_known("attribute", name, TOXIC_ATTRIBUTES[self.type])
            if self.type != "packet_loss" and not isinstance(value, int):
                raise UserError(f"invalid {name} for {self.type}: {value}; expected a whole number")
        size = self.attributes.get("average_size", 0)
        if self.type == "slicer" and not (size and 0 <= self.attributes.get("size_variation", 0) <= size):
            raise UserError("invalid sizes for slicer; give an average_size above 0, and no larger size_variation")
        if (self.proxy or self.name) and not self.stream:
            raise UserError("a toxic with a proxy or a name needs a stream; choose 'upstream' or 'downstream'")

    def __hash__(self) -> int:
        return hash((self.links, self.type))  # `attributes` has no hash.

    @property
    def state(self) -> str:
        return f"under the toxic {self.effect}"

    @property
    def effect(self) -> LinkState:
        attributes = tuple((name, self.attributes.get(name, 0)) for name in TOXIC_ATTRIBUTES[self.type])
        toxicity = round(float(self.toxicity), 6)  # Toxiproxy stores no more digits.
        return LinkState(toxics=(LinkToxic(self.type, attributes, toxicity, self.stream, self.proxy, self.name),))

    @property
    def delay_s(self) -> float:
        if self.type not in ("latency", "slow_close"):
            return 0.0
        return min(sum(self.attributes.values()) / 1000, TOXIC_FLUSH_S)

    @property
    def only_delays(self) -> bool:
        """Whether the toxic at most delays traffic: it neither loses bytes nor limits their rate."""
        if self.type == "slicer":
            return not self.attributes.get("delay")
        return self.type in ("latency", "slow_close", "noop")

    def blocks_for(self, seconds: float) -> bool:
        """Return whether the toxic blocks all traffic on every connection for at least `seconds`."""
        latency_ms = self.attributes.get("latency", 0) - self.attributes.get("jitter", 0)
        return self.toxicity == 1 and (self.type in ("timeout", "reset_peer") or latency_ms / 1000 >= seconds)

    def replaces(self, earlier: Fault) -> bool:
        identity = attrgetter("type", "stream", "proxy", "name")
        return isinstance(earlier, Toxic) and identity(earlier) == identity(self)

    def check(self, cluster: Mechanisms, targets: Sequence[Link]) -> None:
        if not self.stream:
            return
        for link in targets:
            names = [proxy.name for proxy in cluster.links.link_proxies() if proxy.link == link]
            if not names:
                raise UserError(f"{link} has no {self.stream}: it has no proxy of its own; leave out the stream")
            if self.proxy:
                require_known("proxy", f"{link}.{self.proxy}", names)


class PacketLoss(OnLinks, frozen=True, kw_only=True):
    """Random loss of datagrams to the UDP ports that the system config declares, until the fault ends.

    `loss` is the probability for each datagram, above 0 and at most 1. TCP is unaffected. Choose the links as for
    `Cut`. Needs ``packet_loss``; in the simulator, use `MessageFaults`. Raises UserError for a client link.

    Example: ``with cluster.inject(PacketLoss(sources=["n1"], loss=0.3)):``
    """

    loss: Annotated[float, msgspec.Meta(gt=0, le=1)]

    IS_IDEMPOTENT = True
    BEGAN = "had lossy links"
    kind = "packet_loss"

    def __post_init__(self) -> None:
        super().__post_init__()
        if CLIENT in (*self.sources, *self.targets) or any(CLIENT in link for link in self.links):
            raise UserError("cannot drop datagrams of clients: client links carry only TCP; name two nodes")

    @property
    def state(self) -> str:
        return f"losing {self.loss:.0%} of datagrams"

    @property
    def effect(self) -> LinkState:
        return LinkState(loss=self.loss)


class MessageFaults(LinkFault, frozen=True, kw_only=True):
    """Random loss, duplication and reordering of messages on all links between nodes, until the fault ends.

    Each field is a probability per message, from 0 to 1. Client requests are duplicated too, and the duplicate may
    arrive after the client's next request. Needs ``message_faults``, which only the simulator has.

    Example: ``with cluster.inject(MessageFaults(loss=0.1, reordering=0.2)):``
    """

    loss: Probability = 0.0
    duplication: Probability = 0.0
    reordering: Probability = 0.0

    BEGAN = "had noisy links"
    kind = "message_faults"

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
