"""Listener shutdown, and a discard server."""

import contextlib
import socket
import threading

from faults.links import LOCALHOST, Address

BACKLOG = 1024
RECV_BYTES = 1 << 16


def stop_accepting(listener: socket.socket) -> None:
    """Wake the thread that waits in `accept`. Linux does so for a shutdown, and BSD for a close."""
    try:
        listener.shutdown(socket.SHUT_RDWR)
    except OSError:
        listener.close()


class DiscardServer:
    """A TCP server that discards all input (RFC 863)."""

    def __init__(self) -> None:
        self._listener = socket.create_server((LOCALHOST, 0), backlog=BACKLOG)
        self.address = Address(*self._listener.getsockname())
        threading.Thread(target=self._accept, name="discard", daemon=True).start()

    def close(self) -> None:
        stop_accepting(self._listener)

    def _accept(self) -> None:
        with self._listener, contextlib.suppress(OSError):
            while True:
                connection, _ = self._listener.accept()
                threading.Thread(target=_discard, args=(connection,), name="discards", daemon=True).start()


def _discard(connection: socket.socket) -> None:
    with connection, contextlib.suppress(OSError):
        while connection.recv(RECV_BYTES):
            pass
