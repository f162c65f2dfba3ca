"""A file that can be reverted to its content at its last sync."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import shutil
import stat
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from pathlib import Path

from faults.disk.chunk_file import CHUNK_BYTES, Chunk, ChunkFile, StoredChunk
from faults.disk.data_loss import TornWrite

SECTOR_BYTES = 512
"""The unit that a disk writes atomically. Correct programs such as etcd rely on it."""
BLOCK_BYTES = 4096
"""The unit in which ext4 allocates space."""
STAT_BLOCK_BYTES = 512
"""The unit of `st_blocks`."""
WHOLE_FILE = range(1 << 62)
"""The span of a sync that has no range. Compare it by identity."""
SMALL_BYTES = 64 << 10
"""The size up to which copying a whole file costs less than looking for its holes."""
ZEROS = bytes(CHUNK_BYTES)
EMPTY_BLOCK = bytes(BLOCK_BYTES)
CACHESTAT = 451
"""The syscall number of cachestat(2) on all architectures (Linux 6.5)."""

Tear = Callable[[Sequence[int]], Sequence[int]]
"""Selects, from the ascending offsets of a file's unsynced sectors, those that have reached the disk."""


class TrackedFile:
    """A file or folder with a saved copy of its synced content. Raises OSError if `path` cannot be opened.

    It is held open, so that it can be restored after deletion and no other file reuses its inode.
    """

    def __init__(self, path: Path) -> None:
        # Without O_NONBLOCK, opening a FIFO would wait for a writer.
        self.descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        with contextlib.suppress(OSError):  # Readahead would turn preallocated space into data for SEEK_DATA.
            os.posix_fadvise(self.descriptor, 0, 0, os.POSIX_FADV_RANDOM)
        self.copy_is_stale = False
        """Whether the file was synced after the last copy."""
        self.is_too_large = False
        self.is_synchronous = False
        """Whether some writes to it are durable without a sync, as with O_SYNC."""
        self.bypass = ""
        """The interface, such as O_DIRECT, by which unsynced data may have reached the disk."""
        self.sync_failed = False
        self.had_name = False
        """False for an O_TMPFILE file, which may get a name later."""
        self.may_be_preallocated = False
        """Whether blocks of zeros may be reserved but never written, as after `fallocate`."""
        self.size = 0
        """The size at the last sync."""
        self.allocated_bytes = 0
        """The space that the file is known to have on the disk."""
        self.torn: TornWrite | None = None
        """The torn write that the last `revert` left, if any."""
        self._zeros_from: int | None = None
        self._synced_mtime_ns = 0
        self.memory_bytes = 0
        """The space that the copy takes, in memory or in a `ChunkFile`."""
        self._chunks: dict[int, Chunk] = {}
        """The synced content by offset. The rest is zeros."""

    @property
    def path(self) -> Path:
        """A path that leads to the file even after its removal."""
        return Path(f"/proc/self/fd/{self.descriptor}")

    def record_sync(self, info: os.stat_result, span: range = WHOLE_FILE) -> None:
        """Record a sync of the bytes `span`, given the file's stat result. Call `copy` to save the content."""
        self.size = min(info.st_size, max(self.size, span.stop))
        self._synced_mtime_ns = info.st_mtime_ns
        self.copy_is_stale = True
        self.sync_failed = False
        if span is WHOLE_FILE:
            self.allocated_bytes = STAT_BLOCK_BYTES * info.st_blocks

    def copy(self, max_bytes: int, span: range = WHOLE_FILE, into: ChunkFile | None = None) -> None:
        """Save the file's bytes `span` for a power loss to restore. The copy goes to `into`, or else stays in memory.

        If the file has more than `max_bytes` of data, set `is_too_large` instead.
        """
        lengths = data_spans(self.descriptor, self.size)
        chunks = {} if span is WHOLE_FILE else dict(self._chunks)
        self.is_too_large = sum(lengths.values()) > max_bytes
        if not self.is_too_large:
            for base, length in lengths.items():
                start = max(0, span.start - base)
                stop = min(length, span.stop - base)
                if start < stop:
                    content = self._reread_chunk(chunks.pop(base, b""), base, start, stop)
                    if not ZEROS.startswith(content):
                        chunks[base] = self._store_chunk(content, base, into) if into else content
        self._chunks = chunks
        self.copy_is_stale = False  # Only now, because a full disk can fail the copy.
        self.memory_bytes = sum(map(len, chunks.values()))

    def _reread_chunk(self, old: Chunk, base: int, start: int, stop: int) -> bytes:
        """Return `old`, the saved chunk at file offset `base`, with its slice ``[start:stop]`` reread from the file."""
        new = os.pread(self.descriptor, stop - start, base + start)
        return old[:start].ljust(start, b"\0") + new + old[stop:]

    def _store_chunk(self, content: bytes, base: int, file: ChunkFile) -> StoredChunk:
        old = self._chunks.get(base)
        if isinstance(old, StoredChunk) and len(old) == len(content) and old[:] == content:
            return old
        return file.store(content)

    def adopt_synced_content(self, other: TrackedFile) -> None:
        self.size = other.size
        self._synced_mtime_ns = other._synced_mtime_ns
        self._chunks = other._chunks
        self.is_too_large = other.is_too_large

    def resize_copy(self, size: int) -> None:
        """Truncate or zero-pad the saved copy that a power loss restores. The real file does not change."""
        self.size = size
        self._chunks = {base: chunk for base, chunk in self._chunks.items() if base < size}
        last = size - size % CHUNK_BYTES
        if last in self._chunks:
            self._chunks[last] = self._chunks[last][: size - last]

    def extend_without_data(self, size: int) -> None:
        """Pad the synced content with zeros up to `size`, as if an append's size had reached the disk but no data."""
        self._zeros_from = self.size
        self.resize_copy(size)

    def has_delayed_allocation(self, info: os.stat_result) -> bool:
        """Return whether the file has new data that ext4 has not yet given disk blocks, given its stat result."""
        return STAT_BLOCK_BYTES * info.st_blocks > self.allocated_bytes or (not self.size and info.st_size > 0)

    def has_new_blocks(self, info: os.stat_result, span: range) -> bool:
        """Return whether a sync of the bytes `span` changes the size, or writes a block for the first time."""
        if info.st_size != self.size and (span.stop > self.size or self.size % BLOCK_BYTES):
            return True
        if not (self.may_be_preallocated or self.has_delayed_allocation(info)):
            return False
        if self.copy_is_stale or self.is_too_large:
            return True
        lengths = data_spans(self.descriptor, info.st_size)
        return any(self._fills_empty_block(base, length, span) for base, length in lengths.items())

    def _fills_empty_block(self, base: int, length: int, span: range) -> bool:
        """Return whether the chunk at file offset `base` has data in a block of `span` that was synced as zeros."""
        old = self._read_synced(base, round_up(length, BLOCK_BYTES))
        starts = range(0, length, BLOCK_BYTES)
        empty = [start for start in starts if old.startswith(EMPTY_BLOCK, start) and base + start in span]
        if not empty:
            return False
        first = empty[0]
        new = os.pread(self.descriptor, length - first, base + first).ljust(len(old) - first, b"\0")
        return not all(new.startswith(EMPTY_BLOCK, start - first) for start in empty)

    def is_opened_by(self, descriptor: Path) -> bool:
        """Return whether `descriptor`, an entry of /proc/PID/fd, has this file open for writing."""
        with contextlib.suppress(OSError):
            return bool(descriptor.lstat().st_mode & stat.S_IWUSR) and descriptor.samefile(self.path)
        return False

    def restore(self, path: Path) -> None:
        """Create `path` as a copy of the file's present content, even if it was deleted, or as an empty folder."""
        with writable(path.parent):
            if self.path.is_dir():
                path.mkdir(stat.S_IMODE(self.path.stat().st_mode))
            else:
                shutil.copy2(self.path, path)

    def has_changed(self) -> bool:
        """Return whether the size or modification time differs from that at the last sync."""
        info = os.fstat(self.descriptor)
        return info.st_size != self.size or (info.st_size > 0 and info.st_mtime_ns != self._synced_mtime_ns)

    def is_unchanged_since(self, before: os.stat_result) -> bool:
        info = os.fstat(self.descriptor)
        return (info.st_size, info.st_ctime_ns) == (before.st_size, before.st_ctime_ns)

    def has_grown(self) -> bool:
        return os.fstat(self.descriptor).st_size > self.size

    def has_dirty_pages(self) -> bool:
        """Return whether the page cache has unwritten data of this file. Always False before Linux 6.5."""
        whole_file = (ctypes.c_uint64 * 2)()  # struct cachestat_range
        pages = (ctypes.c_uint64 * 5)()  # struct cachestat
        result = ctypes.CDLL(None).syscall(CACHESTAT, self.descriptor, whole_file, pages, 0)
        _, dirty, *_ = pages
        return bool(result == 0 and dirty > 0)

    def revert(self, tear: Tear | None = None, *, keep_size: bool = False) -> int:
        """Restore the file's synced content, except in the sectors that `tear` selects. Return how many bytes are lost.

        With `keep_size`, lost appends become zeros instead of being cut off.
        """
        size = os.fstat(self.descriptor).st_size
        changed = self._changed_sectors()
        # No file system mixes the content from before a truncation with the content after it.
        kept = set(tear(changed)) if tear and size >= self.size else set()
        kept_ends = [min(size, offset + SECTOR_BYTES) for offset in kept]
        new_size = size if keep_size else max([self.size, *kept_ends])
        lost = [offset for offset in changed if offset not in kept and offset < new_size]
        overwritten = 0
        if lost or new_size != size:
            with writable(self.path), self.path.open("r+b", buffering=0) as file:
                for offset in lost:
                    old = self._read_synced(offset, min(SECTOR_BYTES, new_size - offset))
                    new = os.pread(self.descriptor, max(0, min(len(old), size - offset)), offset)
                    overwritten += _count_differences(new, old[: len(new)])
                    os.pwrite(file.fileno(), old, offset)
                if new_size != size:
                    file.truncate(new_size)
        self.torn = self._torn_write(changed, kept, size, new_size)
        return abs(size - new_size) + overwritten

    def _torn_write(self, changed: Sequence[int], kept: Collection[int], size: int, new_size: int) -> TornWrite | None:
        """Return the torn write if only some (`kept`) of the unsynced (`changed`) sectors survived, or else None."""
        synced_size = self.size if self._zeros_from is None else self._zeros_from
        if not changed or len(kept) == len(changed) or not (kept or synced_size < self.size):
            return None
        is_append = synced_size < size and changed[0] + SECTOR_BYTES > synced_size
        start = synced_size if is_append else changed[0]

        def new_bytes(sectors: Iterable[int]) -> int:
            return sum(min(size, offset + SECTOR_BYTES) - max(start, offset) for offset in sectors)

        return TornWrite(start, new_bytes(changed), new_bytes(kept), new_size)

    def _read_synced(self, offset: int, length: int) -> bytes:
        start = offset % CHUNK_BYTES
        return self._chunks.get(offset - start, b"")[start : start + length].ljust(length, b"\0")

    def _changed_sectors(self) -> list[int]:
        size = os.fstat(self.descriptor).st_size
        changed = []
        for base in sorted(self._chunks.keys() | data_spans(self.descriptor, size).keys()):
            length = min(CHUNK_BYTES, round_up(max(size - base, len(self._chunks.get(base, b""))), SECTOR_BYTES))
            new = os.pread(self.descriptor, length, base).ljust(length, b"\0")
            old = self._read_synced(base, length)
            if new == old:
                continue
            for start in range(0, length, SECTOR_BYTES):
                if new[start : start + SECTOR_BYTES] != old[start : start + SECTOR_BYTES]:
                    changed.append(base + start)
        return changed


