"""A check for listening ports, and a discard server."""

import contextlib
import errno
import socket
import threading

from faults.links import LOCALHOST, Address

BACKLOG = 1024
RECV_BYTES = 1 << 16


def is_listening(address: Address) -> bool:
    """Return whether a program listens at `address`.

    Binds instead of connecting, because many servers log aborted connections. The bench's port reservations are bound
    but not listening, so they do not count.
    """
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(address)
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            return True
    return False


class DiscardServer:
    """A TCP server that discards all input (RFC 863)."""

    def __init__(self) -> None:
        self._listener = socket.create_server((LOCALHOST, 0), backlog=BACKLOG)
        self.address = Address(*self._listener.getsockname())
        threading.Thread(target=self._accept, name="discard", daemon=True).start()

    def close(self) -> None:
        # Unlike close(), shutdown() wakes the thread blocked in accept().
        self._listener.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        with self._listener, contextlib.suppress(OSError):
            while True:
                connection, _ = self._listener.accept()
                threading.Thread(target=_discard, args=(connection,), name="discards", daemon=True).start()


def _discard(connection: socket.socket) -> None:
    with connection, contextlib.suppress(OSError):
        while connection.recv(RECV_BYTES):
            pass
