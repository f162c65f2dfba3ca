"""Clients that cost next to nothing: the measured nodes share their two cores.

They have keep-alive sockets in one thread, write whole requests from bytes, and read only the status and the length of
an answer: about 20 us a request, where `requests` takes 450 and would measure itself.

`drive` sends as fast as it is answered. A `Writer` keeps its pace whatever becomes of its writes, so that it shows when
a cluster ceased to serve, and when it serves again.
"""

from __future__ import annotations

import contextlib
import itertools
import math
import selectors
import socket
import threading
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from typing import NamedTuple, Self

from faults.links import Address

RESPONSE_TIMEOUT_S = 10.0
END_OF_HEAD = b"\r\n\r\n"

PACE_S = 0.002
"""How often a `Writer` writes at the most."""
AGAIN_S = 0.01
"""How soon a node is asked again that still owes an answer. A member of etcd keeps a write for seconds that it has sent
to a dead leader, and has the next one done."""
SLOW = 4
"""Where answers usually take long, so many times as long is waited instead: who asks a busy machine again and again
keeps it busy."""
UNKNOWN_S = 0.25
"""What an answer is taken to need before there was any."""
SILENT, GIVEN_UP = 2, 50
"""After so many such waits, the node that served last may not lead any more, and no answer is expected."""


class Timed(NamedTuple):
    """One request, from when it was written to when its whole answer was read, on the monotonic clock."""

    sent_s: float
    answered_s: float
    status: int

    @property
    def latency_ms(self) -> float:
        return (self.answered_s - self.sent_s) * 1000


def drive(address: Address, requests: Iterable[bytes], *, connections: int = 1) -> Generator[Timed, None, None]:
    """Send `requests` over so many connections, each of which sends its next one as soon as its answer is in; yields
    the answers.

    Raises OSError where a connection breaks or is not answered in `RESPONSE_TIMEOUT_S`.
    """
    waiting = iter(requests)
    with selectors.DefaultSelector() as selector:
        try:
            for request in itertools.islice(waiting, connections):
                connection = Connection(address)
                selector.register(connection.socket, selectors.EVENT_READ, connection)
                connection.send(request)
            while selector.get_map():
                yield from _answers(selector, waiting)
        finally:
            for key in list(selector.get_map().values()):
                key.data.close()


def _answers(selector: selectors.BaseSelector, waiting: Iterator[bytes]) -> Iterator[Timed]:
    """The answers that are in. Each of their connections sends its next request, or is closed if there is none."""
    ready = selector.select(RESPONSE_TIMEOUT_S)
    if not ready:
        raise TimeoutError(f"no answer for {RESPONSE_TIMEOUT_S:g} s")
    for key, _ in ready:
        connection: Connection = key.data
        answer = connection.receive()
        if answer is None:
            continue
        request = next(waiting, None)
        if request is None:
            selector.unregister(connection.socket)
            connection.close()
        else:
            connection.send(request)
        yield answer


class Acknowledged(NamedTuple):
    """A write that was, on the monotonic clock."""

    sent_s: float
    answered_s: float
    node: str


