"""The HTTP request that adapters build. No I/O."""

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
