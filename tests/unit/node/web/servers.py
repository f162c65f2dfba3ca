"""The node's HTTP server, run in the test's process."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager

from flask import Flask

from node.web.serving import HttpServer


@contextmanager
def serving(app: Flask, threads: int = 1) -> Iterator[HttpServer]:
    """Serve `app` on a free port during the block."""
    server = HttpServer(app, socket.create_server(("127.0.0.1", 0)), threads=threads)
    server.start()
    try:
        yield server
    finally:
        server.stop()
