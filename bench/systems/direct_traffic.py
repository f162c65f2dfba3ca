"""Detection of clients that reach a node past its client link, as libraries do that discover the nodes.

The bench's own actions take the same way, from the same process. So a connection counts only if it was not opened
during an action on that node, and has sent more between such actions than during them.
"""

import contextlib
import os
import threading
from collections import Counter
from collections.abc import Callable, Collection, Iterator

from faults.links import Address
from faults.network.sockets import connections

Connection = tuple[Address, int]


class DirectTraffic:
    """What this process sends to the nodes' own client ports while their client links are faulty. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._watched: Collection[Address] = ()
        self._actions = Counter[Address]()
        self._of_actions: set[Connection] = set()
        self._sent: dict[Connection, int] = {}
        """The bytes of each connection as of the last look."""
        self._excess = Counter[Connection]()
        """Its bytes between actions minus those during them."""

    def watch(self, addresses: Collection[Address], is_relay: Callable[[int], bool]) -> set[Address]:
        """Watch these addresses from now on, and return those of the previous ones to which a client has sent.

        `is_relay` returns whether the socket with an inode is a part of a link, and thus no client.
        """
        with self._lock:
            self._look()
            used = (+self._excess).keys() - self._of_actions
            self._watched = addresses
            self._sent = dict(connections(os.getpid(), addresses) if addresses else ())
            self._excess.clear()
        return {address for address, inode in used if not is_relay(inode)}

    @contextlib.contextmanager
    def action(self, address: Address) -> Iterator[None]:
        """Attribute the traffic to this address during the block to the bench."""
        self._count_action(address, 1)
        try:
            yield
        finally:
            self._count_action(address, -1)

    def _count_action(self, address: Address, change: int) -> None:
        with self._lock:
            self._look()
            self._actions[address] += change

    def _look(self) -> None:
        for connection, sent in connections(os.getpid(), self._watched) if self._watched else ():
            is_action = self._actions[connection[0]] > 0
            if is_action and connection not in self._sent:
                self._of_actions.add(connection)
            self._excess[connection] += (sent - self._sent.get(connection, 0)) * (-1 if is_action else 1)
            self._sent[connection] = sent
