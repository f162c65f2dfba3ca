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
import warnings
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
    "clear_untrusted_proxy_headers": False,  # The node reads none of them.
    "log_socket_errors": False,  # Broken connections are normal during a partition.
    "max_request_body_size": wire.MAX_BYTES + 1,  # The smallest size that is rejected.
    "recv_bytes": 256 * 1024,
    # Keep large bodies out of temporary files, because the disk may be slow or full.
    "inbuf_overflow": sys.maxsize,
    "outbuf_overflow": sys.maxsize,
    # Let the event loop send the responses. It spins while a worker sends, which costs over 10% of the throughput.
    "send_bytes": 64 * 1024,
}


class HttpServer:
    """A server for `app` on `listener`. It handles `threads` requests at a time, and queues the rest."""

    def __init__(self, app: Flask, listener: socket.socket, *, threads: int) -> None:
        self.address = Address(*listener.getsockname()[:2])
        self._stopping = False
        self._sockets: dict[int, Any] = {}
        # A quarter for each of the three ports leaves a quarter for the node's files and outgoing connections.
        connections = _raise_open_file_limit() // 4
        # Otherwise waitress logs a warning for every request that it queues.
        logging.getLogger("waitress.queue").setLevel(logging.ERROR)
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", "send_bytes", DeprecationWarning)
            self._server = waitress.create_server(
                app,
                self._sockets,
                sockets=[listener],
                threads=threads,
                connection_limit=connections,
                **WAITRESS_OPTIONS,
            )
        self._thread = threading.Thread(target=self._run, name=f"http-{self.address.port}", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        """Give running requests `STOP_S` to finish, send their responses, and close all sockets."""
        self._server.task_dispatcher.shutdown(timeout=STOP_S)
        self._stopping = True
        self._server.pull_trigger()
        self._thread.join()
        self._poll(timeout_s=0)
        wasyncore.close_all(self._sockets)

    def _run(self) -> None:
        # The server's own `run` ends only on a signal.
        while not self._stopping:
            self._poll(timeout_s=1)

    def _poll(self, timeout_s: float) -> None:
        # The default, select(), fails for descriptors above 1023.
        wasyncore.loop(timeout_s, use_poll=True, map=self._sockets, count=1)


def _raise_open_file_limit() -> int:
    """Raise the soft limit to `OPEN_FILES`, or to the hard limit if that is lower, and return that number."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    limit = OPEN_FILES if hard == resource.RLIM_INFINITY else min(OPEN_FILES, hard)
    if soft != resource.RLIM_INFINITY and soft < limit:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    return limit
