"""A replacement for `requests` inside toxiproxy-python, with HTTP pipelining.

Isolating a node takes up to 32 calls. Sent one by one, they cut the last link 10 to 40 ms after the first. Pipelined on
one connection, 8 calls take 1 ms.
"""

import contextlib
import json
import socket
from collections.abc import Iterator, Sequence
from http import HTTPStatus
from http.client import HTTPException
from urllib.parse import urlsplit

from httptools import HttpParserError

from faults.links import Address
from faults.network.http_client import HttpResponse, ResponseReader
from faults.unpatched import private_import

validate_response = private_import("toxiproxy.api").validate_response

CONNECT_TIMEOUT_S = 2.5
RESPONSE_TIMEOUT_S = 11.0
"""Removing a toxic from a broken connection blocks even a healthy Toxiproxy, for up to twice 5 s."""

HTTP_ERRORS = (OSError, HTTPException, HttpParserError)
"""Exceptions for a missing or malformed response."""

RESPONSE_WHILE_QUEUED = HttpResponse(200, b"{}")


class Requests:
    """The subset of `requests` that toxiproxy-python uses. Not thread-safe. Methods raise one of `HTTP_ERRORS`."""

    def __init__(self) -> None:
        self._batch: list[bytes] | None = None

    def get(self, url: str, params: None = None) -> HttpResponse:
        return self._request("GET", url)

    def delete(self, url: str) -> HttpResponse:
        return self._request("DELETE", url)

    def post(self, url: str, data: None = None, json: object = None) -> HttpResponse:
        return self._request("POST", url, json)

    @contextlib.contextmanager
    def pipeline(self, server: Address) -> Iterator[None]:
        """Queue the block's requests and send them when it ends.

        Calls in the block return a placeholder. An error response raises toxiproxy-python's exception.
        """
        batch: list[bytes] = []
        self._batch = batch
        try:
            yield
        finally:
            self._batch = None
        for response in _exchange(server, batch):
            validate_response(response)

    def _request(self, method: str, url: str, body: object = None) -> HttpResponse:
        parts = urlsplit(url)
        content = b"" if body is None else json.dumps(body).encode()
        head = f"{method} {parts.path} HTTP/1.1\r\nHost: {parts.netloc}\r\nContent-Length: {len(content)}\r\n\r\n"
        request = head.encode() + content
        if self._batch is not None:
            self._batch.append(request)
            return RESPONSE_WHILE_QUEUED
        (response,) = _exchange(Address.parse(parts.netloc), [request])
        return response


def _exchange(server: Address, requests: Sequence[bytes]) -> Sequence[HttpResponse]:
    with socket.create_connection(server, CONNECT_TIMEOUT_S) as connection:
        connection.settimeout(RESPONSE_TIMEOUT_S)
        connection.sendall(b"".join(requests))
        responses = ResponseReader().read(connection, len(requests))
    for response in responses:
        # toxiproxy-python would take these for a success.
        if response.status_code >= HTTPStatus.INTERNAL_SERVER_ERROR or response.status_code == HTTPStatus.FORBIDDEN:
            raise HTTPException(f"{response.status_code} {response.content.decode(errors='replace').strip()}")
    return responses
