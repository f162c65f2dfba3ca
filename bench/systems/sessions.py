"""HTTP sessions for local nodes."""

from __future__ import annotations

import threading
from http import HTTPStatus
from typing import Any, TypeVar

import msgspec
import requests

T = TypeVar("T")

TIMEOUT_S = 1.0


def new_session() -> requests.Session:
    """Return a session that ignores proxy environment variables."""
    session = requests.Session()
    session.trust_env = False
    return session


class ThreadLocalSession(threading.local):
    """A session per thread, because `requests` sessions are not thread-safe."""

    def __init__(self) -> None:
        self.requests = new_session()

    def query(self, method: str, url: str, body: Any = None, timeout_s: float = TIMEOUT_S) -> bytes | None:
        """Send `body` as JSON and return the response body, or None on an error, a redirect or a timeout."""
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
