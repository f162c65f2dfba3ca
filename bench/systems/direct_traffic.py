"""Detection of clients that bypass a node's fault-injecting proxy, as libraries with node discovery do.

This module samples the kernel's connection table, and ignores the programs that the bench has launched. The bench's own
actions, such as status queries, also bypass the proxy, from the test's process. So a connection of that process counts
only if it was opened outside an action on that node, and has carried more bytes between actions than during them.

Samples are 50 ms apart. A shorter connection can be missed, unless the test's own thread opened it: Python reports
those to an audit hook.
"""

import contextlib
import os
import re
import socket
import sys
import threading
import traceback
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import cache
from typing import Any, NamedTuple
from weakref import WeakSet

import psutil

from faults import locks
from faults.host import host
from faults.links import LOCALHOST, Address
from faults.network.sockets import TCPI_BYTES_SENT, socket_owners
from faults.processes.managed import was_launched

THIS_PROCESS = "the test's own process"
LOCAL_NAMES = (LOCALHOST, "localhost")
LIBRARY = re.compile(r"/lib/python3|-packages/|^<frozen ")
MAX_COMMAND_CHARS = 60
"""Enough of a command line to recognise its program and script."""


class TcpConnection(NamedTuple):
    address: Address
    """The node's address."""
    inode: int


class DirectTraffic:
    """Detects clients that escape a network fault by connecting to a node's real port. Thread-safe.

    Clients in this process are detected only with `marks_actions`: the bench must then wrap its requests in `action`.
    """

    def __init__(self, *, marks_actions: bool) -> None:
        self._marks_actions = marks_actions
        self._lock = locks.Lock()
        self._nodes: Mapping[Address, str] = {}
        """The node of each watched address."""
        self._is_relay: Callable[[int], bool] = lambda inode: False
        self._actions = Counter[str]()
        """The number of actions in progress on each node."""
        self._opened_by_actions: set[TcpConnection] = set()
        self._total_bytes: dict[TcpConnection, int] = {}
        """The bytes that each connection had carried at the last sample."""
        self._client_bytes = Counter[TcpConnection]()
        """The bytes that each connection has carried between actions; in this process, minus those during actions."""
        self._clients: dict[TcpConnection, str] = {}
        """The process behind each connection that had traffic between actions, or "" if it is not a client."""
        self._dialled: set[Address] = set()
        """The watched addresses to which the test's own thread has connected."""

    def watch(self, nodes: Mapping[Address, str], is_relay: Callable[[int], bool]) -> dict[Address, str]:
        """Watch the addresses in `nodes`. Return, by address, the clients that bypassed a proxy since the last call.

        `is_relay` takes a socket's inode, and returns whether that socket belongs to a proxy rather than a client.
        """
        with self._lock:
            self._sample()
            bypasses = filter(self._is_bypass, self._client_bytes)
            used = {connection: self._clients[connection] for connection in bypasses}
            self._nodes = nodes
            self._is_relay = is_relay
            self._total_bytes = dict(_connections(nodes)) if nodes else {}
            self._client_bytes.clear()
            dialled, self._dialled = self._dialled, set()
        if nodes and self._marks_actions:
            _watchers().add(self)
        sampled = {connection.address: client for connection, client in used.items() if not is_relay(connection.inode)}
        return dict.fromkeys(dialled, THIS_PROCESS) | sampled

    def note_connect(self, host_name: str, port: int) -> None:
        """Record a `socket.connect` as a bypass of the proxy, if the user's test code dials a watched node directly."""
        address = Address(LOCALHOST, port)
        if address in self._nodes and host_name in LOCAL_NAMES and _is_in_test_code() and host.is_listening(address):
            self._dialled.add(address)

    def sample(self) -> None:
        """Record the traffic to the nodes' real ports. Call this periodically, to catch short-lived connections."""
        with self._lock:
            self._sample()

    @contextlib.contextmanager
    def action(self, node: str) -> Iterator[None]:
        """Count direct traffic to `node` during the block as the bench's own, not as a client that bypasses a fault."""
        self._count_action(node, 1)
        try:
            yield
        finally:
            self._count_action(node, -1)

    def _count_action(self, node: str, change: int) -> None:
        with self._lock:
            self._sample()
            self._actions[node] += change

    def _is_bypass(self, connection: TcpConnection) -> bool:
        client = self._clients.get(connection)
        if not client or self._client_bytes[connection] <= 0:
            return False
        return client != THIS_PROCESS or (self._marks_actions and connection not in self._opened_by_actions)

    def _sample(self) -> None:
        """Attribute new bytes at a node's real port to the bench if it has a request open there, or else to clients."""
        if not self._nodes:
            return
        unidentified = []
        for connection, carried in _connections(self._nodes):
            new_bytes = carried - self._total_bytes.get(connection, 0)
            if not self._actions[self._nodes[connection.address]]:
                self._client_bytes[connection] += new_bytes
                if new_bytes and connection not in self._clients:
                    unidentified.append(connection)
            elif self._clients.get(connection, THIS_PROCESS) == THIS_PROCESS:
                self._client_bytes[connection] -= new_bytes
                if connection not in self._total_bytes:
                    self._opened_by_actions.add(connection)
            self._total_bytes[connection] = carried
        if unidentified:
            self._identify(unidentified)

    def _identify(self, unidentified: list[TcpConnection]) -> None:
        owners = socket_owners([connection.inode for connection in unidentified])
        for connection in unidentified:
            is_relay = self._is_relay(connection.inode)  # A relay does not report a closed socket for long.
            client = "" if is_relay else _describe_client(owners[connection.inode])
            self._clients[connection] = client
            if client != THIS_PROCESS:  # Another process's traffic is never part of an action.
                self._client_bytes[connection] = max(self._client_bytes[connection], 1)


