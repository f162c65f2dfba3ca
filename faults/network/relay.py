"""A TCP relay that shows its traffic to an observer. Toxiproxy counts a connection's bytes only once it has closed."""

import contextlib
import os
import socket
import threading
from collections.abc import Callable
from typing import Protocol

from faults.links import LOCALHOST, Address
from faults.network.borrowed import TcpSocket
from faults.network.listening import BACKLOG

CHUNK_BYTES = 1 << 16


class ConnectionObserver(Protocol):
    """The observer of one connection. It gets each chunk before the other end does."""

    def on_request(self, chunk: bytes) -> None: ...

    def on_response(self, chunk: bytes) -> None: ...


class Relay:
    """A server on a free port that forwards each connection to `upstream`, until it is closed."""

    def __init__(self, upstream: Address, new_observer: Callable[[], ConnectionObserver]) -> None:
        self._upstream = upstream
        self._new_observer = new_observer
        self._listener = socket.create_server((LOCALHOST, 0), backlog=BACKLOG)
        self.address = Address(*self._listener.getsockname())
        self.inodes: set[int] = set()
        """The sockets that it has opened to `upstream`."""
        self._acceptor = _start_thread(self._accept)

    def close(self) -> None:
        """Stop accepting connections. An open one ends as soon as either of its ends closes."""
        self._listener.shutdown(socket.SHUT_RDWR)  # Unlike close(), this wakes the thread in accept().
        self._acceptor.join()
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):  # The listener was shut down.
            while True:
                client, _ = self._listener.accept()
                _start_thread(self._serve, TcpSocket(fileno=client.detach()))

    def _serve(self, client: TcpSocket) -> None:
        with client, TcpSocket() as server:
            self.inodes.add(os.fstat(server.fileno()).st_ino)
            if server.connect_ex(self._upstream) != 0:
                return  # The client sees a closed connection, as it would from Toxiproxy.
            observer = self._new_observer()
            responses = _start_thread(_copy, server, client, observer.on_response)
            _copy(client, server, observer.on_request)
            responses.join()


def _copy(source: socket.socket, target: TcpSocket, observe: Callable[[bytes], None]) -> None:
    """Forward bytes until either end closes or resets the connection, and then end its other direction too."""
    with contextlib.suppress(OSError):
        try:
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while chunk := source.recv(CHUNK_BYTES):
                observe(chunk)
                target.sendall(chunk)
        except ConnectionResetError:
            target.reset_on_close()  # A FIN would be repeated, and reveal a power loss once the node is back.
            target.shutdown(socket.SHUT_RD)
            return
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


def _start_thread(function: Callable[..., None], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=function, args=arguments, name="relay", daemon=True)
    thread.start()
    return thread
