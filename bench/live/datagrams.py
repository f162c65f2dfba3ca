"""The fate of datagrams between nodes. Toxiproxy carries no UDP, so each sender's interceptor asks here."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Collection, Iterable
from functools import partial

from bench.systems.protocol import NodePlan
from faults.active import ActiveFaults
from faults.links import Link, LinkState
from faults.syscalls.interceptor import DatagramFilters


class Datagrams:
    """Drops datagrams to the ports named `udp_ports`, according to the links' active `faults`."""

    def __init__(self, faults: ActiveFaults[Link, LinkState], udp_ports: Collection[str], seed: int) -> None:
        self._faults, self._udp_ports, self._rng = faults, udp_ports, random.Random(f"{seed}/datagrams")
        self.dropped_bytes: Counter[Link] = Counter()

    def filters_of(self, node: str, nodes: Iterable[NodePlan]) -> DatagramFilters:
        """Return the filters for the interceptor of `node`."""
        return {
            address: partial(self._drops, Link(node, peer.name))
            for peer in nodes
            for name, address in peer.ports.items()
            if peer.name != node and name in self._udp_ports
        }

    def _drops(self, link: Link, length: int) -> bool:
        state = self._faults.states[link]
        is_dropped = state.cut is not None or self._rng.random() < state.loss
        self.dropped_bytes[link] += length * is_dropped
        return is_dropped
