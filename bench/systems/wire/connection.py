"""Protocol detection and decoding for one connection of an external client, such as `curl`, to find its writes."""

import threading
from typing import NoReturn

from bench.systems.wire import grpc, http, resp, zookeeper
from bench.systems.wire.decoder import Decoder, Incoming, Parser, Report, Write
from bench.systems.wire.http_api import HttpApi


class DecodedConnection:
    """Decodes an external client's TCP connection, and passes each write request to `report`. Thread-safe.

    If the protocol is unknown, or after a parse error, each request is reported as a possible write to any key.
    """

    def __init__(self, report: Report, http_api: HttpApi) -> None:
        self._report = report
        self._http_api = http_api
        self._lock = threading.Lock()
        self._has_seen_bytes = False
        self._use(_UnknownProtocol(report))

    def on_request(self, chunk: bytes) -> None:
        with self._lock:
            if not self._has_seen_bytes:
                self._has_seen_bytes = True
                if zookeeper.FOUR_LETTER_READ.match(chunk):
                    return
                self._use(self._decoder_for(chunk))
            self._feed(self._requests, chunk)

    def on_response(self, chunk: bytes) -> None:
        with self._lock:
            self._has_seen_bytes = True  # In all known protocols, the client speaks first.
            self._feed(self._responses, chunk)

    def _decoder_for(self, first: bytes) -> Decoder:
        if grpc.BEGINNING.match(first):
            return grpc.GrpcDecoder(self._report)
        if http.BEGINNING.match(first):
            return http.HttpDecoder(self._report, self._http_api)
        if resp.BEGINNING.match(first):
            return resp.RespDecoder(self._report)
        if zookeeper.BEGINNING.match(first):
            return zookeeper.ZooKeeperDecoder(self._report)
        return _UnknownProtocol(self._report)

    def _use(self, decoder: Decoder) -> None:
        self._requests = Incoming(decoder.parse_requests)
        self._responses = Incoming(decoder.parse_responses)

    def _feed(self, stream: Incoming, chunk: bytes) -> None:
        try:
            stream.feed(chunk)
        except Exception:  # noqa: BLE001  Arbitrary bytes can make a parser raise anything.
            self._use(_UnknownProtocol(self._report))
            self._report(Write())


class _UnknownProtocol:
    """The fallback decoder. It reports each request as a write to any key, whose outcome stays unknown."""

    def __init__(self, report: Report) -> None:
        self._report = report
        self._awaits_response = False

    def parse_requests(self, stream: Incoming) -> Parser[NoReturn]:
        while True:
            yield from stream.take_some()
            if not self._awaits_response:
                self._awaits_response = True
                self._report(Write())

    def parse_responses(self, stream: Incoming) -> Parser[NoReturn]:
        while True:
            yield from stream.take_some()
            self._awaits_response = False
