"""Power loss emulation: returns each file to its content at its last sync.

kill -9 leaves the page cache intact, so it cannot expose a server that acknowledges before it syncs. Here each sync
copies the file into memory, and a power loss writes the copy back. That works however the file was written.

A copy may be newer than the sync, because the kernel may write data back at any time, but it is never older. Where the
synced content is unknown, the file is left alone and reported, so a lost acknowledged write is always a real bug.

Copying a large file at each sync would slow the node, so copies have a budget. Beyond it a file falls behind, until it
is idle or a power loss is near (`SyncTracker.expect_power_loss`).
"""

import contextlib
import itertools
import math
import os
import random
import stat
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path

from faults import freezes, locks
from faults.disk.chunk_file import ChunkFile
from faults.disk.data_loss import DataLoss, DiskModel
from faults.disk.folder_trees import Inode, Tree, differences, inode_of, list_folder, rebuild, synced_tree, walk
from faults.disk.journal import Journal, file_clock_ns
from faults.disk.own_files import OwnFiles, is_inside
from faults.disk.tracked_file import BLOCK_BYTES, SECTOR_BYTES, SMALL_BYTES, WHOLE_FILE, Tear, TrackedFile, round_up
from faults.unpatched import time

MAX_BYTES = 512 << 20
"""The memory for the copies of one node's files."""
MAX_FILES = 8192
"""The limit on one node's tracked files, because each takes a descriptor."""
COPY_SHARE = 0.01
"""The fraction of a core available for copying one node's larger files, after a burst of `COPY_BURST_S`."""
COPY_BURST_S = 0.2
CATCH_UP_S = 1.0
"""The maximum time that a power loss waits for the next sync of a file whose copy is outdated."""
CATCH_UP_POLL_S = 0.005
PRUNE_S = 1.0
"""The minimum interval between scans for removed files, unless the number of files has doubled."""
FILE_CLOCK_LAG_S = 0.01
"""File timestamps advance in the kernel's ticks of up to 10 ms."""
TEAR_CHANCE = 2 / 3
"""The share of unsynced writes of which a prefix may survive."""
ZEROS_CHANCE = 0.2
"""The share of lost appends that leave zeros."""
LINK_LEADS_OUTSIDE = "it is a link that leads out of the data folder; keep the files themselves in {data}"
HAS_NAME_OUTSIDE = "it has a name outside the node's folder; copy files instead of linking them"


