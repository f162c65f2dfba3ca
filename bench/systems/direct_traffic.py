"""Detection of clients that reach a node past its client link, as libraries do that discover the nodes.

The bench's own actions take the same way, from the same process. So only the bytes between two actions count.
"""

from __future__ import annotations

import contextlib
import threading
from collections import Counter
from collections.abc import Collection, Iterator

from faults.links import Address
from faults.network.sockets import own_connections


class DirectTraffic:
    """What this process sends to the nodes' own client ports while their client links are faulty. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._watched: Collection[Address] = ()
        self._actions = 0
        self._sent = Counter[tuple[Address, int]]()
        """The bytes of each connection as of the last look."""
        self._excess = Counter[tuple[Address, int]]()
        """Its bytes between actions minus those during them. An action's connection may also send heartbeats."""

    def watch(self, addresses: Collection[Address]) -> set[Address]:
        """Watch these addresses from now on, and return those of the previous ones to which a client has sent."""
        with self._lock:
            self._look()
            used = {address for (address, _), excess in self._excess.items() if excess > 0}
            self._watched = addresses
            self._look()
            self._excess.clear()
            return used

    @contextlib.contextmanager
    def action(self) -> Iterator[None]:
        """Attribute the traffic during the block to the bench."""
        self._count_action(1)
        try:
            yield
        finally:
            self._count_action(-1)

    def _count_action(self, change: int) -> None:
        with self._lock:
            self._look()
            self._actions += change

    def _look(self) -> None:
        for connection, sent in own_connections(self._watched) if self._watched else ():
            self._excess[connection] += (sent - self._sent[connection]) * (-1 if self._actions else 1)
            self._sent[connection] = sent
