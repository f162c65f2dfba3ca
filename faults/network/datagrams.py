"""A relay for the datagrams of connected UDP sockets.

The interceptor drops a datagram by the address in its system call, but a `write` to a connected socket has none. So it
redirects the socket's `connect` to this relay, which listens at the same addresses as the links' TCP proxies.
"""

import contextlib
import selectors
import socket
import threading
from collections import OrderedDict
from collections.abc import Callable
from functools import partial

from faults.errors import UserError
from faults.links import Address, Link, Route

MAX_DATAGRAM_BYTES = 1 << 16
MAX_SENDERS = 256
"""The limit on per-sender sockets. UDP does not signal a close, so the least recently used one is evicted."""


class DatagramRelay:
    """A thread that forwards datagrams along routes, and their responses back, until it is closed.

    `drops` gets the link and the name of the port for each datagram, and returns whether to drop it.
    """

    def __init__(self, drops: Callable[[Link, str], bool]) -> None:
        self._drops = drops
        self._selector = selectors.DefaultSelector()
        self._listeners: list[socket.socket] = []
        self._onward = OrderedDict[tuple[Route, Address], socket.socket]()
        """The socket to the route's target for each sender, with the longest idle one first."""
        self._closing, self._closed = socket.socketpair()
        self._selector.register(self._closed, selectors.EVENT_READ)
        self._thread = threading.Thread(target=self._serve, name="datagrams", daemon=True)
        self._thread.start()

    def add_route(self, route: Route) -> None:
        """Listen for the route's datagrams. Raises UserError if its port is taken."""
        listener = socket.socket(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self._listeners.append(listener)
        try:
            listener.bind(route.listen)
        except OSError as error:
            problem = f"cannot listen on UDP {route.listen} for {route.name}: {error.strerror}"
            raise UserError(f"{problem}; stop the program that has this port") from error
        self._selector.register(listener, selectors.EVENT_READ, partial(self._forward, route, listener))

    def close(self) -> None:
        self._closing.shutdown(socket.SHUT_WR)
        self._thread.join()
        self._selector.close()
        for own in (self._closing, self._closed, *self._listeners, *self._onward.values()):
            own.close()

    def _serve(self) -> None:
        while True:
            for ready, _ in self._selector.select():
                if ready.fileobj is self._closed:
                    return
                with contextlib.suppress(OSError):  # The receiver is down, or a buffer is full. The datagram is lost.
                    ready.data()

    def _forward(self, route: Route, listener: socket.socket) -> None:
        datagram, sender = listener.recvfrom(MAX_DATAGRAM_BYTES)
        if not self._drops(route.link, route.port_name):
            self._socket_for(route, listener, Address(*sender)).sendto(datagram, route.upstream)

    def _respond(self, route: Route, listener: socket.socket, sender: Address) -> None:
        onward = self._onward.get((route, sender))
        if onward is None:  # It was closed after the selector had reported it.
            return
        self._onward.move_to_end((route, sender))
        datagram = onward.recv(MAX_DATAGRAM_BYTES)
        if not self._drops(route.link.reverse, route.port_name):
            listener.sendto(datagram, sender)

    def _socket_for(self, route: Route, listener: socket.socket, sender: Address) -> socket.socket:
        if (route, sender) not in self._onward:
            if len(self._onward) >= MAX_SENDERS:
                _, idle = self._onward.popitem(last=False)
                self._selector.unregister(idle)
                idle.close()
            onward = socket.socket(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
            self._onward[route, sender] = onward
            self._selector.register(onward, selectors.EVENT_READ, partial(self._respond, route, listener, sender))
            onward.bind((route.listen.host, 0))
        self._onward.move_to_end((route, sender))
        return self._onward[route, sender]
