"""HTTP sessions and client connections for local nodes."""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache, cached_property
from typing import TYPE_CHECKING

from bench.core.operations import Outcome, Request, Response
from faults.network.http_client import HttpClient, HttpRequest, HttpResponse
from faults.unpatched import new_session

if TYPE_CHECKING:
    from requests import Session


class ThreadLocalSession(threading.local):
    """HTTP clients for each thread, because they are not thread-safe."""

    def __init__(self) -> None:
        self.client = cache(HttpClient)
        """Returns the client for an address and a timeout."""

    @cached_property
    def requests(self) -> Session:
        """This thread's `requests` session. It is slower than `client`, but takes any URL and follows redirects."""
        return new_session()


@dataclass
class HttpConnection:
    """A `bench.systems.protocol.Connection` over HTTP. It follows no redirect."""

    client: HttpClient
    build: Callable[[Request], HttpRequest]
    parse: Callable[[Request, HttpResponse], Response]

    def call(self, request: Request) -> Response:
        http = self.build(request)
        headers, body = http.encode()
        try:
            response = self.client.request(http.method, http.path, body, headers)
        except OSError as error:
            # Behind a proxy, a dead node looks like one that received the request and never responded.
            return Response(Outcome.UNKNOWN, "ReadTimeout" if isinstance(error, TimeoutError) else "ConnectionError")
        return self.parse(request, response)

    def close(self) -> None:
        self.client.close()
