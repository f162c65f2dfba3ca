"""Power loss emulation: returns each file to its content at its last sync.

kill -9 leaves the page cache intact, so it cannot expose a server that acknowledges before it syncs. Here each sync
copies the file into memory, and a power loss writes the copy back. That works however the file was written.

A copy may be newer than the sync, because the kernel may write data back at any time, but it is never older. Where the
synced content is unknown, the file is left alone and reported, so a lost acknowledged write is always a real bug.

Copying a large file at each sync would slow the node, so copies have a budget. Beyond it a file falls behind, until it
is idle or a power loss is near (`SyncTracker.expect_power_loss`).
"""

from __future__ import annotations

import contextlib
import itertools
import math
import os
import random
import stat
import threading
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path

from faults.disk.data_loss import DataLoss, DiskModel
from faults.disk.folder_trees import Inode, inode_of, list_folder, rebuild, synced_tree, walk
from faults.disk.tracked_file import SECTOR_BYTES, SMALL_BYTES, Tear, TrackedFile
from faults.unpatched import time

MAX_BYTES = 512 << 20
"""The memory for the copies of one node's files."""
MAX_FILES = 8192
COPY_SHARE = 0.01
"""The share of a core that the copies of one node's larger files may take, after a burst of `COPY_BURST_S`."""
COPY_BURST_S = 0.2
CATCH_UP_S = 1.0
"""The longest time by which a power loss waits for the next sync of a file that is behind."""
PRUNE_S = 1.0
BLOCK_BYTES = 4096
LINK_LEADS_OUTSIDE = "it is a link that leads out of the data folder; keep the files themselves in {data}"


