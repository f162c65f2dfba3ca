"""A model of ext4's journal: metadata changes survive a power loss in order, up to the last commit.

One commit covers the whole file system. With default mount options, these cause one (tools/ext4 tests a real kernel):

* `sync`, a sync of any folder, and a timer of 5 s;
* `fsync` of a file that has changed in any way since the last commit;
* `fdatasync` or `msync` of a file with a new size or a block that was never written. An overwrite causes none.

ext4 also writes a file's data when it replaces another by a rename, and when it is closed after a truncation to zero
(auto_da_alloc).
"""

import contextlib
import copy
import os
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from faults.disk.folder_trees import remove
from faults.disk.own_files import OwnFiles, is_inside
from faults.disk.tracked_file import BLOCK_BYTES, SMALL_BYTES, WHOLE_FILE, TrackedFile, round_up, writable
from faults.unpatched import time

COMMIT_NS = 5 * 10**9
"""ext4's default interval between commits."""
MAX_CHANGES = 256
"""The limit on uncommitted changes, because each may hold a removed file open. Older ones count as committed."""
LATE_COMMIT_CHANCE = 0.25
"""The probability that the timer or another program commits more changes just before a power loss."""
CLOCK_REALTIME_COARSE = 5
"""The Linux clock ID of file timestamps."""


def file_clock_ns() -> int:
    """Return the current time on the coarse clock from which the kernel takes file timestamps."""
    return time.clock_gettime_ns(CLOCK_REALTIME_COARSE)


@dataclass
class PendingChange:
    """A metadata change, such as a rename, that the file system's journal has not committed yet.

    It is recorded before its syscall runs, so `undo` must also work if the syscall failed.
    """

    on_commit: Callable[[], object] = lambda: None
    undo: Callable[[], object] = lambda: None
    """Runs if the power fails before the commit."""
    resized: TrackedFile | None = None
    removed: dict[Path, TrackedFile] = field(default_factory=dict)
    at_ns: int = field(default_factory=file_clock_ns)
    before: os.stat_result | None = None
    """The file's stat result before a truncation."""

    def is_truncation_that_never_ran(self) -> bool:
        return self.resized is not None and self.before is not None and self.resized.is_unchanged_since(self.before)


