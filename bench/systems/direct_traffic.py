"""Detection of clients that bypass a node's client link. Libraries that discover the nodes can do that.

The bench's own actions bypass the link too, from the same process. So a connection counts as a client's only if it was
not opened during an action on that node, and has sent more between such actions than during them.
"""

import contextlib
import os
import threading
from collections import Counter
from collections.abc import Callable, Collection, Iterator

from faults.links import Address
from faults.network.sockets import connections

Connection = tuple[Address, int]
"""The address that a socket is connected to, and the socket's inode."""


class DirectTraffic:
    """This process's traffic to the nodes' own client ports while their client links are faulty. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._watched: Collection[Address] = ()
        self._actions = Counter[Address]()
        """The number of actions in progress at each address."""
        self._opened_by_actions: set[Connection] = set()
        self._sent: dict[Connection, int] = {}
        """The bytes that each connection had sent at the last sample."""
        self._excess = Counter[Connection]()
        """The bytes that each connection has sent between actions, minus those during actions."""

    def watch(self, addresses: Collection[Address], is_relay: Callable[[int], bool]) -> set[Address]:
        """Watch these addresses from now on, and return those of the previous call to which a client has sent.

        `is_relay` takes a socket's inode, and returns whether that socket is a part of a link, and thus no client.
        """
        with self._lock:
            self._sample()
            mostly_between_actions = {connection for connection, excess in self._excess.items() if excess > 0}
            used = mostly_between_actions - self._opened_by_actions
            self._watched = addresses
            self._sent = dict(connections(os.getpid(), addresses)) if addresses else {}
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
            self._sample()
            self._actions[address] += change

    def _sample(self) -> None:
        """Attribute the bytes since the last sample to the actions in progress, or else to clients."""
        if not self._watched:
            return
        for connection, sent in connections(os.getpid(), self._watched):
            address, _ = connection
            new_bytes = sent - self._sent.get(connection, 0)
            if self._actions[address] > 0:
                if connection not in self._sent:
                    self._opened_by_actions.add(connection)
                self._excess[connection] -= new_bytes
            else:
                self._excess[connection] += new_bytes
            self._sent[connection] = sent