class SyncTracker:
    """A record of what a node has synced in its data folder, across restarts. Thread-safe; `close` it after use.

    The parent of the data folder is the node's folder. The tracker changes no file that has a name outside it.
    """

    def __init__(self, folder: Path, model: DiskModel = "ext4", max_bytes: int = MAX_BYTES) -> None:
        self.folder = folder
        self._home = folder.parent
        self.model = model
        self._max_bytes = max_bytes
        self._began_s = time.time() - FILE_CLOCK_LAG_S
        self._lock = locks.RLock()
        self._files: dict[Inode, TrackedFile] = {}
        self._memory_bytes = 0
        self._chunk_file: ChunkFile | None = None
        self._stale_files: set[TrackedFile] = set()
        self._listings: dict[Inode, dict[str, Inode]] = {}
        self._journal = Journal(self._home, self._track, self._write_back)
        self._sizes: dict[TrackedFile, int] = {}
        """Each file's size before the oldest uncommitted journal change."""
        self.untracked: dict[str, str] = {}
        """The I/O interfaces that the node has used and that escape some faults, each with the consequence."""
        self._tracking_error = ""
        """The error that made the tracker miss a sync. While it is set, the synced content of all files is unknown."""
        self._stamps: dict[Path, tuple[int, int, int]] = {}
        """Each file's inode, size and ctime when the node last started or exited."""
        self._was_written = False
        self._has_synced = False
        self._budget_s = COPY_BURST_S
        """The CPU time that is left for copies, as of `_budget_at_s`."""
        self._budget_at_s = time.monotonic()
        self._prune_at_s = 0.0
        self._prune_at_files = 0

    def close(self) -> None:
        """Close the tracked files and drop their records. The folder's content at the next start counts as synced."""
        with self._lock:
            for inode in list(self._files):
                self._drop(inode)
            self._stamps = {}
            self._tracking_error = ""
            self._budget_s = COPY_BURST_S
            self._journal = Journal(self._home, self._track, self._write_back)

    # The node's file operations. These methods raise OSError.

    def record_start(self) -> None:
        """Record the node's start. Files that other programs have changed since its last exit count as synced."""
        with self._lock:
            previous = self._stamps
            self._stamps = self._read_stamps()
            if previous != self._stamps:
                self._sync_each(path for path, stamp in self._stamps.items() if previous.get(path) != stamp)
                for file in self._files.values():
                    file.may_be_preallocated = True

    def record_exit(self) -> None:
        with self._lock:
            self._journal.record_exit()
            own = OwnFiles(self._home)
            for file in self._files.values():
                if file.sync_failed and not self._why_left_alone(file, own):
                    self._journal.commit()
                    file.revert()
            self._was_written = self.was_written()
            self._stamps = self._read_stamps()

    def assume_synced(self) -> None:
        """Count the folder's current content as synced. The node may be running."""
        with self._lock:
            self._stamps = self._read_stamps()
            self._was_written = False
            self._has_synced = False
            self._sync_each(self._stamps)

    def was_written(self) -> bool:
        """Return whether the node has changed its data folder since `assume_synced` declared all of it durable."""
        with self._lock:
            return self._was_written or (bool(self._stamps) and self._stamps != self._read_stamps())

    def record_sync_all(self) -> None:
        """Record a sync of the whole file system."""
        with self._lock:
            untracked = list(self._untracked_paths(self.folder))
            tracked = [file.path for file in self._files.values()]
            self._sync_each(untracked + tracked, is_budgeted=True)

    def record_sync(self, path: Path, span: range = WHOLE_FILE, *, data_only: bool = False) -> None:
        """Record a sync of a folder, or of a file's bytes `span`. `data_only` means fdatasync or msync.

        Paths outside the data folder are tracked too, because the node may move them into it.
        """
        with self._lock:
            info = path.stat()
            if stat.S_ISDIR(info.st_mode):
                self._sync_folder(path)
            elif stat.S_ISREG(info.st_mode):
                file = self._files.get(inode_of(info))
                if file is None or not file.had_name:
                    file = self._track(path)
                    info = os.fstat(file.descriptor)  # The path may lead to another file by now.
                self._journal.record_sync(file, info, span, data_only=data_only)
                if self.model == "posix":  # It has no journal that would keep the size from before an msync.
                    file.resize_copy(info.st_size)
                self._write_back(file, span, info, is_budgeted=True)

    def record_failed_sync(self, path: Path, span: range = WHOLE_FILE) -> bool:
        """Discard the file's unsynced data in the byte range `span`, as after a failed fsync.

        Linux does so once it evicts the pages. The size stays until the node exits, because the file may be mapped.
        Returns False, and lets this sync count as successful, if the saved synced content was outdated.
        """
        with self._lock:
            if not path.is_file():
                return True
            self._journal.commit()  # The failure must not undo a truncation.
            file = self._track(path)
            if file.copy_is_stale:
                self._write_back(file)
                return False
            if file.path not in OwnFiles(self._home):
                self.untracked["a file outside the node's folder"] = "a failed fsync discards none of its data"
            elif not self._why_unknown(file):
                file.revert(lambda sectors: [offset for offset in sectors if offset not in span], keep_size=True)
                file.sync_failed = span is WHOLE_FILE
            return True

    def record_bypass(self, path: Path, interface: str, *, is_durable: bool) -> None:
        """Record that writes to a file can reach the disk without a sync, by an `interface` such as O_DIRECT.

        `is_durable` means that they always do, as with O_SYNC. A power loss leaves the file's content alone.
        """
        with self._lock:
            if stat.S_ISREG(path.stat().st_mode):  # The caller needs the error for a file that does not exist yet.
                file = self._track(path)
                file.bypass = interface
                file.is_synchronous |= is_durable
                self.untracked[interface] = "such writes are never lost or torn, and have no crash points"

    def record_name(self, kind: str, paths: Sequence[Path]) -> None:
        """Record a syscall, such as the `kind` "rename", that is about to change a directory entry.

        `paths` are its resolved paths, with the destination last.
        """
        with self._lock:
            is_data = [path.is_relative_to(self.folder.resolve()) for path in paths]
            if is_data == [False, True]:  # Files from elsewhere may have been synced long ago.
                self.untracked["files that move into {data}"] = "they count as synced, even without an fsync"
                self._sync_each(self._untracked_paths(paths[0]))
            if self.model != "ext4" or not any(is_data):
                return
            self._record_sizes()
            if kind == "exchange" or (kind == "rename" and not all(is_data)):  # These cannot be undone.
                self._journal.commit()
            elif kind == "rename":
                self._journal.record_rename(paths[0], paths[1], self._max_bytes - self._memory_bytes)
            elif kind == "remove":
                self._journal.record_removal(paths[0])
            elif is_data[-1]:
                self._journal.record_creation(paths[-1])

    def record_size(self, kind: str, path: Path, size: int, descriptors: Path) -> None:
        """Record a syscall that is about to resize a file or preallocate space, up to `size` bytes.

        `kind` is "truncate", "allocate" or "reserve". `descriptors` is the calling process's /proc/PID/fd.
        """
        with self._lock:
            if self.model == "ext4" and path.is_file() and path.resolve().is_relative_to(self.folder.resolve()):
                self._record_sizes()
                if kind == "truncate":
                    self._journal.record_truncation(path, size, descriptors)
                else:
                    self._journal.record_allocation(path, size, grows=kind == "allocate")

    def _untracked_paths(self, root: Path) -> Iterator[Path]:
        return (path for path, info in walk(root).items() if inode_of(info) not in self._files)

    def _record_sizes(self) -> None:
        if not self._journal.changes:
            self._sizes = {file: os.fstat(file.descriptor).st_size for file in self._files.values()}

    def record_unknown_sync(self, why: str) -> None:
        """Record that the error `why` may have hidden an fsync. To be safe, the next power loss discards nothing."""
        self._tracking_error = self._tracking_error or why
        self.untracked["a call that the bench cannot track"] = f"the next power loss loses nothing ({why})"

    # Copies

    def copy_to_disk(self, folder: Path) -> None:
        """From now on, save synced content in a temporary file in `folder`, not in memory. Raises OSError."""
        with self._lock:
            self._chunk_file = ChunkFile(folder)

    def catch_up(self) -> bool:
        """Copy the synced files whose copy was postponed, if CPU time allows. Return whether none is left to copy."""
        with self._lock:
            self._journal.run_timer()
            for file in list(self._stale_files):
                if not file.has_changed():
                    self._copy_within_budget(file)
            return not self._stale_files

    def expect_power_loss(self) -> None:
        """Prepare for a power loss: wait up to `CATCH_UP_S` until all synced content is copied, at any CPU cost."""
        with self._lock:
            self._budget_s = math.inf
        freezes.poll(self.catch_up, CATCH_UP_S, CATCH_UP_POLL_S)

    def _write_back(
        self,
        file: TrackedFile,
        span: range = WHOLE_FILE,
        info: os.stat_result | None = None,
        *,
        is_budgeted: bool = False,
    ) -> None:
        """Save the bytes `span` as durable. With `is_budgeted`, postpone a large copy if CPU time is short.

        A caller that has the file's stat result passes it, because each syscall costs a wait for the GIL.
        """
        if file.copy_is_stale and span is not WHOLE_FILE:
            self.untracked["msync at a high rate"] = "some calls count as a sync of the whole file"
        if file.copy_is_stale or file.is_too_large:
            span = WHOLE_FILE
        file.record_sync(info or os.fstat(file.descriptor), span)
        self._stale_files.add(file)
        self._has_synced |= is_budgeted
        is_large = min(file.size, len(span)) > SMALL_BYTES
        if is_budgeted and is_large:
            self._copy_within_budget(file, span)
        else:
            self._copy(file, span)

    def _copy_within_budget(self, file: TrackedFile, span: range = WHOLE_FILE) -> None:
        now_s = time.monotonic()
        earned_s = (now_s - self._budget_at_s) * COPY_SHARE
        self._budget_at_s = now_s
        if self._budget_s < COPY_BURST_S:
            self._budget_s = min(COPY_BURST_S, self._budget_s + earned_s)
        if self._budget_s > 0:
            began_s = time.thread_time()
            self._copy(file, span)
            self._budget_s -= time.thread_time() - began_s

    def _copy(self, file: TrackedFile, span: range = WHOLE_FILE) -> None:
        others_bytes = self._memory_bytes - file.memory_bytes
        file.copy(self._max_bytes - others_bytes, span, self._chunk_file)
        if file.is_too_large:
            excess = f"more than {self._max_bytes >> 20} MB of files"
            self.untracked[excess] = "the largest files lose nothing in a power loss"
        self._memory_bytes = others_bytes + file.memory_bytes
        self._stale_files.discard(file)

    def _sync_each(self, paths: Iterable[Path], *, is_budgeted: bool = False) -> None:
        self._journal.commit()
        for path in paths:
            try:
                if path.is_dir():
                    self._sync_folder(path)
                elif path.is_file():
                    self._write_back(self._track(path), is_budgeted=is_budgeted)
            except (FileNotFoundError, PermissionError):
                continue  # A power loss skips an unreadable file.
            except OSError as error:
                self.record_unknown_sync(str(error))

    def _sync_folder(self, path: Path) -> None:
        self._journal.commit()
        if self.model == "posix":
            folder = self._track(path)
            inode = inode_of(os.fstat(folder.descriptor))
            entries = list_folder(path)
            self._listings[inode] = {name: inode_of(info) for name, info in entries.items()}
            for name in entries:
                with contextlib.suppress(FileNotFoundError, PermissionError):
                    self._track(path / name)

    def _track(self, path: Path) -> TrackedFile:
        """Return the tracked file at this path, opening it if it is new. Raises OSError, also beyond `MAX_FILES`."""
        info = path.stat()
        file = self._files.get(inode_of(info))
        if file is None:
            self._prune()
            if len(self._files) >= MAX_FILES:
                raise OSError(f"the node has more than {MAX_FILES} files")
            new = TrackedFile(path)
            inode = inode_of(os.fstat(new.descriptor))  # The path may lead to another file by now.
            file = self._files.setdefault(inode, new)
            if file is not new:
                os.close(new.descriptor)
        file.had_name |= info.st_nlink > 0
        return file

    def _prune(self) -> None:
        """Stop tracking the deleted files that no power loss can bring back."""
        if time.monotonic() < self._prune_at_s and len(self._files) < self._prune_at_files:
            return
        needed = self._journal.files()
        for listing in self._listings.values():
            needed.update(self._files[inode] for inode in listing.values() if inode in self._files)
        for inode, file in list(self._files.items()):
            if file.had_name and file not in needed and not os.fstat(file.descriptor).st_nlink:
                self._drop(inode)
        self._prune_at_s = time.monotonic() + PRUNE_S
        self._prune_at_files = min(MAX_FILES, 2 * len(self._files))

    def _drop(self, inode: Inode) -> None:
        file = self._files.pop(inode)
        self._memory_bytes -= file.memory_bytes
        self._stale_files.discard(file)
        self._listings.pop(inode, None)
        os.close(file.descriptor)

    def _read_stamps(self) -> dict[Path, tuple[int, int, int]]:
        return {path: (info.st_ino, info.st_size, info.st_ctime_ns) for path, info in walk(self.folder).items()}

    def _read_tree(self) -> Tree:
        return {path: inode_of(info) for path, info in walk(self.folder).items()}

    # The power loss

    def lose_power(self, rng: random.Random | None = None) -> DataLoss:
        """Discard the stopped node's unsynced data, and `close` the tracker. With `rng`, a random part may survive."""
        # A node that syncs nothing loses everything. A lost write is better evidence than a node that does not start.
        if self.model == "ext4" and not self._has_synced:
            rng = None
        with self._lock:
            self.record_start()
            current = self._read_tree()
            loss = DataLoss(files=sum(path.is_file() for path in current))
            loss.skipped = {self._relative_name(link): LINK_LEADS_OUTSIDE for link in self.links_to_new_data()}
            own = OwnFiles(self._home)
            if not is_inside(self.folder, self._home):
                loss.skipped = {"{data}": LINK_LEADS_OUTSIDE}
                left = current
            elif self.model == "ext4":
                left = self._lose_on_ext4(current, rng, own, loss)
            else:
                left = self._lose_on_posix(current, rng, own, loss)
            loss.undone = [self._relative_name(path) for path in differences(current, left)]
            self._was_written |= bool(loss.lost_bytes)
            self.close()
            return loss

    def _lose_on_posix(self, current: Tree, rng: random.Random | None, own: OwnFiles, loss: DataLoss) -> Tree:
        """Discard unsynced data and directory entries, add them to `loss`, and return the tree that is left."""
        wanted = current if self._tracking_error else synced_tree(current, self._listings)
        tear = partial(surviving_blocks, rng) if rng else None
        for path, inode in wanted.items():
            source = self._files[inode].path if inode in self._files else path
            if source.is_file():
                self._discard_unsynced(source, self._relative_name(path), tear, own, loss)
        rebuild(current, wanted, self._files)
        return wanted

    def _lose_on_ext4(self, current: Tree, rng: random.Random | None, own: OwnFiles, loss: DataLoss) -> Tree:
        """Discard unsynced data and uncommitted changes, add them to `loss`, and return the tree that is left."""
        lost = self._journal.lose_power(rng, self._assumed_commit_ns(own))
        for file in self._files.values():
            size = self._sizes.get(file, 0) if lost else file.path.stat().st_size
            has_unsynced_append = not file.copy_is_stale and size > file.size
            if rng and has_unsynced_append and rng.random() < ZEROS_CHANCE:
                file.extend_without_data(size_without_data(rng, file.size, size))
        tear = partial(surviving_prefix, rng) if rng and not lost else None  # A torn append needs a commit too.
        sources = [(self._relative_name(path), path) for path in current]
        root = self.folder.resolve()
        for change in lost:
            sources += [(str(path.relative_to(root)), file.path) for path, file in change.removed.items()]
        for name, source in sources:
            if source.is_file():
                self._discard_unsynced(source, name, tear, own, loss)
        for change in lost:
            change.undo()
        return self._read_tree()

    def _assumed_commit_ns(self, own: OwnFiles) -> int:
        """Return the time up to which journal changes count as committed, because undoing them might be wrong."""
        # A write or a sync that the bench has not seen may have committed the journal.
        times_ns = [file.path.stat().st_ctime_ns for file in self._files.values() if file.bypass]
        # A truncation of unknown content cannot be undone, so the changes before it must survive too.
        for change in self._journal.changes:
            if change.resized and self._why_left_alone(change.resized, own):
                times_ns.append(change.at_ns)
        return file_clock_ns() if self._tracking_error else max(times_ns, default=0)

    def links_to_new_data(self) -> Iterator[Path]:
        """Yield the symbolic links to data that has changed outside the folder, where no fault reaches it."""
        root = self.folder.resolve()
        links = (path for path in self.folder.rglob("*") if path.is_symlink() and path.exists())
        for link in links:
            target = link.resolve()
            if target.is_relative_to(root):
                continue
            infos = walk(target).values() if target.is_dir() else [target.stat()]
            if any(stat.S_ISREG(info.st_mode) and info.st_mtime >= self._began_s for info in infos):
                yield link

    def _discard_unsynced(self, path: Path, name: str, tear: Tear | None, own: OwnFiles, loss: DataLoss) -> None:
        try:
            file = self._track(path)
        except OSError as error:
            loss.skipped[name] = f"the bench cannot open it ({error.strerror or error})"
            return
        if file.copy_is_stale and file.has_grown():
            self._copy(file)
        if file.is_too_large:
            loss.too_large.append(name)
        if why := self._why_left_alone(file, own):
            if file.has_changed() and (file.has_dirty_pages() or not file.is_synchronous):
                loss.skipped[name] = why
            return
        lost_bytes = file.revert(tear)
        if lost_bytes:
            loss.lost_bytes[name] = lost_bytes
        if lost_bytes and file.torn:
            loss.torn[name] = file.torn

    def _why_left_alone(self, file: TrackedFile, own: OwnFiles) -> str | None:
        """Return why the file cannot be reverted, or None if it can."""
        return self._why_unknown(file) if file.path in own else HAS_NAME_OUTSIDE

    def _why_unknown(self, file: TrackedFile) -> str | None:
        """Return why the file's durable content is unknown, or None if it is known."""
        if self._tracking_error:
            return f"the bench could not track a sync ({self._tracking_error})"
        if file.bypass:
            return (
                f"the bench cannot track {file.bypass}; use plain writes and fsync, or leave out the fault power_loss"
            )
        if file.is_too_large:
            return f"it is too large to track; configure files of less than {self._max_bytes >> 20} MB in all"
        if file.copy_is_stale:
            return "it was synced too often to copy; configure smaller files, or write less"
        return None

    def _relative_name(self, path: Path) -> str:
        return str(path.relative_to(self.folder))