def _connections(to: Collection[Address]) -> Iterator[tuple[TcpConnection, int]]:
    """Yield each open connection to one of the addresses, with the bytes that it has carried in both directions."""
    ports = {address.port for address in to}
    for entry in host.open_connections((socket.AF_INET, socket.AF_INET6)):
        if entry.remote_port in ports:
            _, remote = entry.ends()
            for address in filter(remote.reaches, to):
                yield TcpConnection(address, entry.inode), entry.counter(TCPI_BYTES_SENT) + entry.bytes_received()


@cache
def _watchers() -> WeakSet[DirectTraffic]:
    """Return the `DirectTraffic` objects to notify of each `socket.connect`. The first call installs an audit hook."""
    watchers = WeakSet[DirectTraffic]()

    def audit(event: str, arguments: tuple[Any, ...]) -> None:
        if event == "socket.connect" and threading.current_thread() is threading.main_thread():
            _, address = arguments
            if isinstance(address, tuple):
                for watcher in list(watchers):
                    watcher.note_connect(*address[:2])

    sys.addaudithook(audit)
    return watchers


def _is_in_test_code() -> bool:
    """Return whether the innermost caller outside libraries and this module is the user's code."""
    for frame, _ in traceback.walk_stack(None):
        module = frame.f_globals.get("__name__", "")
        if module != __name__ and module.startswith(("bench.", "faults.")):
            return False
        if module != __name__ and not LIBRARY.search(frame.f_code.co_filename):
            return True
    return False


def _describe_client(pids: list[int]) -> str:
    """Name a socket's owner for a message, given its `pids`. Return "" if there is none, or the bench launched it."""
    if not pids or any(map(was_launched, pids)):
        return ""
    if os.getpid() in pids:
        return THIS_PROCESS
    try:
        program, *arguments = psutil.Process(pids[0]).cmdline() or ["?"]
    except psutil.Error:
        return f"the process {pids[0]}"
    command = " ".join(" ".join([program.rpartition("/")[2], *arguments]).split())
    return f"the process {pids[0]} (`{command[:MAX_COMMAND_CHARS]}`)"
