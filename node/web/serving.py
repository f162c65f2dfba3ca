"""A thread-per-connection HTTP server. `node.web.wsgi` does the parsing.

The thread that reads a request also writes the response, so the only thread switch is to the driver and back. With 64
clients, a reader thread plus a worker pool (waitress) used more interpreter time than Flask itself. A stalled
connection blocks only its own thread.
"""

from __future__ import annotations

import contextlib
import logging
import select
import socket
import struct
import threading
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING

from node.config import Address
from node.web.wsgi import Request, RequestReader, call_application

if TYPE_CHECKING:
    from _typeshed.wsgi import WSGIApplication

IDLE_S = 120
"""A connection is closed after a read or write has blocked for this long."""
STOP_S = 1.0
RETRY_S = 0.1
RECEIVE_BYTES = 256 * 1024

log = logging.getLogger(__name__)


class HttpServer:
    """A server for a WSGI `application`. It serves at most `connections` at once; the rest wait in the backlog."""

    def __init__(self, application: WSGIApplication, listener: socket.socket, *, connections: int) -> None:
        self.address = Address(*listener.getsockname()[:2])
        self._application = application
        self._stopping = False
        self._listener = listener
        self._slots = threading.Semaphore(connections)
        self._open: dict[socket.socket, threading.Thread] = {}
        self._wakeup_reader, self._wakeup_writer = socket.socketpair()
        self._thread = threading.Thread(target=self._accept, name=f"http-{self.address.port}", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        """Stop accepting connections, and give running requests `STOP_S` to finish."""
        self._stopping = True
        self._wakeup_writer.close()
        self._slots.release()
        self._thread.join()
        still_open = list(self._open.items())
        for connection, _ in still_open:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RD)
        deadline = time.monotonic() + STOP_S
        for _, thread in still_open:
            thread.join(max(0.0, deadline - time.monotonic()))

    def _accept(self) -> None:
        with self._listener, self._wakeup_reader:
            while self._slots.acquire() and not self._stopping:
                ready, _, _ = select.select([self._listener, self._wakeup_reader], [], [])
                if self._wakeup_reader in ready:
                    return
                try:
                    connection, peer = self._listener.accept()
                    threading.Thread(
                        target=self._serve, args=(connection, peer), name=f"http-{peer[1]}", daemon=True
                    ).start()
                except (OSError, RuntimeError) as error:
                    # Out of file descriptors or threads; retry later.
                    log.warning("a connection could not be accepted: %s", error)
                    self._slots.release()
                    select.select([self._wakeup_reader], [], [], RETRY_S)

    def _serve(self, connection: socket.socket, peer: tuple[str, int]) -> None:
        self._open[connection] = threading.current_thread()
        try:
            with connection:
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                # Avoid settimeout: it makes Python poll before each call, which releases the GIL twice instead of once
                # and is costly under load.
                for option in (socket.SO_RCVTIMEO, socket.SO_SNDTIMEO):
                    connection.setsockopt(socket.SOL_SOCKET, option, struct.pack("ll", IDLE_S, 0))
                self._serve_requests(connection, RequestReader(self.address, Address(*peer[:2])))
        except OSError as error:
            log.debug("connection from %s:%d ended: %s", *peer[:2], error)
        finally:
            del self._open[connection]
            self._slots.release()

    def _serve_requests(self, connection: socket.socket, reader: RequestReader) -> None:
        """Serve requests in order, including pipelined ones. Raises OSError when the connection breaks."""
        while not self._stopping and (data := connection.recv(RECEIVE_BYTES)):
            if not self._respond(connection, *reader.take(data)) or reader.refused:
                return

    def _respond(self, connection: socket.socket, requests: Sequence[Request], extra: bytes) -> bool:
        """Respond to `requests`, send `extra`, and return whether to keep the connection open."""
        for request in requests:
            response, keep_alive = call_application(self._application, request)
            connection.sendall(response)
            if not keep_alive:
                return False
        connection.sendall(extra)
        return True