class SyncTracker:
    """The synced state of a node's data folder, through all its incarnations. Thread-safe; `close` it after use."""

    def __init__(self, folder: Path, model: DiskModel = "ext4", max_bytes: int = MAX_BYTES) -> None:
        self.folder, self.model = folder, model
        self._max_bytes, self._began_s = max_bytes, time.time() - 0.01  # The clock of files is coarse.
        self._lock = threading.RLock()
        self._files: dict[Inode, TrackedFile] = {}
        self._memory_bytes = 0
        self._behind: set[TrackedFile] = set()
        self._listings: dict[Inode, dict[str, Inode]] = {}
        self._renamed: dict[Inode, str] = {}
        """The latest new name in each folder since the folder's last sync."""
        self._replacements: set[TrackedFile] = set()
        """The files that have replaced others by a rename, while the node has synced nothing."""
        self._why_blind = ""
        self._stamps: dict[Path, tuple[int, int, int]] = {}
        """The state of the files when the node last started or exited."""
        self._was_written = self._has_synced = False
        self._budget_s, self._budget_at_s = COPY_BURST_S, time.monotonic()
        self._prune_at_s, self._prune_at_files = 0.0, 0

    def close(self) -> None:
        """Drop all records. Whatever the folder holds at the next start counts as synced."""
        with self._lock:
            for inode in list(self._files):
                self._drop(inode)
            self._renamed, self._stamps, self._why_blind, self._budget_s = {}, {}, "", COPY_BURST_S

    # What the node does. These methods raise OSError.

    def record_start(self) -> None:
        """Count as synced what has changed while the node was down: the syncs of other programs are invisible."""
        with self._lock:
            previous, self._stamps = self._stamps, self._read_stamps()
            self._sync_each(path for path, stamp in self._stamps.items() if previous.get(path) != stamp)

    def record_exit(self) -> None:
        with self._lock:
            for file in self._files.values():
                if file.sync_failed and not self._why_unknown(file):
                    file.revert()
            self._was_written, self._stamps = self.was_written(), self._read_stamps()

    def assume_synced(self) -> None:
        """Count the folder's present content as synced. The node may be running."""
        with self._lock:
            self._stamps, self._was_written, self._has_synced = self._read_stamps(), False, False
            self._sync_each(self._stamps)

    def was_written(self) -> bool:
        """Return whether the node has changed anything in the folder since `assume_synced`."""
        with self._lock:
            return self._was_written or (bool(self._stamps) and self._stamps != self._read_stamps())

    def record_sync_all(self) -> None:
        with self._lock:
            self._sync_each(walk(self.folder), is_budgeted=True)

    def record_sync(self, path: Path, *, is_budgeted: bool = True) -> None:
        """Record a sync of a file or folder. It may be outside the data folder, because it may move there."""
        with self._lock:
            info = path.stat()
            while is_budgeted and self._replacements:
                self.record_sync(self._replacements.pop().path, is_budgeted=False)
            if stat.S_ISDIR(info.st_mode):
                self._sync_folder(path, inode_of(info))
            elif stat.S_ISREG(info.st_mode):
                file = self._track(path, info)
                file.record_sync(info if self._files.get(inode_of(info)) is file else os.fstat(file.descriptor))
                self._behind.add(file)
                self._has_synced |= is_budgeted  # Only the node's own syncs have a budget.
                if is_budgeted and info.st_size > SMALL_BYTES:
                    self._copy_within_budget(file)
                else:
                    self._copy(file)

    def record_failed_sync(self, path: Path) -> bool:
        """Drop the file's unsynced data, as Linux does. Return False if that data is unknown until the next sync.

        The file keeps its size until the node exits, because the node may have mapped it.
        """
        with self._lock:
            if stat.S_ISREG((info := path.stat()).st_mode):
                if (file := self._track(path, info)).is_behind:
                    self.record_sync(path, is_budgeted=False)
                    return False
                if not self._why_unknown(file):
                    file.revert(keep_size=True)
                    file.sync_failed = True
            return True

    def record_bypass(self, path: Path, interface: str, *, is_durable: bool) -> None:
        """Record that writes to a file can reach the disk without a sync, by an interface such as O_DIRECT."""
        with self._lock:
            if stat.S_ISREG((info := path.stat()).st_mode):
                file = self._track(path, info)
                file.bypass, file.is_synchronous = interface, file.is_synchronous or is_durable

    def record_new_name(self, source: Path, target: Path, *, is_rename: bool) -> None:
        """Record a rename or link that is about to happen. Files from elsewhere may have been synced long ago."""
        with self._lock:
            root = self.folder.resolve()
            if target.parent.resolve().is_relative_to(root):
                if is_rename:
                    self._renamed[inode_of(target.parent.stat())] = target.name
                if not source.resolve().is_relative_to(root):
                    self._sync_each(path for path, info in walk(source).items() if inode_of(info) not in self._files)
                if is_rename and self.model == "ext4" and source.is_file() and target.is_file():
                    self._record_replacement(self._track(source, source.stat()), self._track(target, target.stat()))

    def _record_replacement(self, new: TrackedFile, old: TrackedFile) -> None:
        """Follow ext4's auto_da_alloc: a file that replaces another reaches the disk before the rename does.

        So the name has all of the new content or, as long as the node syncs nothing, the old content.
        """
        if not new.has_changed():
            return
        if self._has_synced or self._why_unknown(old):
            self.record_sync(new.path, is_budgeted=False)
        else:
            self._memory_bytes += old.memory_bytes - new.memory_bytes
            new.take_copy_of(old)
            self._replacements.add(new)

    def record_unknown_sync(self, why: str) -> None:
        """Record a sync of an unidentified file. The next power loss leaves all files alone."""
        self._why_blind = self._why_blind or why

    # Copies

    def catch_up(self) -> bool:
        """Copy the idle files that are behind, as the budget allows. Return whether none is left behind."""
        with self._lock:
            for file in list(self._behind):
                if not file.has_changed():
                    self._copy_within_budget(file)
            return not self._behind

    def expect_power_loss(self) -> None:
        """Copy at every sync from now on, and wait until the running node has no file that is behind."""
        with self._lock:
            self._budget_s = math.inf
        deadline_s = time.monotonic() + CATCH_UP_S
        while not self.catch_up() and time.monotonic() < deadline_s:
            time.sleep(0.005)

    def _copy_within_budget(self, file: TrackedFile) -> None:
        previous_s, self._budget_at_s = self._budget_at_s, time.monotonic()
        if self._budget_s < COPY_BURST_S:
            self._budget_s = min(COPY_BURST_S, self._budget_s + (self._budget_at_s - previous_s) * COPY_SHARE)
        if self._budget_s > 0:
            began_s = time.thread_time()
            self._copy(file)
            self._budget_s -= time.thread_time() - began_s

    def _copy(self, file: TrackedFile) -> None:
        others_bytes = self._memory_bytes - file.memory_bytes
        file.copy(self._max_bytes - others_bytes)
        self._memory_bytes = others_bytes + file.memory_bytes
        self._behind.discard(file)

    def _sync_each(self, paths: Iterable[Path], *, is_budgeted: bool = False) -> None:
        for path in paths:
            try:
                self.record_sync(path, is_budgeted=is_budgeted)
            except (FileNotFoundError, PermissionError):
                continue  # A power loss skips an unreadable file.
            except OSError as error:
                self.record_unknown_sync(str(error))

    def _sync_folder(self, path: Path, inode: Inode) -> None:
        self._renamed.pop(inode, None)
        if self.model == "posix":
            self._track(path, path.stat())
            entries = list_folder(path)
            self._listings[inode] = {name: inode_of(info) for name, info in entries.items()}
            for name, info in entries.items():
                with contextlib.suppress(FileNotFoundError, PermissionError):
                    self._track(path / name, info)

    def _track(self, path: Path, info: os.stat_result) -> TrackedFile:
        if (file := self._files.get(inode_of(info))) is None:
            self._prune()
            if len(self._files) >= MAX_FILES:
                raise OSError(f"the node has more than {MAX_FILES} files")
            new = TrackedFile(path)  # The path may lead to another file by now.
            if (file := self._files.setdefault(inode_of(os.fstat(new.descriptor)), new)) is not new:
                os.close(new.descriptor)
        file.had_name |= info.st_nlink > 0
        return file

    def _prune(self) -> None:
        """Drop the removed files that no power loss can bring back."""
        if time.monotonic() < self._prune_at_s and len(self._files) < self._prune_at_files:
            return
        listed = {inode for listing in self._listings.values() for inode in listing.values()}
        for inode, file in list(self._files.items()):
            if file.had_name and inode not in listed and not os.fstat(file.descriptor).st_nlink:
                self._drop(inode)
        self._prune_at_s, self._prune_at_files = time.monotonic() + PRUNE_S, min(MAX_FILES, 2 * len(self._files))

    def _drop(self, inode: Inode) -> None:
        file = self._files.pop(inode)
        self._memory_bytes -= file.memory_bytes
        self._behind.discard(file)
        self._replacements.discard(file)
        self._listings.pop(inode, None)
        os.close(file.descriptor)

    def _read_stamps(self) -> dict[Path, tuple[int, int, int]]:
        return {path: (info.st_ino, info.st_size, info.st_ctime_ns) for path, info in walk(self.folder).items()}

    # The power loss

    def lose_power(self, rng: random.Random | None = None) -> DataLoss:
        """Discard the unsynced data, of which `rng` lets some survive. The node must be down. Raises OSError."""
        # A node that syncs nothing loses everything. A lost write is better evidence than a node that does not start.
        tears = self.model == "posix" or self._has_synced
        tear = partial(any_blocks if self.model == "posix" else prefix, rng) if rng and tears else None
        with self._lock:
            self.record_start()
            found = walk(self.folder)
            present = {path: inode_of(info) for path, info in found.items()}
            wanted = synced_tree(present, self._listings) if self.model == "posix" and not self._why_blind else present
            loss = DataLoss(files=sum(stat.S_ISREG(info.st_mode) for info in found.values()))
            loss.skipped = dict.fromkeys(map(self._name, self._links_to_new_data()), LINK_LEADS_OUTSIDE)
            for path, inode in wanted.items():
                source = self._files[inode].path if inode in self._files else path
                if source.is_file():
                    self._discard_unsynced(source, self._name(path), tear, loss)
                elif self.model == "ext4" and inode in self._renamed:
                    loss.unsynced_renames.append(self._name(path / self._renamed[inode]))
            loss.undone = list(map(self._name, rebuild(present, wanted, self._files)))
            self._was_written |= bool(loss.lost_bytes)
            self.close()
            return loss

    def _links_to_new_data(self) -> Iterator[Path]:
        """Yield the symbolic links that lead out of the folder, to a regular file that has changed during the run."""
        root = self.folder.resolve()
        for link in (path for path in self.folder.rglob("*") if path.is_symlink() and path.exists()):
            if not (target := link.resolve()).is_relative_to(root):
                infos = walk(target).values() if target.is_dir() else [target.stat()]
                if any(stat.S_ISREG(info.st_mode) and info.st_mtime >= self._began_s for info in infos):
                    yield link

    def _discard_unsynced(self, path: Path, name: str, tear: Tear | None, loss: DataLoss) -> None:
        try:
            file = self._track(path, path.stat())
        except OSError as error:
            loss.skipped[name] = f"the bench cannot open it ({error.strerror or error})"
            return
        if file.is_behind and file.has_grown():
            self._copy(file)
        if file.is_too_large:
            loss.too_large.append(name)
        if why := self._why_unknown(file):
            if file.has_changed() and (file.has_dirty_pages() or not file.is_synchronous):
                loss.skipped[name] = why
        elif lost_bytes := file.revert(tear):
            loss.lost_bytes[name] = lost_bytes

    def _why_unknown(self, file: TrackedFile) -> str:
        """Return why the file's durable content is unknown, or "" if it is that of the copy."""
        if self._why_blind:
            return f"the bench could not follow a sync ({self._why_blind})"
        if file.bypass:
            return f"the bench cannot follow {file.bypass}; configure plain writes and fsync"
        if file.is_too_large:
            return f"it is too large to track; configure files of less than {self._max_bytes >> 20} MB in all"
        return "it was synced too often to copy; configure smaller files, or write less" if file.is_behind else ""

    def _name(self, path: Path) -> str:
        return str(path.relative_to(self.folder))


def prefix(rng: random.Random, sectors: Sequence[int]) -> Sequence[int]:
    """Select no sectors, or a prefix of at most half of them. More could let a node that never syncs pass.

    Scattered changes are lost as a whole: their offsets say nothing about the order in which they were written.
    """
    is_one_write = all(second - first == SECTOR_BYTES for first, second in itertools.pairwise(sectors))
    return sectors[: rng.randint(0, len(sectors) // 2)] if is_one_write and rng.random() < 2 / 3 else ()


def any_blocks(rng: random.Random, sectors: Sequence[int]) -> Sequence[int]:
    """Select the sectors of some blocks, but never of all."""
    blocks = [list(block) for _, block in itertools.groupby(sectors, lambda offset: offset // BLOCK_BYTES)]
    return [offset for block in rng.sample(blocks, rng.randrange(len(blocks) or 1)) for offset in block]
