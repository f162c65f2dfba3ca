"""Patterns from a system config, with which the bench recognises the HTTP requests of external clients."""

import json
import re
from collections.abc import Callable
from typing import Any, NamedTuple

from bench.core.operations import Request

FIELD = re.compile(r"\{([\w.:-]+)\}")
FieldValues = dict[str, str]


class HttpTemplate(NamedTuple):
    """A pattern for HTTP requests, with fields such as ``{key}`` in its path and body. A dict body matches JSON."""

    method: str
    path: str
    body: str | dict[str, Any] | None = None

    def match(self, method: str, target: str, body: bytes) -> FieldValues | None:
        """Return the values of the template's fields in a request's path (`target`) and body, or None on a mismatch."""
        in_path = _match(self.path, target, field="[^/?&]+")
        if method != self.method or in_path is None:
            return None
        in_body = self.match_body(body)
        return None if in_body is None else in_path | in_body

    def match_body(self, body: bytes) -> FieldValues | None:
        """Return the field values in the body, or None if it does not match the template."""
        template = self.body
        if not template:
            return {} if body in (b"", b"{}") else None
        try:
            if isinstance(template, str) and re.match(r"\w+=", template):  # A form may have escapes, or further fields.
                return _match(template, body.decode(), field="[^&%+]*")
            if isinstance(template, str) and not re.match(r'\s*\{\s*"', template):
                return _match(template, body.decode())
            return _match(json.loads(template) if isinstance(template, str) else template, json.loads(body))
        except ValueError:
            return None


class HttpApi(NamedTuple):
    put: HttpTemplate | None = None
    """The request that writes a key. Without it, even a GET may write."""
    leave: HttpTemplate | None = None
    stop: HttpTemplate | None = None
    parse: Callable[[str, str, bytes], Request | None] | None = None
    """Turns a method, a target and a body into the bench's own request. If it returns None, the templates apply."""


def _match(template: object, found: object, field: str = ".*") -> FieldValues | None:
    """Return the values in `found` for the template's ``{name}`` fields, or None if it does not match.

    `field` is the regular expression for one value.
    """
    if isinstance(template, str) and isinstance(found, str):
        literals = FIELD.split(template)[::2]
        matched = re.fullmatch(f"({field})".join(map(re.escape, literals)), found, re.DOTALL)
        return dict(zip(FIELD.findall(template), matched.groups(), strict=True)) if matched else None
    if isinstance(template, dict) and isinstance(found, dict) and template.keys() == found.keys():
        values: FieldValues = {}
        for name in template:
            part = _match(template[name], found[name])
            if part is None:
                return None
            values |= part
        return values
    return {} if template == found else None
