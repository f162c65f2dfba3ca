"""The link faults of a cluster, as readable calls."""

from collections.abc import Collection, Mapping
from contextlib import AbstractContextManager

from bench.cluster.injector import Injector
from bench.core.backend import Backend
from bench.core.faults import Bandwidth, Cut, Delay, Fault
from faults import cuts
from faults.links import Address, Link, LinkState, Mode


class Network:
    """`Cluster.network`: each method is short for `Cluster.inject` or `Cluster.begin` with a link fault.

    `links` are directed; `faults.cuts` builds common sets of them. `mode` says what a cut does to the traffic.
    """

    def __init__(self, backend: Backend, injector: Injector) -> None:
        self._backend = backend
        self._injector = injector

    def cutting(self, links: Collection[Link], mode: Mode = Mode.BLACKHOLE) -> AbstractContextManager[object]:
        """Cut the links until the block ends."""
        return self._injector.during(Cut(links=tuple(sorted(links)), mode=mode))

    def isolated(self, node: str, mode: Mode = Mode.BLACKHOLE) -> AbstractContextManager[object]:
        """Cut a node off from all other nodes until the block ends. Clients still reach it."""
        return self.cutting(cuts.isolate(self._backend.resolve(node), self._backend.nodes), mode)

    def partitioned(self, *groups: Collection[str], mode: Mode = Mode.BLACKHOLE) -> AbstractContextManager[object]:
        """Cut the groups of nodes off from one another until the block ends."""
        return self.cutting(cuts.split(*groups), mode)

    def delayed(self, links: Collection[Link], latency_ms: int, jitter_ms: int = 0) -> AbstractContextManager[object]:
        """Add latency to the links until the block ends."""
        return self._injector.during(Delay(links=tuple(sorted(links)), latency_ms=latency_ms, jitter_ms=jitter_ms))

    def limited(self, links: Collection[Link], rate_kib_s: int) -> AbstractContextManager[object]:
        """Limit the bandwidth of each link until the block ends."""
        return self._injector.during(Bandwidth(links=tuple(sorted(links)), rate_kib_s=rate_kib_s))

    def cut(self, links: Collection[Link], mode: Mode = Mode.BLACKHOLE) -> None:
        """Cut the links until `heal`, replacing an earlier `cut` of them."""
        self._injector.begin(Cut(links=tuple(sorted(links)), mode=mode))

    def heal(self, links: Collection[Link] | None = None, only: type[Fault] = Fault) -> None:
        """End the faults on `links` (default: all), even those of open blocks. `only` selects one class of them."""
        self._injector.heal(self.state() if links is None else links, lambda fault: isinstance(fault, only))

    def address_map(self) -> dict[Address, Address]:
        """Return the client link for each node's own client address, for a library that discovers the nodes."""
        return dict(map(self._backend.links.client_route, self._backend.nodes))

    def state(self) -> Mapping[Link, LinkState]:
        """Return the combined effect of the active faults on each link."""
        return self._backend.links.faults.states
