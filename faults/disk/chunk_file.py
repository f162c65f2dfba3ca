"""A temporary file for the synced content of a node's files, which would otherwise grow in the bench's memory."""

from __future__ import annotations

import errno
import itertools
import os
import tempfile
import weakref
from dataclasses import dataclass
from pathlib import Path

CHUNK_BYTES = 1 << 20
"""The unit in which files are copied and compared. A chunk of zeros takes no space."""


class ChunkFile:
    """An anonymous temporary file in `folder` that stores chunks of bytes. It is closed once nothing refers to it."""

    def __init__(self, folder: Path) -> None:
        self.file = tempfile.TemporaryFile(dir=folder, buffering=0)  # noqa: SIM115
        weakref.finalize(self, self.file.close)
        self._new_offsets = itertools.count(step=CHUNK_BYTES)
        self._free_offsets: list[int] = []

    def store(self, content: bytes) -> StoredChunk:
        """Write at most `CHUNK_BYTES` to a slot, which is reused once nothing refers to the result."""
        offset = self._free_offsets.pop() if self._free_offsets else next(self._new_offsets)
        chunk = StoredChunk(self, offset, len(content))
        weakref.finalize(chunk, self._free_offsets.append, offset)
        if os.pwrite(self.file.fileno(), content, offset) < len(content):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return chunk


@dataclass(frozen=True)
class StoredChunk:
    """Immutable bytes in a `ChunkFile`. Slicing, as in ``chunk[:10]``, reads them from the disk."""

    owner: ChunkFile
    offset: int
    length: int

    def __len__(self) -> int:
        return self.length

    def __getitem__(self, span: slice) -> bytes:
        start, stop, _ = span.indices(self.length)
        return os.pread(self.owner.file.fileno(), max(0, stop - start), self.offset + start)


Chunk = bytes | StoredChunk
