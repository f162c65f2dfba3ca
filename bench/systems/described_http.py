"""What a described system is asked over HTTP, and what its answers mean to a client. Pure.

The description has a template for each question (`bench.systems.description`). Whatever an answer does not say for
certain is UNKNOWN.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Mapping
from typing import Any, NamedTuple
from urllib.parse import quote

import msgspec

from bench.core.cluster import UnsupportedError
from bench.core.operations import Cas, Get, Outcome, Put, Request, Response
from bench.systems.description import CasRequest, Description, GetRequest, RequestSpec
from bench.systems.templates import filled, filled_table

MISMATCH = "cas mismatch"
"""What the bench calls a refusal by the store itself."""
SUCCESSFUL, REDIRECTIONS = range(200, 300), range(300, 400)
JSON = {"Content-Type": "application/json"}


class HttpRequest(NamedTuple):
    method: str
    path: str
    headers: Mapping[str, str]
    body: bytes


def template_of(described: Description, asked: Request) -> RequestSpec:
    """Raises UnsupportedError for a question that the description has no words for."""
    found = {Get: described.get, Put: described.put, Cas: described.cas}.get(type(asked))
    if found is None:
        raise UnsupportedError(f"nobody has said by which request it is asked: {asked}")
    return found


def request_of(described: Description, asked: Request) -> HttpRequest:
    """Raises UnsupportedError."""
    template = template_of(described, asked)
    texts: dict[str, object] = {"key": getattr(asked, "key", ""), "value": getattr(asked, "value", "")}
    fields = texts | {f"{name}:base64": b64encode(str(text).encode()).decode() for name, text in texts.items()}
    fields["expected"] = getattr(asked, "expected_index", 0)
    path = filled(template.path, {name: quote(str(value), safe="") for name, value in fields.items()})
    headers = {name: filled(value, fields) for name, value in template.headers.items()}
    if template.body is None or isinstance(template.body, str):
        return HttpRequest(template.method, path, headers, filled(template.body or "", fields).encode())
    body = msgspec.json.encode(filled_table(template.body, fields))
    return HttpRequest(template.method, path, JSON | headers, body)


def as_bytes(request: HttpRequest) -> bytes:
    """The whole request, for a caller that writes it to a socket."""
    headers = {"Host": "localhost", "Content-Length": len(request.body), **request.headers}
    lines = (f"{request.method} {request.path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()))
    return "\r\n".join((*lines, "", "")).encode() + request.body


def parse_response(described: Description, asked: Request, status: int, content: bytes) -> Response:
    """What an answer tells the client about its question."""
    template = template_of(described, asked)
    if isinstance(template, GetRequest) and status in template.absent:
        return Response(Outcome.OK)
    if isinstance(template, CasRequest) and status in template.mismatch:
        return Response(Outcome.FAILED, MISMATCH)
    if status not in (template.done or SUCCESSFUL):
        surely_not = status in template.never or status in REDIRECTIONS
        return Response(Outcome.FAILED if surely_not else Outcome.UNKNOWN, f"status {status}")
    try:
        return _done(template, content)
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        return Response(Outcome.UNKNOWN, f"status {status}, and an answer that cannot be read: {error}")


def _done(template: RequestSpec, content: bytes) -> Response:
    """Raises ValueError and its like."""
    if isinstance(template, CasRequest) and template.succeeded and not found_in(content, template.succeeded):
        return Response(Outcome.FAILED, MISMATCH)
    index = found_in(content, template.index) if template.index else None
    value = None
    if isinstance(template, GetRequest):
        value = found_in(content, template.value)
        value = b64decode(str(value)).decode() if template.base64 and value is not None else value
    return Response(
        Outcome.OK, result=None if value is None else str(value), modify_index=None if index is None else int(index)
    )


def found_in(content: bytes, place: str) -> Any:
    """What stands there in an answer of JSON, None if nothing does; without a place the whole answer as a text. Raises
    ValueError and its like."""
    if not place:
        return content.decode()
    found = msgspec.json.decode(content)
    for step in place.split("."):
        if isinstance(found, dict):
            found = found.get(step)
        elif isinstance(found, list) and step.isdigit():
            found = found[int(step)] if int(step) < len(found) else None
        else:
            return None
    return found
