"""Low-overhead HTTP clients for benchmarks, which share the CPU with the nodes they measure.

They use keep-alive sockets in one thread, send prebuilt requests, and parse only the status and length of a response.
That costs about 20 us per request, against 450 us with `requests`.

`drive` is closed-loop and measures latency and throughput. `Writer` keeps sending during an outage to measure its
length.
"""

from __future__ import annotations

import contextlib
import math
import selectors
import socket
import threading
import time
from collections.abc import Generator, Iterator, Mapping
from http import HTTPStatus
from typing import NamedTuple, Self

from faults.links import Address

RESPONSE_TIMEOUT_S = 10.0
END_OF_HEAD = b"\r\n\r\n"

PACE_S = 0.002
"""Minimum interval between the writes of a `Writer`."""
MIN_RETRY_S = 0.01
"""Minimum wait before another write to a node that has not responded. etcd holds a write for seconds after forwarding
it to a dead leader, but can serve the next one.
"""
RETRY_FACTOR = 4
"""The retry interval as a multiple of the mean latency, so that retries do not overload a busy machine."""
INITIAL_LATENCY_S = 0.25
"""The latency assumed before the first response."""
SWITCH_AFTER, ABANDON_AFTER = 2, 50
"""Retry intervals until the writer tries other nodes, and until it abandons a request."""


class TimedResponse(NamedTuple):
    """A response's status, with monotonic send and receive times."""

    sent_s: float
    received_s: float
    status: int

    @property
    def latency_ms(self) -> float:
        return (self.received_s - self.sent_s) * 1000


def drive(address: Address, requests: Iterator[bytes], *, connections: int) -> Generator[TimedResponse, None, None]:
    """Send the endless `requests`, one at a time on each connection, and yield the responses.

    Raises OSError if a connection breaks or no response arrives within `RESPONSE_TIMEOUT_S`.
    """
    with selectors.DefaultSelector() as selector:
        try:
            for _ in range(connections):
                Connection(address, selector).send(next(requests))
            while ready := selector.select(RESPONSE_TIMEOUT_S):
                for key, _ in ready:
                    connection: Connection = key.data
                    if response := connection.receive():
                        connection.send(next(requests))
                        yield response
            raise TimeoutError(f"no response for {RESPONSE_TIMEOUT_S:g} s")
        finally:
            for key in list(selector.get_map().values()):
                key.data.close()


class Acknowledged(NamedTuple):
    """An acknowledged write, with monotonic times."""

    sent_s: float
    received_s: float
    node: str


class Writer:
    """A background client that writes at most every `PACE_S` to the node that last acknowledged a write.

    If that node stops responding, the client tries all nodes in turn without waiting for pending writes.
    """

    def __init__(self, nodes: Mapping[str, Address], requests: Iterator[bytes]) -> None:
        self.acknowledged: list[Acknowledged] = []
        """In response order."""
        self._nodes = nodes
        self._rotation = dict.fromkeys(nodes)
        """The nodes, least recently tried first."""
        self._requests = requests
        self._selector = selectors.DefaultSelector()
        self._idle: dict[str, list[Connection]] = {node: [] for node in nodes}
        self._pending: dict[Connection, str] = {}
        """The node of each pending request, oldest first."""
        self._pending_since_s = dict.fromkeys(nodes, -math.inf)
        """Time of the last request to each node, or -inf if the node has responded since."""
        self._served_by: str | None = None
        self._mean_latency_s = INITIAL_LATENCY_S
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._write, name="writer", daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        self._thread.join()

    def _write(self) -> None:
        due_s = time.monotonic()
        with self._selector:
            while not self._stopping.is_set():
                now_s = time.monotonic()
                if now_s >= due_s:
                    self._send(now_s)
                    due_s = max(due_s + PACE_S, now_s)
                for key, _ in self._selector.select(max(0.0, due_s - time.monotonic())):
                    self._receive(key.data)
            for key in list(self._selector.get_map().values()):
                key.data.close()

    def _send(self, now_s: float) -> None:
        """Send the next write, unless every candidate node has a recent pending request."""
        node = next(
            (node for node in self._candidates(now_s) if self._pending_since_s[node] < now_s - self._retry_s), None
        )
        if node is not None:
            self._rotation[node] = self._rotation.pop(node)
            self._pending_since_s[node] = now_s
            # A node that is down closes the connection, or refuses it.
            with contextlib.suppress(OSError):
                idle = self._idle[node]
                connection = idle.pop() if idle else Connection(self._nodes[node], self._selector)
                self._pending[connection] = node
                connection.send(next(self._requests))
        oldest = next(iter(self._pending), None)
        if oldest is not None and oldest.sent_s < now_s - ABANDON_AFTER * self._retry_s:
            self._drop(oldest)

    @property
    def _retry_s(self) -> float:
        return max(MIN_RETRY_S, RETRY_FACTOR * self._mean_latency_s)

    def _candidates(self, now_s: float) -> list[str]:
        if self._served_by is not None and self.acknowledged[-1].received_s > now_s - SWITCH_AFTER * self._retry_s:
            return [self._served_by]
        return list(self._rotation)

    def _receive(self, connection: Connection) -> None:
        try:
            response = connection.receive()
        except (OSError, ValueError):
            self._drop(connection)
            return
        if response is not None:
            node = self._pending.pop(connection)
            self._pending_since_s[node] = -math.inf
            self._idle[node].append(connection)
            if response.status == HTTPStatus.OK:
                self.acknowledged.append(Acknowledged(response.sent_s, response.received_s, node))
                self._served_by = node
                self._mean_latency_s += (response.latency_ms / 1000 - self._mean_latency_s) / 8

    def _drop(self, connection: Connection) -> None:
        self._selector.unregister(connection.socket)
        connection.close()
        if self._pending.pop(connection, None) == self._served_by:
            self._served_by = None
        for idle in self._idle.values():
            if connection in idle:
                idle.remove(connection)


class Connection:
    def __init__(self, address: Address, selector: selectors.BaseSelector) -> None:
        self.socket = socket.create_connection(address, timeout=RESPONSE_TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        selector.register(self.socket, selectors.EVENT_READ, self)
        self._received = b""
        self.sent_s = 0.0

    def send(self, request: bytes) -> None:
        self.sent_s = time.monotonic()
        self.socket.sendall(request)

    def close(self) -> None:
        self.socket.close()

    def receive(self) -> TimedResponse | None:
        """Read available data, and return the response once it is complete."""
        data = self.socket.recv(65536)
        if not data:
            raise ConnectionError("the node closed the connection without responding")
        self._received += data
        head, end, body = self._received.partition(END_OF_HEAD)
        if not end or len(body) < _content_length(head):
            return None
        self._received = b""
        return TimedResponse(self.sent_s, time.monotonic(), int(head[9:12]))


def _content_length(head: bytes) -> int:
    _, header, rest = head.lower().partition(b"\r\ncontent-length:")
    if not header:
        raise ValueError(f"response has no Content-Length: {head.decode(errors='replace')}")
    return int(rest.partition(b"\r\n")[0])