class Journal:
    """A model of ext4's journal: the metadata changes that a power loss can still undo.

    It takes two callbacks: `track` returns a path's `TrackedFile`, and `write_back` marks its content as durable.
    It changes nothing outside `home`, the node's folder.
    """

    def __init__(
        self, home: Path, track: Callable[[Path], TrackedFile], write_back: Callable[[TrackedFile], None]
    ) -> None:
        self._home = home
        self.changes: list[PendingChange] = []
        self._track = track
        self._write_back = write_back
        self._committed_ns = 0
        self._rewritten: dict[TrackedFile, list[Path]] = {}
        """The files with a committed truncation to zero, each with its writable descriptors at the commit."""

    def files(self) -> set[TrackedFile]:
        """Return the files that the journal still refers to, which must therefore stay open."""
        files = set(self._rewritten)
        for change in self.changes:
            files.update(change.removed.values())
            if change.resized:
                files.add(change.resized)
        return files

    def record_creation(self, path: Path) -> None:
        def undo() -> None:
            if self._is_at_home(path):
                remove(path)

        if not os.path.lexists(path):
            self._add(PendingChange(undo=undo))

    def record_removal(self, path: Path) -> None:
        self._add(self._removal_change(path))

    def record_rename(self, source: Path, target: Path, max_bytes: int) -> None:
        """Record a rename that a power loss can undo. Save the data that ext4 flushes with it, up to `max_bytes`."""
        removal = self._removal_change(target)
        mode = source.lstat().st_mode

        def undo() -> None:
            if os.path.lexists(target) and not os.path.lexists(source) and self._is_at_home(source, target):
                # A sealed file is often made read-only after its rename.
                if not target.is_symlink() and target.stat().st_mode != mode and target in OwnFiles(self._home):
                    target.chmod(mode)
                with writable(source.parent), writable(target.parent):
                    target.rename(source)
                removal.undo()

        change = PendingChange(undo=undo, removed=removal.removed)
        if change.removed and source.is_file():
            file = self._track(source)
            info = os.fstat(file.descriptor)
            if file.has_delayed_allocation(info):  # auto_da_alloc writes its data, which is durable with the rename.
                written = copy.copy(file)
                written.record_sync(info)
                written.copy(max_bytes)
                change.resized = file
                change.on_commit = partial(file.adopt_synced_content, written)
                file.allocated_bytes = written.allocated_bytes
        self._add(change)

    def record_truncation(self, path: Path, size: int, descriptors: Path) -> None:
        """Record a coming truncation of the file to `size`. `descriptors` is the calling process's /proc/PID/fd."""
        file = self._track(path)
        before = path.stat()
        file.allocated_bytes = min(file.allocated_bytes, round_up(size, BLOCK_BYTES))

        def on_commit() -> None:
            if size != before.st_size:
                file.resize_copy(size)
            if not size:
                self._rewritten[file] = []
                with contextlib.suppress(OSError):  # The caller has exited.
                    self._rewritten[file] += filter(file.is_opened_by, descriptors.iterdir())

        self._add(PendingChange(on_commit, resized=file, before=before))

    def record_allocation(self, path: Path, end: int, *, grows: bool) -> None:
        """Record an `fallocate` up to the offset `end`. `grows` says whether the call also extends the file's size."""
        file = self._track(path)
        file.may_be_preallocated = True
        file.allocated_bytes = max(file.allocated_bytes, end)
        min_size = end if grows else 0
        self._add(PendingChange(lambda: file.resize_copy(max(file.size, min_size)), resized=file))

    def record_sync(self, file: TrackedFile, info: os.stat_result, span: range, *, data_only: bool) -> None:
        """Commit the journal if ext4 would when the bytes `span` are synced. `data_only` means fdatasync or msync.

        `info` is the file's stat result. Call this before updating the file's saved content.
        """
        if self._sync_commits(file, info, span, data_only=data_only):
            self.commit()
        if span is WHOLE_FILE:  # Otherwise the kill of a power loss would count as the close of a log.
            self._rewritten.pop(file, None)

    def _sync_commits(self, file: TrackedFile, info: os.stat_result, span: range, *, data_only: bool) -> bool:
        has_changed = info.st_ctime_ns >= self._committed_ns
        syncs_inode = not data_only or not file.size
        if (has_changed and syncs_inode) or self._is_resized(file):
            return True
        # Comparing a large file is slow, and matters only while changes wait.
        if info.st_size > SMALL_BYTES and not self.changes:
            return False
        return file.has_new_blocks(info, span)

    def record_exit(self) -> None:
        """After the node's exit, discard truncations that were recorded but never ran."""
        self.changes = [change for change in self.changes if not change.is_truncation_that_never_ran()]

    def commit(self) -> None:
        self._queue_closed_files()
        self._commit_oldest(len(self.changes))
        self._committed_ns = file_clock_ns()

    def run_timer(self) -> None:
        self._queue_closed_files()
        self._commit_oldest(self._count_until(file_clock_ns() - COMMIT_NS))

    def lose_power(self, rng: random.Random | None, committed_ns: int) -> list[PendingChange]:
        """Commit the changes that survive a power loss, and return the others for the caller to undo, newest first.

        Changes up to the time `committed_ns`, or older than `COMMIT_NS`, survive. With `rng`, a few more may survive.
        """
        if count := self._count_until(max(committed_ns, file_clock_ns() - COMMIT_NS)):
            self._commit_oldest(count)
        if self.changes and rng and rng.random() < LATE_COMMIT_CHANCE:
            self._commit_oldest(rng.randrange(len(self.changes)))
            self.changes.pop(0).on_commit()  # The commit follows this call at once, before any write or close.
        return self.changes[::-1]

    def _queue_closed_files(self) -> None:
        """Flush at the next commit each file that was truncated to zero and then closed, as auto_da_alloc does."""
        for file, descriptors in list(self._rewritten.items()):
            if descriptors and not any(map(file.is_opened_by, descriptors)):
                del self._rewritten[file]
                mark_as_closed = partial(self._rewritten.setdefault, file, [])
                self.changes.append(PendingChange(mark_as_closed, resized=file))

    def _is_at_home(self, *paths: Path) -> bool:
        """Return whether the names are still in the node's folder. A link may have replaced a folder above them."""
        return all(is_inside(path.parent, self._home) for path in paths)

    def _is_resized(self, file: TrackedFile) -> bool:
        return any(change.resized is file for change in self.changes)

    def _count_until(self, until_ns: int) -> int:
        return sum(change.at_ns <= until_ns for change in self.changes)

    def _add(self, change: PendingChange) -> None:
        self.changes.append(change)
        if len(self.changes) > MAX_CHANGES:
            self._commit_oldest(1)

    def _commit_oldest(self, count: int) -> None:
        """Commit the oldest `count` changes. Also flush the files that were truncated to zero and are now closed."""
        for _ in range(count):
            self.changes.pop(0).on_commit()
        for file, descriptors in list(self._rewritten.items()):
            if not descriptors and not self._is_resized(file):
                self._write_back(file)
                del self._rewritten[file]

    def _removal_change(self, path: Path) -> PendingChange:
        """Return a change whose `undo` restores the file, folder or symbolic link that is now at `path`."""
        link = path.readlink() if path.is_symlink() else None
        file = self._track(path) if not link and (path.is_file() or path.is_dir()) else None

        def undo() -> None:
            if os.path.lexists(path) or not self._is_at_home(path):
                return
            if link:
                path.symlink_to(link)
            elif file:
                file.restore(path)

        return PendingChange(undo=undo, removed={path: file} if file else {})
