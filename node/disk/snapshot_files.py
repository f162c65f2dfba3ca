"""Snapshot files, written atomically.

`<term>-<index>.snap` holds a JSON header line (metadata, size, checksum) followed by the data. It is streamed to a
temporary file, fsynced and renamed, and then the folder is fsynced. A wrong checksum therefore means corruption, not a
crash, and the node falls back to the previous snapshot. The node keeps the newest `retention` snapshots, and all
log entries after the oldest of them.
"""

from __future__ import annotations

import hashlib
import logging
import mmap
import os
import re
from collections.abc import Iterable
from pathlib import Path

import msgspec

from node.raft import Snapshot, SnapshotMeta
from node.raft.snapshot import Data

FOLDER = "snapshots"
FORMAT = 1
CHECKSUM_BYTES = 16
"""The blake2b digest size; must match `Snapshot.checksum`."""
MAX_SIZE = 2**63 - 1
NAME = re.compile(r"[0-9]+-([0-9]+)\.snap")

log = logging.getLogger(__name__)


class Header(msgspec.Struct, forbid_unknown_fields=True):
    format: int
    meta: SnapshotMeta
    size: int
    checksum: str


_DECODER = msgspec.json.Decoder(Header)


class SnapshotFiles:
    """The snapshots of one node. Raises OSError when the disk fails; the caller must then stop.

    `write` may be called from any thread; everything else belongs to one thread.
    """

    def __init__(self, folder: Path, *, retention: int) -> None:
        assert retention >= 1
        self.folder = folder / FOLDER
        self._retention = retention
        self._kept: list[SnapshotMeta] = []
        self.damaged: list[Path] = []
        self.folder.mkdir(exist_ok=True)
        for draft in self.folder.glob("*.draft"):
            draft.unlink()

    @property
    def fallback_index(self) -> int | None:
        """The index of the oldest snapshot. The log after it must be kept, in case newer snapshots are damaged.

        None while there are fewer than `retention` snapshots: the node then falls back to replaying the whole log.
        """
        return self._kept[0].index if len(self._kept) >= self._retention else None

    def load(self) -> list[Snapshot]:
        """Return the intact snapshots, oldest first. Rename damaged ones and log a warning."""
        snapshots = []
        for path in sorted(self.folder.iterdir(), key=_index_of):
            if NAME.fullmatch(path.name):
                try:
                    snapshots.append(_read(path))
                except ValueError as error:
                    renamed = path.with_suffix(".damaged")
                    path.replace(renamed)
                    self.damaged.append(renamed)
                    log.warning("%s is damaged (%s); falling back to the previous snapshot", path, error)
        self._kept = [snapshot.meta for snapshot in snapshots]
        return snapshots

    def write(self, meta: SnapshotMeta, data: Iterable[Data]) -> Snapshot:
        """Stream a snapshot to disk, fsync it, and return it memory-mapped."""
        path = self._path(meta)
        draft = path.with_suffix(f".{os.urandom(4).hex()}.draft")
        with draft.open("wb") as file:
            file.write(_encode_header(meta, 0, ""))
            size, checksum = 0, hashlib.blake2b(digest_size=CHECKSUM_BYTES)
            for chunk in data:
                size += file.write(chunk)
                checksum.update(chunk)
            file.seek(0)
            file.write(_encode_header(meta, size, checksum.hexdigest()))
            file.flush()
            os.fsync(file.fileno())
        draft.rename(path)
        sync_folder(self.folder)
        return _read(path)

    def keep(self, meta: SnapshotMeta) -> None:
        """Register a written snapshot, and delete the oldest ones beyond `retention`."""
        kept = [other for other in self._kept if other.index != meta.index]
        self._kept = sorted([*kept, meta], key=lambda snapshot: snapshot.index)
        while len(self._kept) > self._retention:
            self._path(self._kept.pop(0)).unlink(missing_ok=True)

    def _path(self, meta: SnapshotMeta) -> Path:
        return self.folder / f"{meta.term}-{meta.index}.snap"


def _encode_header(meta: SnapshotMeta, size: int, checksum: str) -> bytes:
    """Encode the header at a fixed width, so that it can be overwritten once size and checksum are known."""
    widest = Header(FORMAT, meta, MAX_SIZE, "0" * 2 * CHECKSUM_BYTES)
    return msgspec.json.encode(Header(FORMAT, meta, size, checksum)).ljust(len(msgspec.json.encode(widest))) + b"\n"


def _index_of(path: Path) -> int:
    match = NAME.fullmatch(path.name)
    return int(match.group(1)) if match else 0


def _read(path: Path) -> Snapshot:
    """Memory-map a snapshot file. Raises ValueError if it does not match its header."""
    with path.open("rb") as file:
        line = file.readline(1024 * 1024)
        try:
            header = _DECODER.decode(line)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise ValueError(f"invalid snapshot header: {error}") from error
        mapped = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
    snapshot = Snapshot(header.meta, memoryview(mapped)[len(line) :])
    if (header.format, header.size, header.checksum) != (FORMAT, len(snapshot.data), snapshot.checksum):
        raise ValueError("size or checksum does not match the header")
    return snapshot


def sync_folder(folder: Path) -> None:
    """Fsync a folder, which makes renames in it durable."""
    handle = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(handle)
    finally:
        os.close(handle)
