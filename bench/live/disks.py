"""Disk faults of live nodes: fsync faults while they run, and changes to their files between incarnations."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable
from pathlib import Path

from faults.disk.power_loss import DataLoss, SyncTracker
from faults.nodes import NodeState
from faults.processes import managed
from faults.syscalls.interceptor import SyscallInterceptor


def apply_fsync_faults(interceptor: SyscallInterceptor | None, previous: NodeState, state: NodeState) -> None:
    """Make fsync stall, fail or kill the node, as `state` requires. Does nothing without an interceptor."""
    if interceptor is None:
        return
    interceptor.extra_s = state.disk_latency_ms / 1000
    if state.fsync_fails != previous.fsync_fails:
        interceptor.fails_next = state.fsync_fails
    if state.fsync_callbacks != previous.fsync_callbacks:
        interceptor.kill_during_next_fsync(state.at_next_fsync)


class Disk:
    """A node's `data` folder inside the run folder `root`. Change it only while the node is down."""

    def __init__(self, data: Path, root: Path) -> None:
        self._data = data
        self._copy = data.with_name("data-copy")
        self._root = root
        self._synced = SyncTracker()
        self.incomplete = False
        """Whether files were deleted, in which case the node may refuse to start."""

    def size_bytes(self) -> int:
        """Return the size of the data. The node may be running."""
        total = 0
        for folder, _, names in os.walk(self._data):
            for name in names:
                with contextlib.suppress(FileNotFoundError):
                    total += Path(folder, name).stat().st_size
        return total

    def wipe(self) -> None:
        managed.wipe(self._data, self._root)
        self._synced, self.incomplete = SyncTracker(), False

    def back_up(self) -> None:
        """Back up the data, replacing any earlier copy."""
        managed.copy(self._data, self._copy, self._root)

    def restore(self) -> None:
        """Replace the data with the last copy."""
        managed.copy(self._copy, self._data, self._root)
        self._synced, self.incomplete = SyncTracker(), False
        self.assume_synced()

    def delete_files(self, files: Iterable[Path]) -> None:
        for file in files:
            file.unlink(missing_ok=True)
        self.incomplete = True

    def assume_synced(self) -> None:
        """Let files that are never synced keep their present content at a power loss. The node may be running."""
        self._synced.mark_all_synced(self._data)

    def record_exit(self, interceptor: SyscallInterceptor | None) -> None:
        """Record what an exited process had fsynced."""
        if interceptor is not None:
            self._synced.merge(interceptor.synced)

    def lose_power(self) -> DataLoss:
        """Discard unsynced data where possible."""
        return self._synced.discard_unsynced(self._data)
