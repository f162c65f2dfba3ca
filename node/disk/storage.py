"""Durable term, vote and log in one sqlite3 file, next to the files of `node.disk.snapshot_files`.

SQLite runs in WAL mode with synchronous=FULL, so a batch is durable when `save` returns. Checkpoints are explicit,
every `CHECKPOINT_BYTES`, because SQLite's automatic checkpoints swallow write and fsync errors.

The file is created under a temporary name and then renamed, so an empty or truncated file always means damage. The node
refuses to start from it, since it could vote twice in a term. An exclusive lock keeps two nodes from sharing a folder.

The stored log may begin anywhere at or before the newest snapshot; the `base` table has its start and the cluster ID.
Installing the leader's snapshot takes three crash-safe steps:

1. Persist the hard state, so that the snapshot's term never exceeds the node's.
2. Write the snapshot file.
3. Replace the log. After a crash just before this step, `load` completes it.
"""

from __future__ import annotations

import logging
import math
import os
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from itertools import chain
from pathlib import Path
from typing import NamedTuple

import msgspec

from node.disk.snapshot_files import SnapshotFiles, sync_folder
from node.raft import Configuration, Entry, EntryKind, HardState, Log, Snapshot, SnapshotMeta
from node.raft.snapshot import Data

FILE = "raft.db"
APPLICATION_ID = 0x52414654
SCHEMA = 2
MAX_ROWS_PER_INSERT = 64
"""Rows are batched because sqlite3 releases the GIL for each statement, and a busy node is slow to get it back."""
PAGE_BYTES = 4096
"""SQLite's default page size, and so the minimum that a transaction writes."""
CHECKPOINT_BYTES = 1000 * PAGE_BYTES
"""Approximate size limit of the write-ahead log."""

log = logging.getLogger(__name__)


class StorageError(Exception):
    """The data folder is unusable. The message names the file and a remedy."""


class Stored(NamedTuple):
    """The persistent state loaded at startup."""

    hard_state: HardState
    snapshot: Snapshot | None
    log: Log


Statement = tuple[str, Sequence[object]]
"""An SQL statement and its parameters."""


class _Base(NamedTuple):
    """Index and term of the entry just before the stored log, and the cluster ID."""

    after: int
    term: int
    cluster_id: str


