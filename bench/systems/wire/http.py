"""HTTP/1. A request names its key in the same way as the system's own `put`, or belongs to etcd's gateway."""

import re
from typing import NoReturn
from urllib.parse import unquote

import httptools

from bench.core.operations import Outcome
from bench.systems.wire import etcd
from bench.systems.wire.decoder import Complete, Incoming, Parser, Report, Write, ignore

BEGINNING = re.compile(rb"[A-Z]+ \S+ HTTP/1\.")
SUCCESS = re.compile(rb"HTTP/1\.[01] (?!202)2")
REFUSAL = re.compile(rb"HTTP/1\.[01] (?!408|429)[34]")
"""A timeout or an exhausted quota may come after the write."""


class HttpDecoder:
    """`put_path` is the path of the bench's own writes, such as ``/kv/{key}``, if they use a method other than GET.

    Without it, even a GET may write.
    """

    def __init__(self, report: Report, put_path: str) -> None:
        self._report = report
        self._put_path = put_path
        self._parser = httptools.HttpRequestParser(self)
        self._target = b""
        self._body = bytearray()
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
                self._complete(Outcome.OK if SUCCESS.match(chunk) else Outcome.FAILED)
                self._complete = ignore

    # Callbacks of httptools

    def on_url(self, part: bytes) -> None:
        self._target += part

    def on_body(self, part: bytes) -> None:
        self._body += part

    def on_message_complete(self) -> None:
        write = self._write_of(self._parser.get_method().decode(), self._target.decode(), bytes(self._body))
        self._complete = self._report(write) if write else ignore
        self._target = b""
        self._body.clear()

    def _write_of(self, method: str, target: str, body: bytes) -> Write | None:
        if (self._put_path and method in ("GET", "HEAD")) or etcd.READS.fullmatch(target):
            return None
        if found := etcd.WRITES.fullmatch(target):
            return etcd.write_in_json(found[1], body)
        command = f"{method} {target.partition('?')[0]}"
        before, has_key, after = self._put_path.partition("{key}")
        found = re.match(rf"{re.escape(before)}([^?&]+?){re.escape(after)}([?&].*)?$", target)
        if not has_key or not found:
            return Write(command)
        key, options = found.groups()
        is_plain = not options and "/" not in key  # Either may reach further keys, as ?recurse does.
        return Write(command, (unquote(key),), is_understood=is_plain, is_plain=is_plain)
