"""A small HTTP/1.1 client for frequent requests to local servers. `requests` takes ten times the CPU time."""

import contextlib
import json
import select
import socket
from collections.abc import Callable, Mapping
from ssl import SSLContext, SSLEOFError
from typing import Any, NamedTuple
from urllib.parse import quote

import msgspec
from httptools import HttpParserError, HttpResponseParser

from faults import freezes
from faults.links import Address

RECV_BYTES = 1 << 16
LENGTH_HEADERS = ("content-length", "transfer-encoding")
UNESCAPED_IN_PATH = "!$%&'()*+,/:;=?@[]"
FIRST_FINAL_STATUS = 200
"""Lower statuses, such as 100 Continue, only precede the response."""


class HttpRequest(NamedTuple):
    method: str
    path: str
    body: Any = None
    """Text, or a value to send as JSON."""
    headers: Mapping[str, str] = {}

    def encode(self) -> tuple[Mapping[str, str], bytes]:
        """Return the headers and the UTF-8 body to send."""
        if self.body is None or isinstance(self.body, str):
            return self.headers, (self.body or "").encode()
        return {"Content-Type": "application/json", **self.headers}, msgspec.json.encode(self.body)


class HttpResponse(NamedTuple):
    """The subset of `requests.Response` that toxiproxy-python and the adapters use."""

    status_code: int
    content: bytes
    headers: Mapping[str, str] = {}
    """Keyed by lower-case name."""

    def json(self) -> Any:
        try:
            return json.loads(self.content)
        except ValueError as error:
            raise ConnectionError(f"the response is not JSON: {error}") from error


class HttpClient:
    """A connection that opens on demand and stays open. It never retries or follows a redirect. Not thread-safe.

    For HTTPS, `tls` returns the context of each new connection.
    """

    def __init__(self, address: Address, timeout_s: float | None, tls: Callable[[], SSLContext] | None = None) -> None:
        self._tls = tls
        self._address = address
        self._timeout_s = timeout_s
        self._socket: socket.socket | None = None

    def request(self, method: str, path: str, body: bytes = b"", headers: Mapping[str, str] = {}) -> HttpResponse:
        """Send a request and return its response. Raises OSError, such as TimeoutError."""
        fields = {"Host": str(self._address), "Accept": "*/*"}
        if body or method != "GET":
            fields["Content-Length"] = str(len(body))
        fields |= {name.title(): value for name, value in headers.items()}
        lines = [f"{method} {quote(path, UNESCAPED_IN_PATH)} HTTP/1.1", *map(": ".join, fields.items())]
        if any("\r" in line or "\n" in line for line in lines):
            raise OSError("a header has a line break")
        head = "\r\n".join(lines) + "\r\n\r\n"
        reader = ResponseReader()
        connection = self._connect()
        try:
            # A server may respond and close before it has read the body.
            with contextlib.suppress(ConnectionError, SSLEOFError):
                connection.sendall(head.encode() + body)
            return reader.read(connection, 1)[0]
        except HttpParserError as error:
            raise ConnectionError(f"the response is not HTTP: {error}") from None
        finally:
            if not reader.keeps_alive:
                self.close()

    def _connect(self) -> socket.socket:
        if self._socket is not None:
            idle = select.poll()
            idle.register(self._socket, select.POLLIN)
            if idle.poll(0):  # The server has closed the connection.
                self.close()
        connection = self._socket
        if connection is None:
            context = self._tls() if self._tls else None
            connection = socket.create_connection(self._address, self._timeout_s)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if context:
                connection = context.wrap_socket(connection, server_hostname=self._address.host)
            self._socket = connection
        return connection

    def close(self) -> None:
        connection, self._socket = self._socket, None
        if connection is not None:
            connection.close()

    __del__ = close


class ResponseReader:
    """A parser for the responses on one connection, which may be pipelined."""

    def __init__(self) -> None:
        self.keeps_alive = False
        """Whether a response is complete and allows another request."""
        self._ends_at_close = False
        self._parser = HttpResponseParser(self)
        self._responses: list[HttpResponse] = []
        self._headers: dict[str, str] = {}
        self._parts: list[bytes] = []

    def read(self, connection: socket.socket, count: int) -> list[HttpResponse]:
        """Wait for `count` responses. Raises OSError if the connection ends, or HttpParserError if it is not HTTP."""
        while len(self._responses) < count:
            if data := freezes.retry_after_freeze(lambda: connection.recv(RECV_BYTES)):
                self._parser.feed_data(data)
            elif self._ends_at_close:
                self.on_message_complete()
            else:
                raise ConnectionError("the server closed the connection without responding")
        return self._responses

    def on_header(self, name: bytes, value: bytes) -> None:
        self._headers[name.decode("latin-1").lower()] = value.decode("latin-1")

    def on_headers_complete(self) -> None:
        self._ends_at_close = self._headers.keys().isdisjoint(LENGTH_HEADERS)

    def on_body(self, part: bytes) -> None:
        self._parts.append(part)

    def on_message_complete(self) -> None:
        status = self._parser.get_status_code()
        if status >= FIRST_FINAL_STATUS:
            self._responses.append(HttpResponse(status, b"".join(self._parts), self._headers))
            self.keeps_alive = self._parser.should_keep_alive()
        self._headers = {}
        self._parts = []
        self._ends_at_close = False
