"""HTTP requests and response parsing for a system described in a TOML file.

An ambiguous response has the outcome UNKNOWN.
"""

import re
import shlex
from base64 import b64decode, b64encode
from collections.abc import Callable, Sequence
from functools import cache, partial
from http import HTTPStatus
from typing import Any
from urllib.parse import quote

import jmespath
import msgspec
from jmespath.parser import ParsedResult

from bench.core.errors import UnsupportedError
from bench.core.operations import Access, AdminRequest, Outcome, Request, Response
from bench.core.text.phrases import without_middle
from bench.systems.config.functions import FunctionConnection
from bench.systems.config.schema import CasRequest, GetRequest, RequestSpec, SystemConfig, to_jmespath
from bench.systems.config.templates import fill, fill_table
from bench.systems.sessions import HttpConnection
from bench.workloads.key_value.requests import MISMATCH
from faults.links import Address
from faults.network.http_client import LENGTH_HEADERS, HttpClient, HttpRequest, HttpResponse

SUCCESSFUL = range(200, 300)
REDIRECTIONS = range(300, 400)
NO_HTTP_RESPONSE = HttpResponse(0, b"")
QUOTED_BODY_BYTES = 200
"""The part of an error's body that the history keeps."""
FIELD_OF_ITEM = re.compile(r'(?P<item>.*\[\d+\])\."?\w+"?')
"""A path such as ``kvs[0].value``. If the item exists, so does the key: many servers omit an empty value."""


def build_request(config: SystemConfig, request: Request) -> HttpRequest:
    """Build the HTTP request from its template. Raises UnsupportedError if the config has none for it."""
    template = config.http_requests.get(request.function)
    if template is None:
        raise UnsupportedError(f"the system config has no template for {request}")
    texts: dict[str, object] = {"key": getattr(request, "key", ""), "value": getattr(request, "value", "")}
    fields = texts | {f"{name}:base64": b64encode(str(text).encode()).decode() for name, text in texts.items()}
    fields["expected"] = getattr(request, "expected_index", 0)
    path = template.path
    if isinstance(template, GetRequest) and request.access is Access.STALE_READ:
        path = template.local_path or path
    path = fill(path, {name: quote(str(value), safe="") for name, value in fields.items()})
    headers = {name: fill(value, fields) for name, value in template.headers.items()}
    body = fill(template.body, fields) if isinstance(template.body, str) else fill_table(template.body, fields)
    return HttpRequest(template.method, path, body, headers)


def curl_command(config: SystemConfig, address: Address, request: Request, tls_options: Sequence[str]) -> str:
    http = build_request(config, request)
    header_values, content = http.encode()
    argv = ["curl", *tls_options]
    if http.method != "GET":
        argv += ["-X", http.method]
    for name, value in header_values.items():
        argv += ["-H", f"{name}: {value}"]
    if content:
        argv += ["-d", content.decode()]
    argv.append(f"{config.scheme}://{address}{http.path}")
    return shlex.join(argv)


def parse_response(config: SystemConfig, request: Request, status: int, content: bytes) -> Response:
    template = config.http_requests[request.function]
    if isinstance(template, GetRequest) and status in template.absent:
        return Response(Outcome.OK)
    if isinstance(template, CasRequest) and status in template.mismatch:
        return Response(Outcome.FAILED, MISMATCH)
    if status not in (template.ok_statuses or SUCCESSFUL):
        outcome = Outcome.FAILED if status in (template.failed_statuses or REDIRECTIONS) else Outcome.UNKNOWN
        redirect_to = "another node" if status in REDIRECTIONS else ""
        return Response(outcome, f"status {status}", message=_excerpt(content), redirect_to=redirect_to)
    try:
        return _parse_success(template, content)
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        return Response(Outcome.UNKNOWN, f"status {status}, malformed body: {error}", is_client_error=True)


def _excerpt(body: bytes) -> str:
    return without_middle(" ".join(body.decode(errors="replace").split()), QUOTED_BODY_BYTES)


