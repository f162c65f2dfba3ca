"""The key-value store plus a digest of the applied entries, for comparing servers. Does no I/O.

The same entries produce the same state, results and snapshot bytes, both live and in simulation.
"""

from __future__ import annotations

import hashlib
import io
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import TypeVar

import msgspec

from node.machine.kv import Command, KeyValueStore, Result, Session, Value
from node.raft import Entry, EntryKind
from node.raft.snapshot import Data

T = TypeVar("T")

FORMAT = 1
ROWS_PER_LINE = 500
"""Encoding a line holds the GIL, for about half a millisecond at this size."""


class SnapshotHeader(msgspec.Struct, forbid_unknown_fields=True):
    """The first line of a snapshot; lines of values and then lines of sessions follow."""

    format: int
    digest: str
    values: int
    sessions: int


_HEADER = msgspec.json.Decoder(SnapshotHeader)
_VALUES = msgspec.json.Decoder(list[tuple[str, Value]])
_SESSIONS = msgspec.json.Decoder(list[tuple[str, Session]])


@dataclass(frozen=True)
class FrozenState:
    """A point-in-time copy of the key-value store and the log digest: the content of a snapshot."""

    store: KeyValueStore
    digest: bytes

    def lines(self) -> Iterator[bytes]:
        """Serialize the state as JSON lines. Deterministic, and safe while the state machine keeps running."""
        values, sessions = self.store.items(), self.store.sessions()
        yield msgspec.json.encode(SnapshotHeader(FORMAT, self.digest.hex(), len(values), len(sessions))) + b"\n"
        yield from _encode_rows(values)
        yield from _encode_rows(sessions)

    def encode(self) -> bytes:
        return b"".join(self.lines())

    @classmethod
    def decode(cls, data: Data) -> FrozenState:
        """Decode the output of `encode`. Raises ValueError for invalid data."""
        try:
            lines = iter(io.BytesIO(data))
            header = _HEADER.decode(next(lines, b""))
            if header.format != FORMAT:
                raise ValueError(f"it has format {header.format}, not {FORMAT}")
            digest = bytes.fromhex(header.digest)
            store = KeyValueStore(
                _decode_rows(lines, header.values, _VALUES),
                _decode_rows(lines, header.sessions, _SESSIONS),
            )
        except (msgspec.MsgspecError, ValueError) as error:
            raise ValueError(f"invalid key-value snapshot: {error}") from error
        if (len(store), len(store.sessions()), next(lines, None)) != (header.values, header.sessions, None):
            raise ValueError(f"invalid key-value snapshot: contents do not match the header ({header.values} values)")
        return cls(store, digest)


class StateMachine:
    """A server's key-value store, with a digest of the applied log entries. Other threads may only read `store`."""

    def __init__(self, store: type[KeyValueStore] = KeyValueStore) -> None:
        self.store = store()
        self.digest = bytes(8)
        """A hash chain over all applied entries."""
        self.outcomes: Counter[tuple[str, str]] = Counter()
        """Command counts by kind and outcome since the process started."""

    def apply(self, entry: Entry) -> Result | None:
        """Apply `entry` and return its result, or None if it is not a command."""
        self.digest = _extend_digest(self.digest, entry)
        if entry.kind is not EntryKind.COMMAND:
            return None
        command = Command.decode(entry.data)
        result = self.store.apply(entry.index, command)
        self.outcomes[command.kind, result.status] += 1
        return result

    def freeze(self) -> FrozenState:
        return FrozenState(self.store.copy(), self.digest)

    def restore(self, frozen: FrozenState) -> None:
        """Replace the state atomically, taking ownership of `frozen`."""
        self.store.replace(frozen.store)
        self.digest = frozen.digest


def _encode_rows(rows: Iterable[tuple[str, T]]) -> Iterator[bytes]:
    rows = iter(rows)
    while batch := list(islice(rows, ROWS_PER_LINE)):
        yield msgspec.json.encode(batch) + b"\n"


def _decode_rows(
    lines: Iterator[bytes], count: int, decoder: msgspec.json.Decoder[list[tuple[str, T]]]
) -> Iterator[tuple[str, T]]:
    for line in islice(lines, -(-count // ROWS_PER_LINE)):
        yield from decoder.decode(line)


def _extend_digest(digest: bytes, entry: Entry) -> bytes:
    header = b"%s:%d:%d:%s:" % (digest, entry.index, entry.term, entry.kind.value.encode())
    return hashlib.blake2b(header + entry.data, digest_size=8).digest()
