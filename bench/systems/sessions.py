"""HTTP sessions and client connections for local nodes."""

from __future__ import annotations

import abc
import threading

import requests

from bench.core.operations import Outcome, Request, Response
from bench.systems.http_request import HttpRequest
from faults.links import Address
from faults.unpatched import new_session


class ThreadLocalSession(threading.local):
    """A session per thread, because `requests` sessions are not thread-safe."""

    def __init__(self) -> None:
        self.requests = new_session()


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
