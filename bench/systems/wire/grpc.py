"""gRPC without TLS: the frames of HTTP/2 (RFC 9113), as far as they name a method and carry its request."""

import re
import struct
from typing import NamedTuple, NoReturn

import hpack

from bench.core.operations import Outcome
from bench.systems.wire import etcd
from bench.systems.wire.decoder import Complete, Incoming, Parser, Report, Write

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
BEGINNING = re.compile(rb"PRI \* HTTP/2")
DATA = 0
HEADERS = 1
CONTINUATION = 9
"""Types of frames."""
END_HEADERS = 0x4
PADDED = 0x8
PRIORITY = 0x20
"""Flags of frames."""
PRIORITY_BYTES = 5
FRAME_HEADER = struct.Struct("!3sBBI")
"""The length of the payload, the type, the flags and the stream."""
MESSAGE_HEADER = struct.Struct("!?I")
"""Whether a message is compressed, and its length."""


class Http2Frame(NamedTuple):
    type: int
    flags: int
    stream_id: int
    """Each stream carries one gRPC call."""
    payload: bytes


class GrpcDecoder:
    """Finds the writes on a gRPC connection to etcd. The outcome of a call that ends in an error stays unknown."""

    def __init__(self, report: Report) -> None:
        self._report = report
        self._headers = hpack.Decoder()
        self._incomplete: dict[int, tuple[str, bytearray]] = {}
        """The method and the bytes so far of each write whose request is still arriving."""
        self._pending: dict[int, tuple[Write, Complete]] = {}

    def parse_requests(self, stream: Incoming) -> Parser[NoReturn]:
        yield from stream.take(len(PREFACE))
        header_block = b""
        while True:
            frame = yield from _take_frame(stream)
            if frame.type in (HEADERS, CONTINUATION):
                header_block += frame.payload
                if frame.flags & END_HEADERS:
                    headers = dict(self._headers.decode(header_block, raw=True))
                    self._on_call(frame.stream_id, headers[b":path"].decode())
                    header_block = b""
            elif frame.type == DATA and frame.stream_id in self._incomplete:
                self._on_data(frame)

    def parse_responses(self, stream: Incoming) -> Parser[NoReturn]:
        while True:
            frame = yield from _take_frame(stream)
            if frame.type == DATA and frame.stream_id in self._pending:
                write, complete = self._pending.pop(frame.stream_id)
                message = _whole_message(frame.payload)
                has_failed = write.is_conditional and message and etcd.has_failed_in_protobuf(message)
                complete(Outcome.FAILED if has_failed else Outcome.OK)

    def _on_call(self, stream_id: int, path: str) -> None:
        if write := etcd.WRITES.fullmatch(path):
            self._incomplete[stream_id] = write[1], bytearray()
        elif etcd.MEMBER_REMOVE.fullmatch(path):
            self._pending[stream_id] = etcd.REMOVAL, self._report(etcd.REMOVAL)
        elif not etcd.READS.fullmatch(path):
            self._report(Write(path))  # It may be a stream of requests, so no response completes it.

    def _on_data(self, frame: Http2Frame) -> None:
        method, received = self._incomplete[frame.stream_id]
        received += frame.payload
        message = _whole_message(bytes(received))
        if message is not None:
            del self._incomplete[frame.stream_id]
            write = etcd.write_in_protobuf(method, message)
            self._pending[frame.stream_id] = write, self._report(write)


def _whole_message(received: bytes) -> bytes | None:
    """Return a gRPC message without its header, or None if a part is missing. Raises ValueError if it is compressed."""
    if len(received) < MESSAGE_HEADER.size:
        return None
    is_compressed, length = MESSAGE_HEADER.unpack_from(received)
    if is_compressed:
        raise ValueError("the message is compressed")
    message = received[MESSAGE_HEADER.size :]
    return message if len(message) >= length else None


def _take_frame(stream: Incoming) -> Parser[Http2Frame]:
    header = yield from stream.take(FRAME_HEADER.size)
    length, kind, flags, stream_id = FRAME_HEADER.unpack(header)
    payload = yield from stream.take(int.from_bytes(length))
    if kind in (DATA, HEADERS) and flags & PADDED:
        payload = payload[1 : len(payload) - payload[0]]
    if kind == HEADERS and flags & PRIORITY:
        payload = payload[PRIORITY_BYTES:]
    return Http2Frame(kind, flags, stream_id, payload)