def surviving_prefix(rng: random.Random, sectors: Sequence[int]) -> Sequence[int]:
    """Return the offsets of the unsynced `sectors` that survive a power loss: a random prefix of at most half.

    Keeping more could let a node that never syncs pass.
    Scattered changes are lost as a whole: their offsets say nothing about the order in which they were written.
    """
    is_one_write = all(second - first == SECTOR_BYTES for first, second in itertools.pairwise(sectors))
    if is_one_write and rng.random() < TEAR_CHANCE:
        count = rng.randint(0, len(sectors) // 2)
        return sectors[:count]
    return ()


def size_without_data(rng: random.Random, synced: int, current: int) -> int:
    """Choose a file size between the sizes `synced` and `current`, for an append whose data was lost.

    The size stays within the last synced block, where ext4 commits it without waiting for the data.
    """
    end = min(current, round_up(synced, BLOCK_BYTES))
    sectors = rng.randint(1, BLOCK_BYTES // SECTOR_BYTES - 1)
    earlier = min(end, synced + SECTOR_BYTES * sectors)
    return rng.choice((end, earlier))


def surviving_blocks(rng: random.Random, sectors: Sequence[int]) -> Sequence[int]:
    """Return the offsets of the unsynced `sectors` that survive a power loss: random whole blocks, but never all."""
    blocks = [list(block) for _, block in itertools.groupby(sectors, lambda offset: offset // BLOCK_BYTES)]
    count = rng.randrange(len(blocks) or 1)
    return list(itertools.chain.from_iterable(rng.sample(blocks, count)))
