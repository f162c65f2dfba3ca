"""Conversion between client operations and the node's HTTP requests and replies.

The live client (`bench.systems.bundled.konsul_http`) builds requests and parses replies, and the real endpoints
(`node.web.endpoints`) handle them. This module only replaces Flask's routing and skips the JSON encoding.
"""

import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from typing import NamedTuple
from urllib.parse import parse_qsl, unquote

import msgspec

from bench.core.operations import Outcome, Request, Response
from bench.systems.bundled import konsul_http
from bench.workloads.key_value.requests import Freshness, Get
from faults.network import http_client
from node.client_requests import ClientRequest
from node.web.endpoints import ENDPOINTS, Endpoint
from node.web.replies import ApiError, HttpRequest, Reply, invalid_body

CONNECTION_LOST = Response(Outcome.UNKNOWN, "ConnectionError")
NO_RESPONSE = Response(Outcome.UNKNOWN, "ReadTimeout")


class ParsedRequest(NamedTuple):
    endpoint: Endpoint
    http_request: HttpRequest
    server_request: ClientRequest | Reply
    """The request for the server, or the error reply if it is malformed."""


@lru_cache(maxsize=128)
def parse_request(request: Request) -> ParsedRequest:
    """Route and parse a request. Raises LookupError if no endpoint matches."""
    sent = konsul_http.build_request(request, {})
    quoted, _, query = sent.path.partition("?")
    path = unquote(quoted)
    endpoint, name = _endpoint_at(sent.method, path)
    received = HttpRequest(path, dict(parse_qsl(query, keep_blank_values=True)), query, name)
    try:
        received = received._replace(body=_body_of(sent, endpoint))
        return ParsedRequest(endpoint, received, endpoint.parse_request(received))
    except msgspec.ValidationError as error:
        return ParsedRequest(endpoint, received, invalid_body(error).reply)
    except ApiError as error:
        return ParsedRequest(endpoint, received, error.reply)


def _body_of(sent: http_client.HttpRequest, endpoint: Endpoint) -> object:
    if endpoint.body is None or (sent.body is None and not endpoint.needs_body):
        return None
    return msgspec.convert(sent.body, endpoint.body.type)


def _endpoint_at(method: str, path: str) -> tuple[Endpoint, str]:
    for endpoint in ENDPOINTS:
        prefix, has_parameter, _ = endpoint.path.partition("<")
        if method != endpoint.method:
            continue
        if path == prefix or (has_parameter and path.startswith(prefix)):
            return endpoint, path.removeprefix(prefix)
    raise LookupError(f"no endpoint for {method} {path}")


@dataclass(slots=True, eq=False)
class ClientCall:
    """A client request, from its invocation to a response, a broken connection or a timeout."""

    client: int
    node: str
    request: Request
    required_index: int
    """The highest log index returned to any client before this call began."""
    done: Callable[[Response], None]
    applied_index: int = sys.maxsize
    """The node's applied index when the request arrived."""
    answered: bool = False
    """Whether the node has replied. The reply may be in flight or lost."""

    @property
    def server_request(self) -> ClientRequest:
        """The request, parsed for the Raft server. Asserts that the HTTP layer does not reject it."""
        server_request = parse_request(self.request).server_request
        assert not isinstance(server_request, Reply)
        return server_request

    @property
    def freshness(self) -> Freshness:
        """The read consistency that the client requested. STALE for any request other than `Get`."""
        return self.request.freshness if isinstance(self.request, Get) else Freshness.STALE
