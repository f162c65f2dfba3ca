"""HTTP request parsing and response encoding."""

from __future__ import annotations

import tracemalloc
from collections.abc import Iterable
from typing import TYPE_CHECKING

import pytest
from flask import Flask, request

from node.config import Address
from node.web.wsgi import CONTINUE, MAX_BODY_BYTES, MAX_HEAD_BYTES, Request, RequestReader, call_application

if TYPE_CHECKING:
    from _typeshed.wsgi import StartResponse, WSGIEnvironment

POST = b"POST /kv/k HTTP/1.1\r\nHost: x\r\n"
GET = b"GET /kv/k HTTP/1.1\r\nHost: x\r\n\r\n"


@pytest.fixture
def reader() -> RequestReader:
    return RequestReader(Address("127.0.0.1", 8500), Address("127.0.0.1", 40000))


def body_of(request: Request) -> bytes:
    body: bytes = request.environ["wsgi.input"].read()
    return body


def parse_one(reader: RequestReader, data: bytes) -> Request:
    (parsed,), extra = reader.take(data)
    assert extra == b""
    return parsed


def test_path_is_decoded_and_query_is_raw(reader: RequestReader) -> None:
    parsed = parse_one(
        reader, b"GET /kv/a%2Fb%C3%A4?x=%20y HTTP/1.1\r\nHost: x\r\nX-One: 1\r\nX-One: 2\r\n\r\n"
    ).environ
    assert parsed["PATH_INFO"].encode("latin-1").decode() == "/kv/a/bä"
    assert (parsed["QUERY_STRING"], parsed["HTTP_HOST"], parsed["HTTP_X_ONE"]) == ("x=%20y", "x", "1, 2")


def test_absolute_url_is_accepted(reader: RequestReader) -> None:
    parsed = parse_one(reader, b"GET http://x:8500/kv/k?metadata=true HTTP/1.1\r\nHost: x\r\n\r\n").environ
    assert (parsed["PATH_INFO"], parsed["QUERY_STRING"]) == ("/kv/k", "metadata=true")


def test_chunked_body_gets_content_length(reader: RequestReader) -> None:
    parsed = parse_one(reader, POST + b"Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n")
    assert (parsed.environ["CONTENT_LENGTH"], body_of(parsed)) == ("5", b"abcde")
    assert "HTTP_TRANSFER_ENCODING" not in parsed.environ


@pytest.mark.parametrize(
    "head", [b"Content-Length: 5\r\n\r\nabcde", b"Transfer-Encoding: chunked\r\n\r\n5\r\nabcde\r\n0\r\n\r\n"]
)
def test_upgrade_is_ignored_and_body_kept(reader: RequestReader, head: bytes) -> None:
    upgrade = b"Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABkAARAAAAAAAIAAAAA\r\n"
    data = POST + upgrade + head
    parsed, _ = reader.take(data[:-3])
    assert parsed == []
    assert body_of(parse_one(reader, data[-3:])) == b"abcde"
    assert parse_one(reader, GET).keep_alive


def test_upgrade_requests_can_be_pipelined(reader: RequestReader) -> None:
    upgrade = GET.replace(b"Host", b"Connection: Upgrade\r\nUpgrade: h2c\r\nHost")
    parsed, _ = reader.take(upgrade * 2000)
    assert len(parsed) == 2000


@pytest.mark.parametrize("expect", [b"", b"Expect: 100-continue\r\n"])
def test_oversized_body_is_rejected_from_headers(reader: RequestReader, expect: bytes) -> None:
    parsed, extra = reader.take(POST + expect + b"Content-Length: %d\r\n\r\n" % (MAX_BODY_BYTES + 1))
    assert (parsed, extra[:12], reader.refused) == ([], b"HTTP/1.1 413", True)


def test_idle_connection_releases_body(reader: RequestReader) -> None:
    tracemalloc.start()
    try:
        reader.take(POST + b"Content-Length: %d\r\n\r\n" % MAX_BODY_BYTES + b"x" * MAX_BODY_BYTES)
        kept, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert kept < MAX_BODY_BYTES


