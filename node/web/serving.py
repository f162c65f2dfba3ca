"""The node's HTTP server: waitress, on a background thread.

waitress reads all connections in an event loop, and passes only complete requests to its worker threads. A half-sent
request therefore holds a file descriptor, but no thread.
"""

from __future__ import annotations

import logging
import resource
import socket
import sys
import threading
from typing import Any

import waitress
from flask import Flask
from waitress import wasyncore

from node import wire
from node.config import Address

OPEN_FILES = 8192
"""The limit on open files that the node requests. The usual soft limit is 1024, and 256 on macOS."""
STOP_S = 1.0

WAITRESS_OPTIONS = {
    "asyncore_use_poll": True,  # The default, select(), fails for descriptors above 1023.
    "log_socket_errors": False,  # Broken connections are normal during a partition.
    "max_request_body_size": wire.MAX_BYTES + 1,  # The smallest size that is rejected.
    "recv_bytes": 256 * 1024,
    # Keep large bodies out of temporary files, because the disk may be slow or full.
    "inbuf_overflow": sys.maxsize,
    "outbuf_overflow": sys.maxsize,
}


class HttpServer:
    """A server for `app` on `listener`. It handles `threads` requests at a time, and queues the rest."""

    def __init__(self, app: Flask, listener: socket.socket, *, threads: int) -> None:
        self.address = Address(*listener.getsockname()[:2])
        self._sockets: dict[int, Any] = {}
        # A quarter for each of the three ports leaves a quarter for the node's files and outgoing connections.
        connections = _raise_open_file_limit() // 4
        # Otherwise waitress logs a warning for every request that it queues.
        logging.getLogger("waitress.queue").setLevel(logging.ERROR)
        self._server = waitress.create_server(
            app,
            map=self._sockets,
            sockets=[listener],
            threads=threads,
            connection_limit=connections,
            **WAITRESS_OPTIONS,
        )
        self._thread = threading.Thread(target=self._server.run, name=f"http-{self.address.port}", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        """Give running requests `STOP_S` to finish, and close all sockets.

        waitress documents no way to stop a server from another thread, so this method uses its internals.
        """
        open_sockets: dict[int, Any] = {}

        def end_event_loop() -> None:
            # The loop ends when its map is empty. Closing here could break the pipe that `pull_trigger` writes to.
            open_sockets.update(self._sockets)
            self._sockets.clear()

        self._server.task_dispatcher.shutdown(timeout=STOP_S)
        self._server.trigger.pull_trigger(end_event_loop)
        self._thread.join()
        wasyncore.close_all(open_sockets)


def _raise_open_file_limit() -> int:
    """Raise the soft limit to `OPEN_FILES`, or to the hard limit if that is lower, and return that number."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    limit = OPEN_FILES if hard == resource.RLIM_INFINITY else min(OPEN_FILES, hard)
    if soft != resource.RLIM_INFINITY and soft < limit:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    return limit
