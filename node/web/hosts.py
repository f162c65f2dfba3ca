"""Host and Origin checks against cross-site requests and DNS rebinding. No I/O.

Any web page can make a browser send requests to this node, and with DNS rebinding it can read the responses. A page
cannot forge Host or Origin, so both must name this node. These checks do not restrict clients other than browsers.

A missing Host is accepted, because HTTP/1.0 has none and browsers always send it. A malformed Host is rejected.
Sec-Fetch-Site is ignored: checking it would only block links followed from other sites, and those cannot write.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import lru_cache
from ipaddress import ip_address
from typing import NamedTuple

_NAME = r"(?P<name>\[[0-9a-f:.]{2,45}\]|[a-z0-9._-]{1,253})"
_HOST = re.compile(rf"{_NAME}(:[0-9]{{0,5}})?", re.IGNORECASE | re.ASCII)
_ORIGIN = re.compile(rf"https?://{_NAME}(:[0-9]{{1,5}})?", re.IGNORECASE | re.ASCII)

ALLOW_VARIABLE = "KONSUL_HTTP_ALLOWED_HOSTS"


class Refusal(NamedTuple):
    status: int
    error: str
    message: str


def check_headers(host: str | None, origin: str | None, allowed: frozenset[str]) -> Refusal | None:
    """Return a refusal if Host or Origin names neither loopback nor one of the normalized `allowed` hosts."""
    if host is not None:
        host_match = _HOST.fullmatch(host)
        if host_match is None:
            return Refusal(400, "bad request", f"the Host {host!r} is malformed; it must be host or host:port")
        if not _is_allowed(host_match["name"], allowed):
            message = f"this node is not {host}; use one of its own addresses, or add that host to {ALLOW_VARIABLE}"
            return Refusal(421, "unknown host", message)
    if origin is not None:
        origin_match = _ORIGIN.fullmatch(origin)
        if origin_match is None or not _is_allowed(origin_match["name"], allowed):
            message = f"a page from {origin} may not use this node; add its host to {ALLOW_VARIABLE} to allow it"
            return Refusal(403, "foreign origin", message)
    return None


def normalize_hosts(hosts: Iterable[str]) -> frozenset[str]:
    return frozenset(_normalize(host) for host in hosts)


# The same few names come with every request. A name has a bounded length, so the cache is bounded too.
@lru_cache(maxsize=256)
def _is_allowed(name: str, allowed: frozenset[str]) -> bool:
    normalized = _normalize(name)
    return normalized in allowed or normalized == "localhost" or _is_loopback(normalized)


def _is_loopback(name: str) -> bool:
    try:
        return ip_address(name).is_loopback
    except ValueError:
        return False


def _normalize(name: str) -> str:
    bare = name.strip("[]").removesuffix(".").lower()
    try:
        return str(ip_address(bare))
    except ValueError:
        return bare