class Writer:
    """Writes in the background until its block ends: one write after the other, every `PACE_S`, to the node that
    acknowledged last. While that is silent, all nodes are asked in turn, whatever became of the writes before."""

    def __init__(
        self, nodes: Mapping[str, Address], requests: Iterator[bytes], is_acknowledged: Callable[[int], bool]
    ) -> None:
        self.acknowledged: list[Acknowledged] = []
        """In the order of the answers."""
        self._nodes = nodes
        self._turns = dict.fromkeys(nodes)
        """Who was asked last stands last."""
        self._requests = requests
        self._is_acknowledged = is_acknowledged
        self._selector = selectors.DefaultSelector()
        self._idle: dict[str, list[Connection]] = {node: [] for node in nodes}
        self._waiting: dict[Connection, str] = {}
        """Which node each connection has asked, the first question first."""
        self._owes_since_s = dict.fromkeys(nodes, -math.inf)
        """When each node was last asked, unless it has answered since."""
        self._served_by: str | None = None
        self._usual_s = UNKNOWN_S
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._write, name="writer", daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._thread.join()

    def _write(self) -> None:
        due_s = time.monotonic()
        with self._selector:
            while not self._over.is_set():
                now_s = time.monotonic()
                if now_s >= due_s:
                    self._ask(now_s)
                    due_s = max(due_s + PACE_S, now_s)
                for key, _ in self._selector.select(max(0.0, due_s - time.monotonic())):
                    self._hear(key.data)
            for key in list(self._selector.get_map().values()):
                key.data.close()

    def _ask(self, now_s: float) -> None:
        """Send the next write, unless everybody who may be asked owes an answer since just now."""
        node = next((node for node in self._next(now_s) if self._owes_since_s[node] < now_s - self._again_s), None)
        if node is not None:
            self._turns[node] = self._turns.pop(node)
            self._owes_since_s[node] = now_s
            # A node that is down closes the connection, or refuses it.
            with contextlib.suppress(OSError):
                connection = self._idle[node].pop() if self._idle[node] else self._connected(node)
                self._waiting[connection] = node
                connection.send(next(self._requests))
        oldest = next(iter(self._waiting), None)
        if oldest is not None and oldest.sent_s < now_s - GIVEN_UP * self._again_s:
            self._drop(oldest)

    @property
    def _again_s(self) -> float:
        return max(AGAIN_S, SLOW * self._usual_s)

    def _next(self, now_s: float) -> list[str]:
        """Whom to ask, the first one first."""
        if self._served_by is not None and self.acknowledged[-1].answered_s > now_s - SILENT * self._again_s:
            return [self._served_by]
        return list(self._turns)

    def _connected(self, node: str) -> Connection:
        connection = Connection(self._nodes[node])
        self._selector.register(connection.socket, selectors.EVENT_READ, connection)
        return connection

    def _hear(self, connection: Connection) -> None:
        try:
            answer = connection.receive()
        except (OSError, ValueError):
            self._drop(connection)
            return
        if answer is not None:
            node = self._waiting.pop(connection)
            self._owes_since_s[node] = -math.inf
            self._idle[node].append(connection)
            if self._is_acknowledged(answer.status):
                self.acknowledged.append(Acknowledged(answer.sent_s, answer.answered_s, node))
                self._served_by = node
                self._usual_s += (answer.latency_ms / 1000 - self._usual_s) / 8

    def _drop(self, connection: Connection) -> None:
        """Nothing more is expected of it, or its node has closed it."""
        self._selector.unregister(connection.socket)
        connection.close()
        if self._waiting.pop(connection, None) == self._served_by:
            self._served_by = None
        for idle in self._idle.values():
            if connection in idle:
                idle.remove(connection)


class Connection:
    def __init__(self, address: Address) -> None:
        self.socket = socket.create_connection(address, timeout=RESPONSE_TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._received = b""
        self.sent_s = 0.0

    def send(self, request: bytes) -> None:
        self.sent_s = time.monotonic()
        self.socket.sendall(request)

    def close(self) -> None:
        self.socket.close()

    def receive(self) -> Timed | None:
        """The answer, once it is here whole."""
        data = self.socket.recv(65536)
        if not data:
            raise ConnectionError("the node closed the connection instead of answering")
        self._received += data
        head, end, body = self._received.partition(END_OF_HEAD)
        if not end or len(body) < _content_length(head):
            return None
        self._received = b""
        return Timed(self.sent_s, time.monotonic(), int(head[9:12]))


def _content_length(head: bytes) -> int:
    """Raises ValueError if the head has none: the end of the answer could not be told."""
    _, found, rest = head.lower().partition(b"\r\ncontent-length:")
    if not found:
        raise ValueError(f"an answer without a length: {head.decode(errors='replace')}")
    return int(rest.partition(b"\r\n")[0])
