"""The disk of a real node: its folder, what is done to that between the node's lives, and what becomes of its saves."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from faults import processes
from faults.nodes import NodeState
from faults.power_loss import Lost, SyncTracker
from faults.syscalls import SyscallInterceptor


def spoil(door: SyscallInterceptor | None, former: NodeState, state: NodeState) -> None:
    """Have the saves of who is behind this door be as `state` has them: they take longer, fail, or are its end. Nothing
    happens to who has no door."""
    if door is None:
        return
    door.extra_s = state.disk_latency_ms / 1000
    if state.fsync_fails != former.fsync_fails:
        door.fails_next = state.fsync_fails
    if state.strikes != former.strikes:
        door.kill_during_next_fsync(state.at_next_fsync)


class Disk:
    """The folder `data` of one node, which lies in the run's folder `root`. All is done while the node is down."""

    def __init__(self, data: Path, root: Path) -> None:
        self._data = data
        self._copy = data.with_name("data-copy")
        self._root = root
        self._synced = SyncTracker()
        """What the node's processes have made sure of."""
        self.incomplete = False
        """Whether files were taken from it; the node may refuse to start."""

    def wipe(self) -> None:
        processes.wipe(self._data, self._root)
        self._synced, self.incomplete = SyncTracker(), False

    def copy(self) -> None:
        """Keep a copy, in place of any former one."""
        processes.copy(self._data, self._copy, self._root)

    def restore(self) -> None:
        """Have it be as it was when it was copied."""
        processes.copy(self._copy, self._data, self._root)
        self._synced, self.incomplete = SyncTracker(), False
        self._synced.settle(self._data)

    def lose(self, files: Iterable[Path]) -> None:
        for file in files:
            file.unlink(missing_ok=True)
        self.incomplete = True

    def outlives(self, door: SyscallInterceptor | None) -> None:
        """The process behind this door has ended."""
        if door is not None:
            self._synced.outlived(door.synced)

    def lose_power(self) -> Lost:
        """Lose what was written and not synced, as far as that can be had."""
        return self._synced.discard_unsynced(self._data)
