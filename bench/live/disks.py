"""Disk faults of live nodes: faults of their calls while they run, and changes to their files between incarnations."""

from __future__ import annotations

import random
import stat
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

from bench.core.faults.base import Hits
from faults.disk.damage import Damaged, damage_file
from faults.disk.data_loss import DataLoss
from faults.disk.folder_trees import walk
from faults.disk.power_loss import SyncTracker
from faults.nodes import Damage, NodeState
from faults.processes import managed
from faults.syscalls.interceptor import SyscallInterceptor


def apply_disk_faults(interceptor: SyscallInterceptor | None, previous: NodeState, state: NodeState) -> None:
    """Fill the disk, or make fsync stall or fail, as `state` requires."""
    if interceptor is None:
        return
    if interceptor.space is not None:
        interceptor.space.is_full = state.disk_full
    interceptor.extra_s = state.disk_latency_ms / 1000
    if state.fsync_fails != previous.fsync_fails:
        interceptor.fails_next = state.fsync_fails


def power_loss_hits(node: str, loss: DataLoss, *, is_unused: bool) -> Hits:
    """Return the hits of a power loss. `is_unused` means that acknowledged writes changed no node's data folder."""
    hits = Hits(sum(loss.lost_bytes.values()) + len(loss.undone), "unsynced byte")
    if not loss.files or is_unused:
        found = "no file that the writes had changed" if loss.files else "no file"
        why = f"the power loss found {found} in the data folder of {node}; make the command keep all data in {{data}}"
        return hits._replace(missed=why, by_chance=not is_unused)
    for name, why in loss.skipped.items():
        return hits._replace(missed=f"the power loss had to skip the changed file {name} of {node}: {why}")
    return hits


class Disk:
    """A node's data folder inside the run folder `root`. Change it only while the node is down."""

    def __init__(self, synced: SyncTracker, root: Path) -> None:
        self.synced = synced
        self._data = synced.folder
        self._copy = self._data.with_name("data-copy")
        self._root = root
        self.hits: Counter[str] = Counter()
        """`SyscallInterceptor.hits` of all incarnations."""
        self.incomplete = False
        """Whether files were deleted, in which case the node may refuse to start."""

    def size_bytes(self) -> int:
        """Return the size of the data. The node may be running."""
        return sum(info.st_size for info in walk(self._data).values() if stat.S_ISREG(info.st_mode))

    def state(self) -> object:
        """Return the size and the time of the last write of each file. A backup keeps both."""
        return {path: (it.st_size, it.st_mtime_ns) for path, it in walk(self._data).items() if stat.S_ISREG(it.st_mode)}

    def wipe(self) -> None:
        managed.wipe(self._data, self._root)
        self.incomplete = False

    def back_up(self) -> None:
        """Back up the data, replacing any earlier copy."""
        managed.copy(self._data, self._copy, self._root)

    def restore(self) -> None:
        """Replace the data with the last copy."""
        managed.copy(self._copy, self._data, self._root)
        self.incomplete = False

    def delete_files(self, files: Iterable[Path]) -> None:
        for file in files:
            file.unlink(missing_ok=True)
        self.incomplete = True

    def damage(self, damage: Damage, pattern: str, rng: random.Random) -> Damaged | None:
        """Damage a matching file for good, so that no later power loss repairs it."""
        damaged = damage_file(self._data, damage, pattern, rng)
        self.synced.assume_synced()
        return damaged
