"""The protocol of ZooKeeper's clients (zookeeper.jute and ZooDefs.OpCode in its source)."""

import io
import re
import struct
from functools import partial
from typing import NoReturn

from bench.core.operations import Outcome
from bench.core.timeline import RequestEffect, value_digest
from bench.systems.wire.decoder import Complete, Incoming, Parser, Report, Write, as_key, combined_effect

BEGINNING = re.compile(rb"\0\0\0[\x2c\x2d]\0\0\0\0")
"""The start of a connect request: its length and the protocol version."""
FOUR_LETTER_READ = re.compile(rb"(conf|cons|envi|isro|mntr|ruok|srvr|stat)\s*$")
"""A command that is the only request of its connection."""
READS = frozenset((-11, 3, 4, 6, 8, 9, 11, 12, 13, 17, 18, 22, *range(100, 108)))
"""The operations that name no znode to write. The end of a session deletes only what it has created as ephemeral."""
WRITES = {1: "create", 15: "create", 2: "delete", 5: "setData"}
CHECK, MULTI = 13, 14
REFUSALS = frozenset((-101, -102, -103, -108, -110, -111))
"""No such znode, not authorized, wrong version, ephemeral parent, znode exists, and znode not empty."""
ANY_VERSION = -1
PERSISTENT = 0
SEQUENTIAL = (2, 3)
"""Create modes. A sequential mode appends a number to the name."""
INT = struct.Struct("!i")
REQUEST_HEADER = struct.Struct("!ii")
"""The request's xid and opcode."""
STEP_HEADER = struct.Struct("!i?i")
"""The header of each operation in a multi request: opcode, done flag and error code."""
REPLY_HEADER = struct.Struct("!iqi")
"""The reply's xid, zxid and error code."""


class ZooKeeperDecoder:
    """Finds the writes on a ZooKeeper connection. A znode's key is its path, with or without the leading slash."""

    def __init__(self, report: Report) -> None:
        self._report = report
        self._pending: dict[int, Complete] = {}

    def parse_requests(self, stream: Incoming) -> Parser[NoReturn]:
        yield from _take_packet(stream)  # The request for a session has no header.
        while True:
            packet = yield from _take_packet(stream)
            xid, operation = REQUEST_HEADER.unpack_from(packet)
            arguments = io.BytesIO(packet[REQUEST_HEADER.size :])
            if operation in WRITES:
                write = _single_write(WRITES[operation], arguments)
                complete = self._report(write)
                can_vanish = write.effect is RequestEffect.SET_OR_DELETE
                self._pending[xid] = partial(_complete_refusal, complete) if can_vanish else complete
            elif operation == MULTI:
                self._pending[xid] = self._report(_transaction(arguments))
            elif operation not in READS:
                self._pending[xid] = self._report(Write(f"operation {operation}"))

    def parse_responses(self, stream: Incoming) -> Parser[NoReturn]:
        yield from _take_packet(stream)
        while True:
            packet = yield from _take_packet(stream)
            xid, _, error = REPLY_HEADER.unpack_from(packet)
            complete = self._pending.pop(xid, None)
            if complete and (not error or error in REFUSALS):
                complete(Outcome.FAILED if error else Outcome.OK)


def _single_write(command: str, arguments: io.BytesIO) -> Write:
    write, mode_or_version = _read_operation(command, arguments)
    if command == "create" and mode_or_version in SEQUENTIAL:
        return write._replace(keys=(), ranges=tuple((f"{key}0", f"{key}:") for key in write.keys))  # ":" follows "9".
    if mode_or_version == (PERSISTENT if command == "create" else ANY_VERSION):
        return write._replace(plain_as="delete" if command == "delete" else "put")
    return write


def _transaction(arguments: io.BytesIO) -> Write:
    """Decode a `multi` request. If it creates ephemeral or sequential znodes, it counts as a write to any key."""
    keys: list[str] = []
    effects: set[RequestEffect] = set()
    digests: list[int] = []
    while True:
        operation, is_done, _ = STEP_HEADER.unpack(arguments.read(STEP_HEADER.size))
        if is_done:
            write = Write("multi", tuple(keys), effect=combined_effect(effects), digests=tuple(digests))
            return write._replace(is_understood=RequestEffect.SET_OR_DELETE not in effects)
        step, _ = _read_operation("check" if operation == CHECK else WRITES[operation], arguments)
        if operation != CHECK:
            keys += step.keys
            effects.add(step.effect)
            digests += step.digests


def _read_operation(command: str, arguments: io.BytesIO) -> tuple[Write, int]:
    """Read the arguments of one operation. Return its write, and its create mode or the version that it expects."""
    path = as_key(_read_bytes(arguments))
    digests = (value_digest(_read_bytes(arguments)),) if command in ("create", "setData") else ()
    if command == "create":
        for _ in range(_read_int(arguments)):  # Each entry of the ACL has permissions, a scheme and an ID.
            _read_int(arguments)
            _read_bytes(arguments)
            _read_bytes(arguments)
    mode_or_version = _read_int(arguments)
    effect = RequestEffect.DELETE if command == "delete" else RequestEffect.SET
    if command == "create" and mode_or_version != PERSISTENT:
        effect = RequestEffect.SET_OR_DELETE
    keys = (path.removeprefix("/"), path)
    return Write(command, keys, is_understood=True, effect=effect, digests=digests), mode_or_version


def _read_int(source: io.BytesIO) -> int:
    return int(INT.unpack(source.read(INT.size))[0])


def _read_bytes(source: io.BytesIO) -> bytes:
    return source.read(max(0, _read_int(source)))  # A length of -1 stands for null.


def _complete_refusal(complete: Complete, outcome: Outcome) -> None:
    """Record an ephemeral create's outcome only if it failed. A success stays unknown, as the znode can vanish."""
    if outcome is Outcome.FAILED:
        complete(outcome)


def _take_packet(stream: Incoming) -> Parser[bytes]:
    length = yield from stream.take(INT.size)
    return (yield from stream.take(int.from_bytes(length)))
