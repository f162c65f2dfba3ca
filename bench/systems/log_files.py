"""Log files that a program writes, followed as `tail -F` does."""

import contextlib
import glob
import io
import os
from collections.abc import Iterator, Sequence
from pathlib import Path

CHUNK_BYTES = 1 << 20
COMPARED_BYTES = 256
"""The length of the tail that is compared to detect truncation. The size alone misses it if the file has regrown."""


class LogFiles:
    """Follows the files in `folder` that match `patterns`, except `excluded`, from their current end.

    Files may appear later, and may be rotated or truncated.
    """

    def __init__(self, patterns: Sequence[str], folder: Path, excluded: Path) -> None:
        self._patterns = patterns
        self._folder = folder
        self._excluded = excluded
        self.unmatched = list(patterns)
        """The wildcards that have not matched any file yet."""
        self._files: dict[int, io.FileIO] = {}
        """Keyed by inode. A file stays open, so that its last lines are read after it was renamed or deleted."""
        self._last_read: dict[int, bytes] = {}
        self._open_new()
        for inode, file in self._files.items():
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - COMPARED_BYTES))
            self._last_read[inode] = file.readall()

    def read(self) -> Iterator[tuple[int, bytes]]:
        """Yield (file descriptor, chunk) for the bytes written since the last read. A file may yield several chunks."""
        self._open_new()
        for inode, file in self._files.items():
            last = self._last_read.get(inode, b"")
            stored = os.pread(file.fileno(), len(last), file.tell() - len(last))
            if stored != last:  # The file was truncated.
                file.seek(0)
                self._last_read[inode] = b""
            while data := file.read(CHUNK_BYTES):
                self._last_read[inode] = data[-COMPARED_BYTES:]
                yield file.fileno(), data

    def close(self) -> None:
        for file in self._files.values():
            file.close()

    def _open_new(self) -> None:
        for pattern in self._patterns:
            for name in glob.glob(pattern, root_dir=self._folder, recursive=True):  # noqa: PTH207
                with contextlib.suppress(FileNotFoundError):  # It was just rotated.
                    self._open_if_new(self._folder / name)
                self.unmatched = [other for other in self.unmatched if other != pattern]

    def _open_if_new(self, path: Path) -> None:
        if not path.is_file() or path == self._excluded:
            return
        inode = path.stat().st_ino
        if inode not in self._files:
            self._files[inode] = io.FileIO(path)
