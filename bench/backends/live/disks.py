"""The data folders of live nodes, and the faults that change them while a node is down."""

import random
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path

from bench.backends.live.node import LiveNode
from bench.backends.live.state import LiveState
from bench.core.timeline import FileDamaged, UnsyncedDataLost, UntrackedSyscall, select
from faults.disk.damage import damage_file
from faults.disk.data_loss import DataLoss
from faults.disk.own_files import data_files, is_inside, require_inside
from faults.disk.sparse_files import copy_data
from faults.errors import UserError
from faults.kinds.mechanisms import Disks, Hits
from faults.nodes import Damage
from faults.processes import managed

COPY = "data-copy"
"""The folder for a backup of the data folder, next to the original."""
MAX_KEPT_BYTES = 16 << 20
"""The size limit for the copy of a file after a power loss. Copying more would delay the node's start."""


def power_loss_hits(node: str, loss: DataLoss, *, is_unused: bool) -> Hits:
    """Return how many unsynced bytes a power loss discarded and, if it missed the node's files, the reason.

    `is_unused` means that clients have written, but no node's data folder has changed.
    """
    hits = Hits(sum(loss.lost_bytes.values()) + len(loss.undone), "unsynced byte")
    if not loss.skipped and (not loss.files or is_unused):
        found = "no file that the writes had changed" if loss.files else "no file"
        why = f"the power loss found {found} in the data folder of {node}; make the command keep all data in {{data}}"
        return hits._replace(missed=why, by_chance=not is_unused)
    if loss.skipped:
        name, why = next(iter(loss.skipped.items()))
        return hits._replace(missed=f"the power loss had to skip the changed file {name} of {node}: {why}")
    return hits


class LiveDisks(Disks):
    """Disk faults on the data folders of `nodes`. `on_wipe` gets the node's name after each wipe."""

    restart: Callable[[str], None]
    """Restarts a node so that its writes are intercepted, which a full disk needs. Set when the cluster opens."""

    def __init__(self, state: LiveState, nodes: Mapping[str, LiveNode], on_wipe: Callable[[str], None]) -> None:
        self._nodes = nodes
        self._system = state.system
        self._plan = state.plan
        self._history = state.history
        self._timeline = state.timeline
        self._on_wipe = on_wipe
        self._recorded_syscalls: set[str] = set()

    def maintain(self) -> None:
        """Update the file copies kept for a power loss, and record syscalls that disk faults cannot track.

        Call this periodically.
        """
        for name, node in list(self._nodes.items()):
            node.synced.catch_up()
            for interface, effect in node.synced.untracked.copy().items():
                if interface not in self._recorded_syscalls:
                    self._recorded_syscalls.add(interface)
                    self._timeline.record(UntrackedSyscall(self._timeline.clock(), name, interface, effect))

    def compacts_after(self) -> int | None:
        return self._system.definition.compacts_after(self._plan)

    def state(self, node: str) -> dict[object, tuple[int, int]]:
        """Return (size, mtime in ns) of each file in the node's data folder, by path, to detect changes to its data."""
        files = data_files(self._nodes[node].plan.data).items()
        return {path: (file.st_size, file.st_mtime_ns) for path, file in files}

    def hits(self, node: str) -> Mapping[str, int]:
        return self._nodes[node].disk_hits.copy()

    def prepare_full_disk(self, node: str) -> None:
        live = self._nodes[node]
        live.plan = replace(live.plan, disk_can_fill=True)
        interceptor = live.interceptor if live.pid is not None else None
        if interceptor and interceptor.disk.space is None:
            self.restart(node)

    def expect_power_loss(self, node: str) -> None:
        self._nodes[node].synced.expect_power_loss()

    def discard_unsynced(self, node: str) -> Hits:
        synced = self._nodes[node].synced
        number = len(list(select(self._timeline, UnsyncedDataLost)))
        loss = synced.lose_power(random.Random(f"{self._plan.seed}/power loss/{number}"))
        self.maintain()
        at_s = self._timeline.clock()
        self._timeline.record(UnsyncedDataLost(at_s, node, synced.model, loss))
        self._keep_files(node, loss, at_s)
        has_writes = bool(self._history.writes)
        is_unused = has_writes and not any(other.synced.was_written() for other in self._nodes.values())
        if self._is_stateless(node) and not loss.files and not loss.skipped and not is_unused:
            return Hits(0, "unsynced byte")
        return power_loss_hits(node, loss, is_unused=is_unused)

    def _keep_files(self, node: str, loss: DataLoss, at_s: float) -> None:
        """Save the files that a power loss has changed in ``power-loss-<at_s>``, before the node repairs them."""
        plan = self._nodes[node].plan
        for name in loss.lost_bytes:
            if (plan.data / name).is_file():  # Its creation may have been lost too.
                copy_data(plan.data / name, plan.folder / f"power-loss-{at_s:.1f}" / name, MAX_KEPT_BYTES)

    def _is_stateless(self, node: str) -> bool:
        """Return whether the node may store nothing: it is a plain server, or only other roles store files."""
        if self._system.definition.is_one_server:
            return True
        stateful_roles = {role for other, role in self._system.definition.roles.items() if self.state(other)}
        return bool(stateful_roles) and self._system.definition.roles[node] not in stateful_roles

    def copy(self, node: str) -> None:
        data = self._nodes[node].plan.data
        managed.copy(data, data.with_name(COPY), data.parent)
        self.copied |= {node}

    def restore(self, node: str) -> None:
        data = self._nodes[node].plan.data
        self._record_linked_data(node)
        managed.copy(data.with_name(COPY), data, data.parent)

    def wipe(self, node: str) -> None:
        data = self._nodes[node].plan.data
        self._record_linked_data(node)
        managed.wipe(data, data.parent)
        self._on_wipe(node)

    def _record_linked_data(self, node: str) -> None:
        """Record it if the node has written through a symbolic link, so that its data outlasts its data folder."""
        synced = self._nodes[node].synced
        if any(synced.links_to_new_data()):
            synced.untracked["a link that leads out of {data}"] = "a wipe or an older disk leaves the files behind it"
            self.maintain()

    def prepare_deletion(self, node: str, kind: str) -> Callable[[], None]:
        def delete() -> None:
            for file in self._files_to_delete(node, kind):
                file.unlink(missing_ok=True)

        self._files_to_delete(node, kind)  # Refuse before the node is killed.
        return delete

    def _files_to_delete(self, node: str, kind: str) -> list[Path]:
        """Return the node's files of a kind. Raises UserError for an unknown kind, and as `require_inside` does."""
        plan = self._nodes[node].plan
        kinds = self._system.data_files(plan)
        if kind not in kinds:
            raise UserError(f"{node} has no files called {kind}; there are {', '.join(kinds)}")
        for file in kinds[kind]:
            if not is_inside(file.parent, plan.shared):
                require_inside(file.parent, plan.folder)
        return kinds[kind]

    def damage(self, node: str, damage: Damage, pattern: str) -> int:
        live = self._nodes[node]
        number = len(list(select(self._timeline, FileDamaged)))
        if pattern == "*" and self._system.definition.checksummed_files:
            pattern = self._system.definition.checksummed_files
        damaged = damage_file(live.plan.data, damage, pattern, random.Random(f"{self._plan.seed}/damage/{number}"))
        live.assume_synced()  # Otherwise a later power loss would repair the damage.
        if damaged is None:
            return 0
        self._timeline.record(FileDamaged(self._timeline.clock(), node, *damaged))
        return damaged.length
