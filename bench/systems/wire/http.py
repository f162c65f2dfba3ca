"""HTTP/1. A request names its key in the same way as the system's own `put`, or belongs to etcd's gateway."""

import re
import sys
from typing import NoReturn
from urllib.parse import unquote, unquote_plus

import httptools

from bench.core.operations import Outcome
from bench.systems.wire import etcd
from bench.systems.wire.decoder import Complete, Incoming, Parser, Report, Write, ignore

BEGINNING = re.compile(rb"[A-Z]+ \S+ HTTP/1\.")
SUCCESS = re.compile(rb"HTTP/1\.[01] (?!202)(2|30[123])")
REFUSAL = re.compile(rb"HTTP/1\.[01] (30[78]|(?!408|429)4)")
"""A timeout or an exhausted quota may come after the write."""
RECURSIVE = re.compile(r"\?recurs(e|ive)(=|=1|=[Tt]rue)?")


class HttpDecoder:
    """`put_request` is the bench's own write, such as ``PUT /kv/{key}``, if that has a method other than GET.

    Without it, even a GET may write.
    """

    def __init__(self, report: Report, put_request: str) -> None:
        self._report = report
        self._put_method, _, self._put_path = put_request.partition(" ")
        self._parser = httptools.HttpRequestParser(self)
        self._target = b""
        self._body = bytearray()
        self._is_conditional = False
        self._complete: Complete = ignore
        """Completes the last request. Clients send the next one only after its response."""

    def parse_requests(self, stream: Incoming) -> Parser[NoReturn]:
        while True:
            chunk = yield from stream.take_some()
            self._parser.feed_data(chunk)

    def parse_responses(self, stream: Incoming) -> Parser[NoReturn]:
        while True:
            chunk = yield from stream.take_some()
            if SUCCESS.match(chunk) or REFUSAL.match(chunk):
                has_failed = REFUSAL.match(chunk) or (self._is_conditional and etcd.has_failed_in_json(chunk))
                self._complete(Outcome.FAILED if has_failed else Outcome.OK)
                self._complete = ignore

    # Callbacks of httptools

    def on_url(self, part: bytes) -> None:
        self._target += part

    def on_body(self, part: bytes) -> None:
        self._body += part

    def on_message_complete(self) -> None:
        write = self._write_of(self._parser.get_method().decode(), self._target.decode(), bytes(self._body))
        self._complete = self._report(write) if write else ignore
        self._is_conditional = write is not None and write.is_conditional
        self._target = b""
        self._body.clear()

    def _write_of(self, method: str, target: str, body: bytes) -> Write | None:
        if (self._put_path and method in ("GET", "HEAD", "OPTIONS")) or etcd.READS.fullmatch(target):
            return None
        if found := etcd.WRITES.fullmatch(target):
            return etcd.write_in_json(found[1], body)
        return self._write_by_path(method, target)

    def _write_by_path(self, method: str, target: str) -> Write:
        command = f"{method} {target.partition('?')[0]}"
        before, has_key, after = self._put_path.partition("{key}")
        found = re.match(rf"{re.escape(before)}([^?&]*?){re.escape(after)}([?&].*)?$", target)
        if not has_key or not found or method not in (self._put_method, "DELETE"):
            return Write(command)
        quoted, options = found.groups()
        key = unquote_plus(quoted) if "?" in before else unquote(quoted)
        if method == "DELETE" and RECURSIVE.fullmatch(options or ""):
            return Write(command, ranges=((key, key + chr(sys.maxunicode)),), is_understood=True)
        if options or "/" in quoted or not key:  # It may reach further keys.
            return Write(command, (key,))
        return Write(command, (key,), is_understood=True, plain_as="delete" if method == "DELETE" else "put")
