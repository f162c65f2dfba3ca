"""An adapter between HTTP/1.1 bytes and WSGI.

It parses with llhttp through httptools, at 11 us per request against 43 us for waitress's pure Python. One replicated
write takes five HTTP requests, counting those between nodes.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from functools import lru_cache
from io import BytesIO
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import unquote_to_bytes

from httptools import HttpParserError, HttpParserUpgrade, HttpRequestParser, parse_url
from werkzeug.http import http_date

from node import wire
from node.config import Address

if TYPE_CHECKING:
    from _typeshed.wsgi import WSGIApplication

MAX_BODY_BYTES = wire.MAX_BYTES
MAX_HEAD_BYTES = 64 * 1024
"""Approximate limit on the request line and headers, checked after each read."""
FRAMING_HEADERS = ("HTTP_CONTENT_LENGTH", "HTTP_TRANSFER_ENCODING")
"""Hidden from the application, which gets the complete body and its length."""
TOO_LARGE = "413 Content Too Large"
CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"


class Request(NamedTuple):
    environ: dict[str, Any]
    keep_alive: bool


class RequestReader:
    """An incremental request parser for one connection. It stops after rejecting a request."""

    def __init__(self, server: Address, peer: Address) -> None:
        self._common = {
            "REMOTE_ADDR": peer.host,
            "SERVER_NAME": server.host,
            "SERVER_PORT": str(server.port),
            "SCRIPT_NAME": "",
            "wsgi.version": (1, 0),
            "wsgi.url_scheme": "http",
            "wsgi.errors": sys.stderr,
            "wsgi.multithread": True,
            "wsgi.multiprocess": False,
            "wsgi.run_once": False,
        }
        self.refused = False
        self._parser = HttpRequestParser(self)
        self._complete: list[Request] = []
        self._extra = b""
        self._in_head = False
        self._made_progress = False
        self._head_bytes = 0
        """Bytes received of the current, incomplete head."""
        self._url = b""
        self._headers: list[tuple[bytes, bytes]] = []
        self._body: list[bytes] = []
        self._body_bytes = 0

    def take(self, data: bytes) -> tuple[list[Request], bytes]:
        """Parse `data`. Return the complete requests, and a 100 Continue or error to send after their responses."""
        self._complete, self._extra, self._made_progress = [], b"", False
        self._parse(data)
        self._head_bytes = 0 if self._made_progress else self._head_bytes + len(data)
        if self._head_bytes > MAX_HEAD_BYTES:
            self._refuse("431 Request Header Fields Too Large")
        complete, self._complete = self._complete, []
        return complete, self._extra

    def _parse(self, data: bytes) -> None:
        while data:
            try:
                self._parser.feed_data(data)
                return
            except HttpParserUpgrade as upgrade:
                data = self._without_upgrade(data[upgrade.args[0] :])
            except HttpParserError as error:
                if error.__context__ is not None and not isinstance(error.__context__, HttpParserError):
                    # A parser callback raised: a bug or a MemoryError.
                    raise error.__context__ from None
                self._refuse("400 Bad Request")
                return

    def _without_upgrade(self, rest: bytes) -> bytes:
        """Return the request without its Upgrade header, to be parsed again.

        Java's client offers an upgrade on every request, and the parser would mistake the body for the new protocol.
        """
        method, version = self._parser.get_method(), self._parser.get_http_version().encode()
        if method == b"CONNECT":
            self._refuse("405 Method Not Allowed")
            return b""
        headers = [b"%b: %b\r\n" % header for header in self._headers if header[0].lower() != b"upgrade"]
        self._parser = HttpRequestParser(self)
        return b"%b %b HTTP/%b\r\n%b\r\n%b" % (method, self._url, version, b"".join(headers), rest)

    def _refuse(self, status: str) -> None:
        self.refused = True
        self._extra = f"HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n".encode()

    # Parser callbacks

    def on_message_begin(self) -> None:
        self._in_head = True
        self._url, self._headers, self._body, self._body_bytes = b"", [], [], 0

    def on_url(self, part: bytes) -> None:
        self._url += part

    def on_header(self, name: bytes, value: bytes) -> None:
        # Ignore trailers.
        if self._in_head:
            self._headers.append((name, value))

    def on_headers_complete(self) -> None:
        self._in_head, self._made_progress = False, True
        headers = {name.lower(): value for name, value in self._headers}
        if int(headers.get(b"content-length", 0)) > MAX_BODY_BYTES:
            self._refuse(TOO_LARGE)
        elif b"expect" in headers:
            self._extra = CONTINUE

    def on_body(self, part: bytes) -> None:
        self._made_progress = True
        self._body_bytes += len(part)
        if self._body_bytes > MAX_BODY_BYTES:
            self._refuse(TOO_LARGE)
        else:
            self._body.append(part)

    def on_message_complete(self) -> None:
        if not (self.refused or self._parser.should_upgrade()):
            self._extra = b""
            self._complete.append(Request(self._environ(), self._parser.should_keep_alive()))
            self._body = []

    def _environ(self) -> dict[str, Any]:
        """Build the WSGI environment. Raises HttpParserError for a malformed URL."""
        path, _, query = (self._url if self._url.startswith(b"/") else _path_and_query(self._url)).partition(b"?")
        environ = {
            **self._common,
            "REQUEST_METHOD": self._parser.get_method().decode(),
            "PATH_INFO": unquote_to_bytes(path).decode("latin-1"),
            "QUERY_STRING": query.decode("latin-1"),
            "SERVER_PROTOCOL": f"HTTP/{self._parser.get_http_version()}",
            "wsgi.input": BytesIO(b"".join(self._body)),
        }
        for name, value in self._headers:
            variable, text = _environ_key(name), value.decode("latin-1")
            environ[variable] = f"{environ[variable]}, {text}" if variable in environ else text
        for variable in FRAMING_HEADERS:
            environ.pop(variable, None)
        environ["CONTENT_LENGTH"] = str(self._body_bytes)
        return environ


def call_application(application: WSGIApplication, request: Request) -> tuple[bytes, bool]:
    """Call `application`, and return the response bytes and whether to keep the connection open. Errors propagate."""
    head: list[Any] = []
    body: list[bytes] = []

    def start_response(status: str, headers: list[tuple[str, str]], _: object = None) -> Callable[[bytes], object]:
        head[:] = status, headers
        return body.append

    parts = application(request.environ, start_response)
    try:
        body.extend(parts)
    finally:
        if hasattr(parts, "close"):
            parts.close()
    status, headers = head
    # Without Content-Length, closing the connection marks the end of the body.
    keep_alive = request.keep_alive and any(name.lower() == "content-length" for name, _ in headers)
    lines = [f"HTTP/1.1 {status}", *(f"{name}: {value}" for name, value in headers), _date(int(time.time()))]
    if not keep_alive:
        lines.append("Connection: close")
    elif request.environ["SERVER_PROTOCOL"] == "HTTP/1.0":
        lines.append("Connection: keep-alive")
    return "\r\n".join([*lines, "\r\n"]).encode("latin-1") + b"".join(body), keep_alive


def _path_and_query(url: bytes) -> bytes:
    """Return the path and query of an absolute URL, as sent to a proxy."""
    parsed = parse_url(url)
    return (parsed.path or b"/") + (b"?" + parsed.query if parsed.query else b"")


@lru_cache(256)
def _environ_key(header: bytes) -> str:
    name = header.decode("latin-1").upper().replace("-", "_")
    return name if name == "CONTENT_TYPE" else f"HTTP_{name}"


@lru_cache(1)
def _date(second: int) -> str:
    return f"Date: {http_date(second)}"
