"""HTTP sessions for local nodes."""

from __future__ import annotations

import threading

import requests


def new_session() -> requests.Session:
    """Return a session that ignores proxy environment variables."""
    session = requests.Session()
    session.trust_env = False
    return session


class ThreadLocalSession(threading.local):
    """A session per thread, because `requests` sessions are not thread-safe."""

    def __init__(self) -> None:
        self.requests = new_session()
