"""`Network`: shortcuts for injecting link faults."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import TypeVar

from bench.cluster.backend.injector import Injector
from bench.cluster.backend.protocol import Backend
from faults import cuts
from faults.arguments import converts_method_arguments
from faults.errors import UserError
from faults.kinds import Bandwidth, Cut, Delay, Fault, Reset, Strand, Toxic
from faults.links import CLIENT, Address, Link, LinkProxy, LinkState, Mode

T = TypeVar("T")
Nodes = TypeVar("Nodes", str, Sequence[str])
"""One node, or a list of nodes. A method returns names in the form in which it got them."""


@converts_method_arguments
class Network:
    """The link faults of a cluster, available as ``cluster.network``.

    Each method is short for `Cluster.inject` or `Cluster.begin` with a link fault.

    `links` are directed; `cuts` builds common sets of them. `mode` says what a cut does to the traffic.
    With `port`, a cut affects only the connections to that port of the system config.

        with cluster.network.partitioned(["n1"], ["n2", "n3"]):
            cluster.put("price", "12", among=["n2", "n3"])

    A fault is in effect when its method returns or its block begins. No method waits for the nodes to react.
    """

    def __init__(self, backend: Backend, injector: Injector) -> None:
        self._backend = backend
        self._injector = injector

    def cutting(
        self, links: Collection[Link], mode: Mode = Mode.BLACKHOLE, *, port: str = ""
    ) -> AbstractContextManager[object]:
        """Cut the links until the block ends."""
        return self._injector.block(Cut(links=tuple(sorted(links)), mode=mode, port=port))

    def isolated(
        self, nodes: Nodes, mode: Mode = Mode.BLACKHOLE, *, port: str = "", clients: bool = False
    ) -> AbstractContextManager[Nodes]:
        """Cut `nodes`, as one group, off from all other nodes until the block ends. `with ... as` gives their names.

        `nodes` is a node, an application or `CLIENT`, or a list of those. Clients and applications still reach an
        isolated node. With `clients` they do not, as if it were unplugged.
        """
        group = self._injector.resolve_all(_as_tuple(nodes))
        block = self.cutting(self._links_around(group, clients), mode, port=port)
        return _with_value(block, name_or_list(nodes, group))

    def _links_around(self, group: Sequence[str], clients: bool) -> frozenset[Link]:
        outside = [CLIENT, *self._backend.processes.applications] if clients else []
        others = [endpoint for endpoint in (*self._backend.nodes, *outside) if endpoint not in group]
        if not group or not others:
            raise UserError(f"cannot isolate {group}: one side of the cut is empty; name some nodes, but not all")
        return cuts.split(set(group), others)

    def partitioned(
        self, *groups: Collection[str], mode: Mode = Mode.BLACKHOLE, port: str = ""
    ) -> AbstractContextManager[object]:
        """Cut the groups off from one another until the block ends. A group may have applications and `CLIENT`.

        A node in no group keeps all its links. Raises UserError unless at least two groups are not empty.
        """
        if sum(map(bool, groups)) < 2:
            raise UserError("a partition needs two groups of nodes; write it as partitioned(['n1'], ['n2', 'n3'])")
        names = iter(self._injector.name_followers([name for group in groups for name in group]))
        resolved = [[self._injector.resolve(next(names)) for _ in group] for group in groups]
        return self.cutting(cuts.split(*resolved), mode, port=port)

    def delayed(self, links: Collection[Link], latency_ms: int, jitter_ms: int = 0) -> AbstractContextManager[object]:
        """Add latency to the links until the block ends."""
        return self._injector.block(Delay(links=tuple(sorted(links)), latency_ms=latency_ms, jitter_ms=jitter_ms))

    def bandwidth_limited(self, links: Collection[Link], rate_kib_s: int) -> AbstractContextManager[object]:
        """Limit the bandwidth of each link until the block ends."""
        return self._injector.block(Bandwidth(links=tuple(sorted(links)), rate_kib_s=rate_kib_s))

    def toxic(
        self, links: Collection[Link], type: str, *, toxicity: float = 1.0, **attributes: float
    ) -> AbstractContextManager[object]:
        """Put a `Toxic` on the links until the block ends, as in ``toxic(links, "reset_peer", timeout=100)``."""
        fault = Toxic(links=tuple(sorted(links)), type=type, attributes=attributes, toxicity=toxicity)
        return self._injector.block(fault)

    def stranded(self, links: Collection[Link], *, forever: bool = False) -> AbstractContextManager[object]:
        """Hold the traffic of the links' open connections during the block. New connections work.

        The held bytes are delivered when the block ends, unless `forever` is set.
        """
        return self._injector.block(Strand(links=tuple(sorted(links)), forever=forever))

    def reset(self, links: Collection[Link]) -> None:
        """Reset the links' open connections. During a cut, this loses the bytes that TCP would deliver after it."""
        self._injector.begin(Reset(links=tuple(sorted(links))))

    def cut(self, links: Collection[Link], mode: Mode = Mode.BLACKHOLE, *, port: str = "") -> None:
        """Cut the links until `heal`. This replaces an earlier `cut` of them with the same `port`."""
        self._injector.begin(Cut(links=tuple(sorted(links)), mode=mode, port=port))

    def isolate(self, nodes: Nodes, mode: Mode = Mode.BLACKHOLE, *, port: str = "", clients: bool = False) -> Nodes:
        """Cut `nodes` off as `isolated` does, but until `heal`, and return the node's name or the list of names."""
        group = self._injector.resolve_all(_as_tuple(nodes))
        if clients:
            self.cut(self._links_around(group, clients), mode, port=port)
        else:
            self._injector.begin(Cut(sources=tuple(group), mode=mode, port=port))
        return name_or_list(nodes, group)

    def heal(self, links: Collection[Link] | None = None, only: type[Fault] = Fault) -> None:
        """End the faults on `links` (default: all), even those of open blocks. `only` selects one class of them."""
        if links is None:
            self._injector.await_first_hit()
            links = self.state().keys()
        resolved = [link.renamed(self._injector.resolve) for link in links]
        self._injector.heal(resolved, lambda fault: isinstance(fault, only))

    def address_map(self, *, recorded: bool = False) -> dict[Address, Address]:
        """Map each address at which a node listens for clients to its proxied `Cluster.client_address`.

        Use it with a client library that discovers nodes. `recorded` is as for `Cluster.client_address`.
        """
        addresses: dict[Address, Address] = {}
        for node in self._backend.nodes:
            routes = self._backend.links.client_routes(node).values()
            addresses |= {own: public for own, public in routes if own != public}
        if not recorded:
            self._backend.state.note_other_client()
        return addresses

    def ports(self, node: str) -> list[str]:
        """Return the names of the ports at which other nodes reach this one."""
        return self._backend.links.ports(self._backend.resolve(node))

    def proxies(self, links: Collection[Link] | None = None) -> list[LinkProxy]:
        """Return the Toxiproxy proxies of `links` (default: all). Needs ``toxic``.

        A change that you make to one through its server is a fault, which lasts until you undo or heal it.
        A link to `CLIENT` or an application has no proxy: it is the downstream of the opposite link.
        """
        self._backend.state.require("toxic")
        proxies = self._backend.links.link_proxies()
        if links is None:
            return proxies
        resolved = {link.renamed(self._injector.resolve) for link in links}
        return [proxy for proxy in proxies if proxy.link in resolved]

    def state(self) -> Mapping[Link, LinkState]:
        """Return the combined effect of the active faults on each link."""
        self._injector.keep_on_failure.run_deferred()
        return self._backend.links.faults.states


def name_or_list(given: Nodes, names: Sequence[str]) -> Nodes:
    if isinstance(given, str):
        return names[0]
    return list(names)


def _as_tuple(nodes: Sequence[str]) -> tuple[str, ...]:
    return (nodes,) if isinstance(nodes, str) else tuple(nodes)


@contextmanager
def _with_value(block: AbstractContextManager[object], value: T) -> Iterator[T]:
    with block:
        yield value
