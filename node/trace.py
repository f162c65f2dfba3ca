"""The trace file: one JSON line for each event, such as a change of role, term, vote, commit index or membership.

All processes on a machine share the monotonic clock, so their traces merge in exact order. If `zero_s` is set, times
are relative to it and `monotonic_s` holds the raw reading.

Each line is written unbuffered before the node acts on it. A killed node therefore leaves an accurate trace, at worst
with a partial last line, and the next incarnation starts a new line. `node.raft.transitions` and `node.records` define
the records.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path

import msgspec

from node.raft.transitions import Transition

TIME_FIELDS = ("at_s", "until_s")


class Trace:
    """Appends a node's state changes to `file`, if given, as JSON lines timed from `zero_s`. Raises OSError."""

    def __init__(self, file: Path | None, zero_s: float = 0.0) -> None:
        self._encode = msgspec.json.Encoder().encode
        self._zero_s = zero_s
        self._stream = None if file is None else file.open("ab", buffering=0)
        if file is not None and _is_torn(file):
            self._write(b"\n")

    def write(self, records: Iterable[Transition]) -> None:
        if self._stream is not None:
            lines = b"".join(self._line(record) for record in records)
            if lines:
                self._write(lines)

    def _line(self, record: Transition) -> bytes:
        if not self._zero_s:
            return self._encode(record) + b"\n"
        fields = msgspec.structs.asdict(record)
        relative = {name: fields[name] - self._zero_s for name in TIME_FIELDS if fields.get(name) is not None}
        line = self._encode(msgspec.structs.replace(record, **relative))
        return line[:-1] + b',"monotonic_s":' + self._encode(record.at_s) + b"}\n"

    def _write(self, lines: bytes) -> None:
        """Write all of `lines`. A nearly full disk accepts a partial write and fails only on the next call."""
        assert self._stream is not None
        while lines:
            lines = lines[self._stream.write(lines) :]

    def close(self) -> None:
        if self._stream is not None:
            self._stream.close()


def _is_torn(file: Path) -> bool:
    """Return whether the file ends in a partial line, as after a kill or a full disk."""
    if not file.is_file():
        return False
    with file.open("rb") as stream:
        if not stream.seek(0, os.SEEK_END):
            return False
        stream.seek(-1, os.SEEK_END)
        return stream.read() != b"\n"