def test_oversized_chunked_body_is_rejected(reader: RequestReader) -> None:
    reader.take(POST + b"Transfer-Encoding: chunked\r\n\r\n%x\r\n" % MAX_BODY_BYTES + b"x" * MAX_BODY_BYTES)
    assert not reader.refused
    parsed, extra = reader.take(b"\r\n1\r\nx\r\n0\r\n\r\n")
    assert (parsed, extra[:12], reader.refused) == ([], b"HTTP/1.1 413", True)


def test_trailers_are_ignored(reader: RequestReader) -> None:
    parsed = parse_one(reader, POST + b"Transfer-Encoding: chunked\r\n\r\n0\r\nHost: evil\r\n\r\n")
    assert parsed.environ["HTTP_HOST"] == "x"


def test_internal_error_is_not_a_400(reader: RequestReader, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.web.wsgi.BytesIO", None)
    with pytest.raises(TypeError, match="not callable"):
        reader.take(GET)


def test_100_continue_is_sent_once(reader: RequestReader) -> None:
    assert reader.take(POST + b"Expect: 100-continue\r\nContent-Length: 2\r\n\r\n") == ([], CONTINUE)
    assert reader.take(b"a") == ([], b"")
    assert body_of(parse_one(reader, b"b")) == b"ab"


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (b"CONNECT x:1 HTTP/1.1\r\nHost: x\r\n\r\n", b"405"),
        (b"GET /%b HTTP/1.1\r\n" % (MAX_HEAD_BYTES * b"k"), b"431"),
        (b"GET /kv/k HTTP/1.1\r\nno header\r\n\r\n", b"400"),
        (POST + b"Content-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", b"400"),
        (b"GET http:// HTTP/1.1\r\nHost: x\r\n\r\n", b"400"),
    ],
)
def test_invalid_request_is_rejected_after_valid_one(reader: RequestReader, sent: bytes, status: bytes) -> None:
    before, _ = reader.take(GET)
    parsed, extra = reader.take(sent)
    assert (len(before), parsed) == (1, [])
    assert extra.startswith(b"HTTP/1.1 " + status)
    assert reader.refused


def test_head_limit_ignores_bodies_and_pipelining(reader: RequestReader) -> None:
    long = POST + b"Content-Length: %d\r\n\r\n" % (2 * MAX_HEAD_BYTES) + b"x" * 2 * MAX_HEAD_BYTES
    many = GET * (2 * MAX_HEAD_BYTES // len(GET))
    for data in (long + GET[:9], GET[9:] + many + GET[:9], GET[9:] + many):
        parsed, extra = reader.take(data)
        assert (bool(parsed), extra) == (True, b"")


def test_requests_before_garbage_are_served(reader: RequestReader) -> None:
    parsed, extra = reader.take(GET + GET + b"nonsense\r\n\r\n")
    assert [len(parsed), extra[:12], reader.refused] == [2, b"HTTP/1.1 400", True]


@pytest.mark.parametrize(
    ("version", "connection", "keep_alive"),
    [(b"1.1", b"keep-alive", True), (b"1.1", b"close", False), (b"1.0", b"", False), (b"1.0", b"keep-alive", True)],
)
def test_client_controls_keep_alive(reader: RequestReader, version: bytes, connection: bytes, keep_alive: bool) -> None:
    app = Flask("echo")
    app.add_url_rule("/kv/k", view_func=lambda: request.method)
    response, kept_alive = call_application(
        app, parse_one(reader, b"GET /kv/k HTTP/%b\r\nConnection: %b\r\n\r\n" % (version, connection))
    )
    assert (kept_alive, b"Connection: close" in response) == (keep_alive, not keep_alive)
    assert (b"Connection: keep-alive" in response) == (version == b"1.0" and keep_alive), "HTTP/1.0 needs the header"
    assert response.endswith(b"\r\n\r\nGET")


def test_response_without_length_closes_connection_and_iterable(reader: RequestReader) -> None:
    closed = []

    class Parts(list[bytes]):
        def close(self) -> None:
            closed.append(self)

    def application(_: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        start_response("200 OK", [("Content-Type", "text/plain")])(b"first ")
        return Parts([b"second"])

    response, keep_alive = call_application(application, parse_one(reader, GET))
    assert response.endswith(b"Connection: close\r\n\r\nfirst second")
    assert (keep_alive, len(closed)) == (False, 1)
