"""HTTP sessions and client connections for local nodes."""

from __future__ import annotations

import abc
import threading
from http import HTTPStatus
from typing import Any, TypeVar

import msgspec
import requests

from bench.core.operations import Outcome, Request, Response
from bench.systems.http_request import HttpRequest
from faults.links import Address
from faults.unpatched import new_session

T = TypeVar("T")

TIMEOUT_S = 1.0


class ThreadLocalSession(threading.local):
    """A session per thread, because `requests` sessions are not thread-safe."""

    def __init__(self) -> None:
        self.requests = new_session()

    def query(self, method: str, url: str, body: Any = None, timeout_s: float = TIMEOUT_S) -> bytes | None:
        """Send `body` as JSON and return the response body, or None on a network error or a status other than 200."""
        try:
            response = self.requests.request(method, url, json=body, timeout=timeout_s, allow_redirects=False)
        except requests.RequestException:
            return None
        return response.content if response.status_code == HTTPStatus.OK else None


def decode(decoder: msgspec.json.Decoder[T], content: bytes | None) -> T | None:
    """Decode the result of a query. Return None if it is missing or malformed."""
    try:
        return None if content is None else decoder.decode(content)
    except (msgspec.MsgspecError, ValueError, RecursionError):
        return None


class HttpConnection(abc.ABC):
    """A `bench.systems.protocol.Connection` over HTTP. It follows no redirect."""

    def __init__(self, address: Address, timeout_s: float) -> None:
        self._address, self._timeout_s = address, timeout_s
        self._session = new_session()

    def call(self, request: Request) -> Response:
        http = self._build(request)
        headers, body = http.encode()
        try:
            response = self._session.request(
                http.method,
                f"http://{self._address}{http.path}",
                # Encode here: a header may carry a key's value, and str headers are limited to Latin-1.
                headers={name: value.encode() for name, value in headers.items()},
                data=body,
                timeout=self._timeout_s,
                allow_redirects=False,
            )
        except requests.RequestException as error:
            # Behind a proxy, a dead node looks like one that received the request and never responded.
            return Response(Outcome.UNKNOWN, type(error).__name__)
        return self._parse(request, response)

    def close(self) -> None:
        self._session.close()

    @abc.abstractmethod
    def _build(self, request: Request) -> HttpRequest: ...

    @abc.abstractmethod
    def _parse(self, request: Request, response: requests.Response) -> Response: ...
