"""Decoding of HTTP/1 requests, to find the keys that they write."""

import re
import sys
from typing import NoReturn
from urllib.parse import unquote, unquote_plus

import httptools

from bench.core.operations import Leave, Outcome, Request
from bench.core.timeline import RequestEffect, value_digest
from bench.systems.wire import etcd
from bench.systems.wire.decoder import Complete, Incoming, Parser, Report, Write, ignore
from bench.systems.wire.http_api import HttpApi, HttpTemplate
from bench.workloads.key_value.requests import Get, WriteRequest

BEGINNING = re.compile(rb"[A-Z]+ \S+ HTTP/1\.")
SUCCESS = re.compile(rb"HTTP/1\.[01] (?!202)(2|30[123])")
REFUSAL = re.compile(rb"HTTP/1\.[01] (30[78]|(?!408|429)4)")
"""The statuses of a request without effect. Not 408 or 429: a timeout or an exhausted quota may follow the write."""
NOT_FOUND = re.compile(rb"HTTP/1\.[01] 404")
RECURSIVE = re.compile(r"\?recurs(e|ive)(=|=1|=[Tt]rue)?")


class HttpDecoder:
    """Finds the writes on an HTTP/1 connection, using the patterns in `api` and those of etcd's JSON gateway."""

    def __init__(self, report: Report, api: HttpApi) -> None:
        self._report = report
        self._api = api
        self._parser = httptools.HttpRequestParser(self)
        self._target = b""
        self._body = bytearray()
        self._last = Write()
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
                self._complete(Outcome.FAILED if self._has_failed(chunk) else Outcome.OK)
                self._complete = ignore

    def _has_failed(self, response: bytes) -> bool:
        if isinstance(self._last.request, Get) and NOT_FOUND.match(response):
            return False
        return bool(REFUSAL.match(response)) or (self._last.is_conditional and etcd.has_failed_in_json(response))

    # Callbacks of httptools

    def on_url(self, part: bytes) -> None:
        self._target += part

    def on_body(self, part: bytes) -> None:
        self._body += part

    def on_message_complete(self) -> None:
        write = self._write_of(self._parser.get_method().decode(), self._target.decode(), bytes(self._body))
        self._complete = self._report(write) if write else ignore
        self._last = write or Write()
        self._target = b""
        self._body.clear()

    def _write_of(self, method: str, target: str, body: bytes) -> Write | None:
        api = self._api
        command = f"{method} {target.partition('?')[0]}"
        if api.stop and api.stop.match(method, target, body) is not None:
            return Write(command, is_understood=True, effect=RequestEffect.STOP)
        if api.leave and (fields := api.leave.match(method, target, body)) is not None:
            member = fields.get("node:target", "")
            return Write(command, is_understood=True, effect=RequestEffect.REMOVE_MEMBER, member=member)
        if api.parse and (request := api.parse(method, target, body)):
            return _write_by_request(command, request)
        if (api.put and method in ("GET", "HEAD", "OPTIONS")) or etcd.READS.fullmatch(target):
            return None
        if found := etcd.WRITES.fullmatch(target):
            return etcd.write_in_json(found[1], body)
        if etcd.MEMBER_REMOVE.fullmatch(target):
            return etcd.REMOVAL
        write = _write_by_path(api.put, method, target, body) if api.put else Write()
        return write._replace(command=command)


def _write_by_request(command: str, request: Request) -> Write:
    write = Write(command, is_understood=True, effect=RequestEffect.NONE, request=request)
    if isinstance(request, Leave):
        return write._replace(effect=RequestEffect.REMOVE_MEMBER, member=request.node)
    if not isinstance(request, WriteRequest):
        return write
    if digests := tuple(value_digest(item.value.encode()) for item in request.items if item.value is not None):
        return write._replace(keys=request.objects, plain_as="put", effect=RequestEffect.SET, digests=digests)
    return write._replace(keys=request.objects, plain_as="delete", effect=RequestEffect.DELETE)


def _write_by_path(put: HttpTemplate, method: str, target: str, body: bytes) -> Write:
    before, has_key, after = put.path.partition("{key}")
    found = re.match(rf"{re.escape(before)}([^?&]*?){re.escape(after)}([?&].*)?$", target)
    if not has_key or not found or method not in (put.method, "DELETE"):
        return Write()
    quoted, options = found.groups()
    key = unquote_plus(quoted) if "?" in before else unquote(quoted)
    if method == "DELETE" and RECURSIVE.fullmatch(options or ""):
        return Write(ranges=((key, key + chr(sys.maxunicode)),), is_understood=True, effect=RequestEffect.DELETE)
    write = Write(keys=(key,))
    if method == "DELETE":
        write = write._replace(effect=RequestEffect.DELETE)
    elif not options and (fields := put.match_body(body)) is not None:  # Anything else may set a time to live.
        digests = (value_digest(fields["value"].encode()),) if "value" in fields else ()
        write = write._replace(effect=RequestEffect.SET, digests=digests)
    if options or "/" in quoted or not key:  # It may reach further keys.
        return write
    return write._replace(is_understood=True, plain_as="delete" if method == "DELETE" else "put")
