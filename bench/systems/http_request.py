"""The HTTP request that adapters build. No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

import msgspec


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


def as_bytes(request: HttpRequest) -> bytes:
    """Serialize the request as HTTP/1.1."""
    headers, body = request.encode()
    headers = {"Host": "localhost", **headers, "Content-Length": str(len(body))}
    lines = (f"{request.method} {request.path} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()))
    return "\r\n".join((*lines, "", "")).encode() + body