@contextlib.contextmanager
def writable(path: Path) -> Iterator[None]:
    """Allow changes to a read-only file or folder, such as a sealed log segment, until the block ends."""
    mode = path.stat().st_mode
    path.chmod(mode | stat.S_IWUSR)
    try:
        yield
    finally:
        path.chmod(mode)


def round_up(size: int, unit: int) -> int:
    return size + -size % unit


def _count_differences(first: bytes, second: bytes) -> int:
    xor = int.from_bytes(first) ^ int.from_bytes(second)
    return len(first) - xor.to_bytes(len(first)).count(0)


def data_spans(file: int, size: int) -> dict[int, int]:
    """Map the offset of each non-empty `CHUNK_BYTES` chunk of a sparse file to its length without trailing holes."""
    if size <= SMALL_BYTES:
        return {0: size}
    spans = {}
    end = 0
    try:
        while end < size:
            start = os.lseek(file, end, os.SEEK_DATA)
            if start >= size:
                break
            end = min(size, os.lseek(file, start, os.SEEK_HOLE))
            for base in range(start - start % CHUNK_BYTES, end, CHUNK_BYTES):
                spans[base] = min(CHUNK_BYTES, end - base)
    except OSError as error:
        if error.errno != errno.ENXIO:  # Only a hole is left.
            raise
    return spans
