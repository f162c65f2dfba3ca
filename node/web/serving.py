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
from waitress.task import ThreadedTaskDispatcher

from node import wire
from node.config import Address

OPEN_FILES = 8192
"""The limit on open files that the node requests. The usual soft limit is 1024, and 256 on macOS."""
STOP_S = 1.0

log = logging.getLogger(__name__)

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


class _Workers(ThreadedTaskDispatcher):  # type: ignore[misc]
    """waitress's pool of threads, which here grows on demand up to `limit`. Most nodes need only a few."""

    def __init__(self, limit: int) -> None:
        super().__init__()
        self._limit = limit
        self.set_thread_count(min(1, limit))

    def attend_to_queue(self) -> None:
        """Start a thread for each queued request that lacks one. With a `limit` of 0, serve them in this thread."""
        if self._limit == 0:
            while self.queue:
                self.queue.popleft().service()
            return
        with self.lock:
            needed = min(self.active_count + len(self.queue), self._limit)
        if needed > len(self.threads):
            try:
                self.set_thread_count(needed)
            except RuntimeError as error:
                self.threads.remove(max(self.threads))  # waitress lists a thread before it starts it.
                self._limit = len(self.threads)
                log.warning("serving only %d requests at a time: %s", self._limit, error)


class HttpServer:
    """A server for `app` on `listener`. It handles `threads` requests at a time, and queues the rest.

    With 0 threads, the event loop calls `app`, which must then never wait. That saves two thread switches per request.
    """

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
                threads=0,
                connection_limit=connections,
                **WAITRESS_OPTIONS,
            )
        self._workers = _Workers(threads)
        self._server.task_dispatcher = self._workers
        if threads == 0:  # The loop can send each response at once, and need not wake itself afterwards.
            self._server.adj.send_bytes = 1
            self._server.pull_trigger = lambda: None
        self._thread = threading.Thread(target=self._run, name=f"http-{self.address.port}", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        """Give running requests `STOP_S` to finish, send their responses, and close all sockets."""
        self._stopping = True
        self._server.trigger.pull_trigger()
        self._thread.join()
        self._workers.shutdown(timeout=STOP_S)
        self._poll(timeout_s=0)
        wasyncore.close_all(self._sockets)

    def _run(self) -> None:
        # The server's own `run` ends only on a signal.
        while not self._stopping:
            self._poll(timeout_s=1)
            self._workers.attend_to_queue()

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
