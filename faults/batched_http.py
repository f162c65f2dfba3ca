"""What toxiproxy-python calls of `requests`, for calls that leave together.

Cutting one node off takes up to 32 calls. When each waited for the answer to the one before, the last link was cut 10
to 40 ms after the first. So what belongs together is written at once on one connection, and Toxiproxy carries it out in
order: 8 calls take 1 ms.
"""

from __future__ import annotations

import contextlib
import json
import socket
from collections.abc import Iterator, Sequence
from http.client import HTTPException
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from httptools import HttpParserError, HttpResponseParser
from toxiproxy.api import validate_response

from faults.links import Address

CONNECT_TIMEOUT_S = 2.5
RESPONSE_TIMEOUT_S = 11.0
"""A server that lives may take so long: to take a toxic away from a connection that is broken, it waits five seconds
for each piece that the toxic still has, and meanwhile keeps others waiting."""

NO_RESPONSE = (OSError, HTTPException, HttpParserError)
"""What is raised where a server does not answer, or not as it should."""


class Answer(NamedTuple):
    """What the library reads of a `requests.Response`."""

    status_code: int
    content: bytes

    def json(self) -> Any:
        try:
            return json.loads(self.content)
        except ValueError as error:
            raise HTTPException(f"an answer that is no JSON: {error}") from error


NOT_YET = Answer(200, b"{}")


class Requests:
    """To be used by one thread at a time. Each method raises one of `NO_RESPONSE`."""

    def __init__(self) -> None:
        self._waiting: list[bytes] | None = None
        """What was called in the block of `together`."""

    def get(self, url: str, params: None = None) -> Answer:
        return self._ask("GET", url)

    def delete(self, url: str) -> Answer:
        return self._ask("DELETE", url)

    def post(self, url: str, data: None = None, json: object = None) -> Answer:
        return self._ask("POST", url, json)

    @contextlib.contextmanager
    def together(self, server: Address) -> Iterator[None]:
        """What is called in the block leaves at its end, and has no answer before. Raises what the library raises for
        an answer that is a refusal, too."""
        waiting: list[bytes] = []
        self._waiting = waiting
        try:
            yield
        finally:
            self._waiting = None
        for answer in _exchange(server, waiting):
            validate_response(answer)

    def _ask(self, method: str, url: str, body: object = None) -> Answer:
        to = urlsplit(url)
        content = b"" if body is None else json.dumps(body).encode()
        head = f"{method} {to.path} HTTP/1.1\r\nHost: {to.netloc}\r\nContent-Length: {len(content)}\r\n\r\n"
        request = head.encode() + content
        if self._waiting is not None:
            self._waiting.append(request)
            return NOT_YET
        host, _, port = to.netloc.rpartition(":")
        (answer,) = _exchange(Address(host, int(port)), [request])
        return answer


class _Reader:
    """Answers, as they arrive one behind the other."""

    def __init__(self) -> None:
        self.answers: list[Answer] = []
        self._parser = HttpResponseParser(self)
        self._content = b""

    def feed(self, data: bytes) -> None:
        self._parser.feed_data(data)

    def on_body(self, part: bytes) -> None:
        self._content += part

    def on_message_complete(self) -> None:
        self.answers.append(Answer(self._parser.get_status_code(), self._content))
        self._content = b""


def _exchange(server: Address, requests: Sequence[bytes]) -> Sequence[Answer]:
    reader = _Reader()
    with socket.create_connection(server, CONNECT_TIMEOUT_S) as connection:
        connection.settimeout(RESPONSE_TIMEOUT_S)
        connection.sendall(b"".join(requests))
        while len(reader.answers) < len(requests):
            data = connection.recv(65536)
            if not data:
                raise ConnectionError("it closed the connection instead of answering")
            reader.feed(data)
    for answer in reader.answers:
        if answer.status_code >= 500 or answer.status_code == 403:
            raise HTTPException(f"{answer.status_code} {answer.content.decode(errors='replace').strip()}")
    return reader.answers