class Storage:
    """The open database of one node. Raises StorageError if it is damaged, locked or owned by another node.

    After any other error (sqlite3.Error, OSError) the disk's contents are unknown, and the caller must stop.
    """

    def __init__(self, folder: Path, node_id: str, *, retention: int = 2) -> None:
        self.file = folder / FILE
        self._bytes_since_checkpoint = 0
        self._prepare_folder(folder)
        try:
            if not self.file.exists():
                self._create(node_id)
            self._connection = self._open(self.file)
            self._check(node_id)
            (self._last_index,) = self._connection.execute("SELECT IFNULL(MAX(idx), 0) FROM entries").fetchone()
            self._snapshots = SnapshotFiles(folder, retention=retention)
        except sqlite3.OperationalError as error:
            if "locked" in str(error):
                raise StorageError(f"{self.file} is in use by another process; is the node running already?") from error
            raise self._damaged(str(error)) from error
        except (sqlite3.Error, ValueError) as error:
            raise self._damaged(str(error)) from error
        except OSError as error:
            raise StorageError(f"{self.file} cannot be used: {error}") from error

    def load(self) -> Stored:
        """Load the persistent state.

        Raises StorageError if the log has a gap or a decreasing term, if the snapshot is from another cluster, or if
        the log is compacted and no intact snapshot covers the missing entries.
        """
        hard_state = HardState(*self._connection.execute("SELECT current_term, voted_for FROM hard_state").fetchone())
        base = self._base()
        stored_log = self._load_log(base)
        if stored_log.last_term > hard_state.current_term:
            raise self._damaged(
                f"the persisted term is {hard_state.current_term}, but an entry has term {stored_log.last_term}"
            )
        snapshot = self._load_snapshot(base, hard_state)
        if snapshot is not None and not stored_log.has(snapshot.meta.index, snapshot.meta.term):
            log.info("finishing the installation of the snapshot at %d", snapshot.meta.index)
            self._replace_log(snapshot, ())
            stored_log = Log(base_index=snapshot.meta.index, base_term=snapshot.meta.term)
        return Stored(hard_state, snapshot, stored_log)

    def save(self, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        """Persist `hard_state` and `entries`, replacing stored entries from the first new index on.

        Raises sqlite3.Error on failure, after which the caller must stop.
        """
        changes: list[Statement] = []
        if hard_state is not None:
            values = hard_state.current_term, hard_state.voted_for
            changes.append(("UPDATE hard_state SET current_term = ?, voted_for = ?", values))
        if entries and entries[0].index <= self._last_index:
            changes.append(("DELETE FROM entries WHERE idx >= ?", (entries[0].index,)))
        self._write([*changes, *_insert_statements(entries)], _size_of(entries))
        if entries:
            self._last_index = entries[-1].index

    def install(self, hard_state: HardState | None, snapshot: Snapshot, entries: Sequence[Entry]) -> Snapshot:
        """Persist the leader's snapshot, replace the log with `entries`, and return the snapshot memory-mapped."""
        if hard_state is not None:
            self.save(hard_state, ())
        stored = self._snapshots.write(snapshot.meta, [snapshot.data])
        self._replace_log(snapshot, entries)
        self._snapshots.keep(snapshot.meta)
        return stored

    def write_snapshot(self, meta: SnapshotMeta, data: Iterable[Data]) -> Snapshot:
        """Persist a local snapshot and return it memory-mapped. Safe on any thread.

        The owning thread must call `keep_snapshot` afterwards.
        """
        return self._snapshots.write(meta, data)

    def keep_snapshot(self, snapshot: Snapshot) -> int:
        """Register `snapshot`, delete obsolete ones, and return the index after which the log must be kept."""
        self._snapshots.keep(snapshot.meta)
        fallback = self._snapshots.fallback_index
        return self._base().after if fallback is None else fallback

    def compact(self, first_kept: int, *, at_most: int) -> bool:
        """Delete up to `at_most` log entries before index `first_kept`, and return whether more are left to delete."""
        base = self._base()
        last_deleted = min(first_kept - 1, base.after + at_most)
        if last_deleted <= base.after:
            return False
        cluster_id = base.cluster_id or self._cluster_id_in_log()
        (term,) = self._connection.execute("SELECT term FROM entries WHERE idx = ?", (last_deleted,)).fetchone()
        delete = ("DELETE FROM entries WHERE idx <= ?", (last_deleted,))
        set_base = _base_update(_Base(last_deleted, term, cluster_id))
        self._write([delete, set_base], self._stored_bytes(last_deleted))
        return last_deleted < first_kept - 1

    def close(self) -> None:
        self._connection.close()

    def _write(self, changes: Sequence[Statement], data_bytes: int) -> None:
        """Commit `changes` atomically, then checkpoint if due. `data_bytes` is the payload inserted or deleted."""
        if len(changes) > 1:
            changes = [("BEGIN IMMEDIATE", ()), *changes]
        with self._connection:
            for statement, values in changes:
                self._connection.execute(statement, values)
        self._bytes_since_checkpoint += PAGE_BYTES + data_bytes
        if self._bytes_since_checkpoint >= CHECKPOINT_BYTES:
            self._connection.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchone()
            self._bytes_since_checkpoint = 0

    def _stored_bytes(self, up_to: float = math.inf) -> int:
        query = "SELECT TOTAL(LENGTH(data)) FROM entries WHERE idx <= ?"
        (total,) = self._connection.execute(query, (up_to,)).fetchone()
        return int(total)

    def _base(self) -> _Base:
        return _Base(*self._connection.execute("SELECT idx, term, cluster_id FROM base").fetchone())

    def _load_log(self, base: _Base) -> Log:
        rows = self._connection.execute("SELECT idx, term, kind, data FROM entries ORDER BY idx")
        try:
            entries = (Entry(index, term, EntryKind(kind), data) for index, term, kind, data in rows)
            return Log(entries, base_index=base.after, base_term=base.term)
        except (AssertionError, ValueError) as error:
            raise self._damaged(str(error)) from error

    def _load_snapshot(self, base: _Base, hard_state: HardState) -> Snapshot | None:
        """Return the newest intact snapshot, after checking it against the log and the hard state."""
        snapshots = self._snapshots.load()
        snapshot = snapshots[-1] if snapshots else None
        if snapshot is None or snapshot.meta.index < base.after:
            if base.after:
                lost = ", ".join(str(path) for path in self._snapshots.damaged) or str(self._snapshots.folder)
                raise self._damaged(f"the log begins after entry {base.after} and no intact snapshot covers it: {lost}")
            return snapshot
        meta, cluster_id = snapshot.meta, base.cluster_id or self._cluster_id_in_log()
        if cluster_id and meta.configuration.cluster_id != cluster_id:
            raise self._damaged(
                f"the snapshot at {meta.index} in {self._snapshots.folder} belongs to cluster "
                f"{meta.configuration.cluster_id}, but the log to {cluster_id}"
            )
        if meta.term > hard_state.current_term:
            raise self._damaged(f"a snapshot of term {meta.term} where the current term is {hard_state.current_term}")
        if meta.index == base.after and meta.term != base.term:
            raise self._damaged(f"entry {base.after} has term {base.term}, but {meta.term} in its snapshot")
        return snapshot

    def _cluster_id_in_log(self) -> str:
        row = self._connection.execute(
            "SELECT data FROM entries WHERE kind = ? ORDER BY idx LIMIT 1", (EntryKind.CONFIGURATION.value,)
        ).fetchone()
        try:
            return Configuration.decode(row[0]).cluster_id if row else ""
        except msgspec.MsgspecError as error:
            raise self._damaged(f"invalid configuration entry: {error}") from error

    def _replace_log(self, snapshot: Snapshot, entries: Sequence[Entry]) -> None:
        meta = snapshot.meta
        set_base = _base_update(_Base(meta.index, meta.term, meta.configuration.cluster_id))
        changes = [("DELETE FROM entries", ()), set_base, *_insert_statements(entries)]
        self._write(changes, self._stored_bytes() + _size_of(entries))
        self._last_index = entries[-1].index if entries else 0

    def _prepare_folder(self, folder: Path) -> None:
        try:
            folder.mkdir(parents=True, exist_ok=True)
            probe = folder / f".writable-{os.getpid()}"
            probe.touch()
            probe.unlink()
        except OSError as error:
            raise StorageError(
                f"the data folder {folder} cannot be written ({error.strerror}); "
                "set KONSUL_RAFT_DATA_DIR to one that can"
            ) from error

    def _create(self, node_id: str) -> None:
        draft = self.file.with_suffix(f".new-{os.getpid()}")
        connection = sqlite3.connect(draft, isolation_level=None)
        # The draft is synced once, before it gets its name, so its statements need no journal and no syncs.
        connection.executescript(
            f"""
            PRAGMA journal_mode = OFF;
            PRAGMA synchronous = OFF;
            PRAGMA application_id = {APPLICATION_ID};
            PRAGMA user_version = {SCHEMA};
            CREATE TABLE node (id TEXT NOT NULL);
            CREATE TABLE hard_state (current_term INTEGER NOT NULL, voted_for TEXT);
            CREATE TABLE entries (
                idx INTEGER PRIMARY KEY, term INTEGER NOT NULL, kind TEXT NOT NULL, data BLOB NOT NULL
            );
            CREATE TABLE base (idx INTEGER NOT NULL, term INTEGER NOT NULL, cluster_id TEXT NOT NULL);
            INSERT INTO hard_state VALUES (0, NULL);
            INSERT INTO base VALUES (0, 0, '');
            """
        )
        connection.execute("INSERT INTO node VALUES (?)", (node_id,))
        connection.close()
        with draft.open("rb") as file:
            os.fsync(file.fileno())
        draft.rename(self.file)
        sync_folder(self.file.parent)

    def _open(self, file: Path) -> sqlite3.Connection:
        # The driver's thread saves, the main thread loads; never both at once.
        connection = sqlite3.connect(
            f"{file.absolute().as_uri()}?mode=rw", uri=True, isolation_level=None, timeout=2, check_same_thread=False
        )
        connection.execute("PRAGMA locking_mode = EXCLUSIVE")
        connection.execute("PRAGMA journal_mode = WAL")
        connection.execute("PRAGMA synchronous = FULL")
        connection.execute("PRAGMA fullfsync = ON")
        connection.execute("PRAGMA wal_autocheckpoint = 0")
        return connection

    def _check(self, node_id: str) -> None:
        (application,) = self._connection.execute("PRAGMA application_id").fetchone()
        (schema,) = self._connection.execute("PRAGMA user_version").fetchone()
        if (application, schema) != (APPLICATION_ID, SCHEMA):
            raise ValueError("it is not a database of this version of the node")
        (report,) = self._connection.execute("PRAGMA quick_check(1)").fetchone()
        if report != "ok":
            raise ValueError(report)
        ((owner,),) = self._connection.execute("SELECT id FROM node").fetchall()
        ((_, _),) = self._connection.execute("SELECT current_term, voted_for FROM hard_state").fetchall()
        ((_, _, _),) = self._connection.execute("SELECT idx, term, cluster_id FROM base").fetchall()
        if owner != node_id:
            raise StorageError(
                f"{self.file} belongs to node {owner}, not {node_id}; set KONSUL_RAFT_DATA_DIR to a folder of its own"
            )

    def _damaged(self, reason: str) -> StorageError:
        return StorageError(
            f"{self.file} is damaged ({' '.join(reason.split())}); the node refuses to start. "
            "Restore it, or move it away and let the node join again under a new id"
        )


def _size_of(entries: Sequence[Entry]) -> int:
    return sum(len(entry.data) for entry in entries)


def _base_update(base: _Base) -> Statement:
    return "UPDATE base SET idx = ?, term = ?, cluster_id = ?", base


def _insert_statements(entries: Sequence[Entry]) -> Iterator[Statement]:
    for first in range(0, len(entries), MAX_ROWS_PER_INSERT):
        group = entries[first : first + MAX_ROWS_PER_INSERT]
        values = [(entry.index, entry.term, entry.kind.value, entry.data) for entry in group]
        yield _insert_sql(len(group)), tuple(chain.from_iterable(values))


@cache
def _insert_sql(rows: int) -> str:
    return f"INSERT INTO entries VALUES {', '.join(['(?, ?, ?, ?)'] * rows)}"
