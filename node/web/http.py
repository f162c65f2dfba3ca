"""Helpers shared by the HTTP APIs: host checks, JSON bodies and errors, and listening sockets.

Each API has its own server and threads. Every pending write holds a thread, and votes queued behind those writes would
block the election that the writes are waiting for.
"""

from __future__ import annotations

import errno
import logging
import socket
from collections.abc import Callable, Sequence
from typing import TypeVar

import msgspec
import psutil
from flask import Flask, Response, request
from werkzeug.exceptions import HTTPException
from werkzeug.routing import BaseConverter

from node.config import Config, ConfigError, FirstFree
from node.web.hosts import check_headers, normalize_hosts
from node.web.replies import ApiError, Reply, invalid_body

T = TypeVar("T")

BACKLOG = 1024
MAX_PORT_ATTEMPTS = 100
WILDCARDS = {"0.0.0.0", "::"}


class _KeyConverter(BaseConverter):
    """A converter for the rest of a path. Unlike Werkzeug's `path`, it accepts a leading slash."""

    regex = r"(?s:.+)"
    part_isolating = False


def new_app(name: str, *, hosts: frozenset[str] = frozenset()) -> Flask:
    """Create a Flask application that returns errors as JSON and accepts only `hosts` and loopback names."""
    app = Flask(name, static_folder=None)
    # Otherwise a request for the key a//b is redirected to a/b.
    app.url_map.merge_slashes = False
    app.url_map.converters["key"] = _KeyConverter
    app.register_error_handler(ApiError, _handle_api_error)
    app.register_error_handler(HTTPException, _handle_http_exception)
    app.register_error_handler(Exception, _handle_unexpected_error)

    @app.before_request
    def check_host() -> None:
        refusal = check_headers(request.headers.get("Host"), request.headers.get("Origin"), hosts)
        if refusal is not None:
            raise ApiError(*refusal)

    return app


def decode_body(decode: Callable[[bytes], T], *, at_most: int) -> T:
    """Decode the request's body as JSON, ignoring Content-Type (`curl -d` declares a form). Raises ApiError 400 or 413.

    `decode` must use a decoder created before any thread started (see `node.wire`).
    """
    size = request.content_length or 0
    if size > at_most:
        raise ApiError(413, "too large", f"the body has {size} bytes; the limit is {at_most}")
    try:
        return decode(request.get_data())
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise invalid_body(error) from error


def json_response(value: object, status: int = 200) -> Response:
    return Response(msgspec.json.encode(value) + b"\n", status, content_type="application/json")


def response_of(reply: Reply) -> Response:
    response = json_response(reply.body, reply.status)
    if reply.location is not None:
        response.headers["Location"] = reply.location
    return response


def _handle_api_error(error: ApiError) -> Response:
    return response_of(error.reply)


def _handle_http_exception(error: HTTPException) -> Response:
    return json_response({"error": error.name.lower(), "message": error.description}, error.code or 500)


def _handle_unexpected_error(error: Exception) -> Response:
    logging.getLogger(__name__).error("a request failed: %s %s", request.method, request.path, exc_info=error)
    return json_response(
        {"error": "internal error", "message": "the node failed to handle the request; see its log"}, 500
    )


def allowed_hosts(config: Config, listeners: Sequence[socket.socket]) -> frozenset[str]:
    """Return the allowed hosts: configured names, listening addresses and, on a wildcard, all local names."""
    hosts = [*config.hosts, *(listener.getsockname()[0] for listener in listeners)]
    if WILDCARDS.intersection(hosts):
        interfaces = psutil.net_if_addrs().values()
        hosts += [socket.gethostname(), *(entry.address for interface in interfaces for entry in interface)]
    return normalize_hosts(hosts)


def _is_reserved(port: int) -> bool:
    """Return whether a bench holds the port for a link, whose proxy does not listen at its start or during a cut."""
    with socket.socket(socket.AF_UNIX) as claim:
        try:
            claim.bind(f"\0raft-bench-port-{port}")
        except OSError as error:
            return error.errno == errno.EADDRINUSE
    return False


def bind(host: str, port: int | FirstFree, purpose: str) -> socket.socket:
    """Listen on `port`, or on the first free port for a `FirstFree`. Raises ConfigError on failure."""
    first, attempts = (port, 1) if isinstance(port, int) else (port.port, MAX_PORT_ATTEMPTS)
    reason = ""
    for candidate in range(first, first + attempts):
        if isinstance(port, FirstFree) and _is_reserved(candidate):
            reason = f"cannot listen on {host}:{candidate} for {purpose} (a bench has reserved it)"
            continue
        listener = socket.socket()
        # Otherwise the connections of a killed node would keep it from getting its port again.
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            listener.bind((host, candidate))
            listener.listen(BACKLOG)
        except OSError as error:
            listener.close()
            reason = f"cannot listen on {host}:{candidate} for {purpose} ({error.strerror or error})"
            if error.errno != errno.EADDRINUSE:
                break
        else:
            return listener
    raise ConfigError(f"{reason}; choose another port, or stop the process that uses it")