def _parse_success(template: RequestSpec, content: bytes) -> Response:
    """Parse the body of a successful response. Raises ValueError or msgspec's error if it is malformed."""
    if isinstance(template, CasRequest) and template.succeeded and not extract(content, template.succeeded):
        return Response(Outcome.FAILED, MISMATCH)
    index = extract(content, template.index) if template.index else None
    result = _value_in(content, template) if isinstance(template, GetRequest) else None
    modify_index = None if index is None else int(index)
    return Response(Outcome.OK, result=result, modify_index=modify_index)


def _value_in(content: bytes, template: GetRequest) -> str | None:
    """Return the value in a read's body as text, or None if the key is absent. Raises for malformed JSON or Base64."""
    value = extract(content, template.value)
    if value is None:
        in_list = FIELD_OF_ITEM.fullmatch(to_jmespath(template.value))
        has_item = in_list and isinstance(extract(content, in_list["item"]), dict)
        return "" if has_item else None
    if template.base64:
        return b64decode(str(value)).decode(errors="replace")
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()


def extract(content: bytes, json_path: str) -> Any:
    """Return the JSON value at a JMESPath expression, or None if it is missing.

    An empty path selects the whole body as text. Raises ValueError or a decoding error.
    """
    return _compiled(json_path).search(msgspec.json.decode(content)) if json_path else content.decode(errors="replace")


def wrong_path(key: str, json_path: str, content: bytes) -> str:
    """Return the error message for a `json_path` that does not find `key`, such as "index", in the body `content`."""
    body = content.decode(errors="replace")
    return f"the JSON path `{json_path}` does not find the {key} in {body!r:.500}; correct it"


@cache
def _compiled(json_path: str) -> ParsedResult:
    return jmespath.compile(to_jmespath(json_path))


class ConfiguredConnection(HttpConnection):
    """A connection to a third-party node by HTTP templates or user functions. Admin requests go to `administer`."""

    def __init__(
        self,
        config: SystemConfig,
        client: HttpClient,
        functions: FunctionConnection | None,
        administer: Callable[[AdminRequest], Response],
    ) -> None:
        super().__init__(client, partial(build_request, config), self._parse)
        self._config = config
        self.functions = functions
        self._administer = administer
        self.last_response = NO_HTTP_RESPONSE

    def _parse(self, request: Request, response: HttpResponse) -> Response:
        self.last_response = response
        return parse_response(self._config, request, response.status_code, response.content)

    @property
    def last_body(self) -> bytes:
        """The body of the HTTP response to the last request if its status was 2xx, and otherwise empty."""
        return self.last_response.content if self.last_response.status_code in SUCCESSFUL else b""

    def describe_last(self, request: Request, response: Response) -> tuple[str, str]:
        """Return (request, response) as lines for `doctor`: the last HTTP exchange, or the client function's call."""
        if request.function not in self._config.http_requests:
            arguments = ", ".join(f"{argument!r:.{QUOTED_BODY_BYTES}}" for argument in request.client_arguments())
            result = response.reason or f"{response.result!r:.{QUOTED_BODY_BYTES}}"
            return f"{request.function}(db, {arguments})", result
        http = build_request(self._config, request)
        _, body = http.encode()
        sent = f"{http.method} {http.path[:QUOTED_BODY_BYTES]} {_excerpt(body)}".rstrip()
        if self.last_response is NO_HTTP_RESPONSE:
            return sent, f"none ({response.reason})"
        return sent, f"{self.last_response.status_code} {_excerpt(self.last_response.content)}".rstrip()

    def call(self, request: Request) -> Response:
        self.last_response = NO_HTTP_RESPONSE
        if isinstance(request, AdminRequest):
            return self._administer(request)
        if self.functions is not None and request.function not in self._config.http_requests:
            return self.functions.call(request)
        response = super().call(request)
        if response.result == "" and self._may_be_cut_off():
            # A server that is killed after its headers seems to have sent an empty value, but cannot do so twice.
            return super().call(request)
        return response

    def _may_be_cut_off(self) -> bool:
        """Return whether the last HTTP response had no body, although it did not announce an empty one."""
        if self.last_body or self.last_response.status_code == HTTPStatus.NO_CONTENT:
            return False
        return self.last_response.headers.keys().isdisjoint(LENGTH_HEADERS)

    def close(self) -> None:
        super().close()
        if self.functions is not None:
            self.functions.close()
