"""Faults of a node's process, disk, clock and address."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Annotated, ClassVar

import msgspec

from faults.errors import UserError
from faults.kinds.base import NODE, Fault, Handle, Milliseconds, Name, combined_hits
from faults.kinds.mechanisms import Hits, Mechanisms
from faults.nodes import DOWN, Damage, NodeState

CountHits = Callable[[], Hits]


def _on_node(missed: str = "") -> Hits:
    """Return the hits of a fault that either reaches its node or misses it."""
    return Hits(1, NODE, missed, by_chance=True)


class NodeFault(Fault, frozen=True):
    """A fault on nodes. Most subclasses need only `state` and `effect`; the others override `inject`."""

    NAMES: ClassVar[tuple[str, ...]] = ("node",)
    OUTLASTS_RESTART: ClassVar[bool] = False
    """Whether the fault stays active when a scenario or command restarts the node."""

    @property
    def effect(self) -> NodeState:
        """The fault's share in the node's state. The effects of overlapping faults add up."""
        raise NotImplementedError

    @contextmanager
    def inject(self, cluster: Mechanisms, node: str) -> Iterator[CountHits | None]:
        """Disturb one node until the block ends. The block's value, if any, counts the fault's hits."""
        # A fault that precedes all starts delays or accompanies the node's first one.
        starts = cluster.processes.starts
        is_hit, before = cluster.processes.exists(node) or not starts.total(), starts[node]
        missed = f"{node} was down when it was to be {self.state}; start it before this fault"
        with cluster.processes.faults.applied([node], self.effect):
            yield lambda: _on_node("" if is_hit or starts[node] > before else missed)

    def find_targets(self, nodes: Sequence[str], resolve: Callable[[str], str]) -> Sequence[str]:
        return list(dict.fromkeys(map(resolve, self.named())))

    def begin(self, cluster: Mechanisms, targets: Sequence[str]) -> Handle:
        with ExitStack() as on_error:
            blocks = {node: on_error.enter_context(ExitStack()) for node in targets}
            counters = {node: blocks[node].enter_context(self.inject(cluster, node)) for node in targets}
            on_error.pop_all()

        def end(nodes: Sequence[str]) -> None:
            for node in nodes:
                blocks[node].close()

        return Handle(end, lambda nodes: combined_hits(count() for node in nodes if (count := counters[node])))


class Stop(NodeFault, frozen=True):
    """A fault that stops nodes, and starts them when it ends."""

    effect = DOWN


class Crash(Stop, frozen=True):
    """A kill with SIGKILL. In a schedule, a crash at time 0 delays the node's first start."""

    node: Name
    during_fsync: bool = False
    """Whether to kill the node during its next fsync instead, if one happens while the fault is active.

    Some of the write's entries survive, but not its term and vote. None of it was acknowledged, so a correct node
    recovers.
    """

    @property
    def needs(self) -> tuple[str, ...]:
        return ("crash_during_fsync",) if self.during_fsync else ()

    @property
    def state(self) -> str:
        return "killed during its next fsync" if self.during_fsync else "killed"

    @contextmanager
    def inject(self, cluster: Mechanisms, node: str) -> Iterator[CountHits | None]:
        missed = f"{node} was not killed: it made no fsync in {{data}} meanwhile; check that its files are there"
        if self.during_fsync:
            with cluster.processes.killed_during_fsync(node) as was_killed:
                yield lambda: _on_node("" if was_killed() else missed)
        else:
            with super().inject(cluster, node) as count_hits:
                yield count_hits


class Shutdown(Stop, frozen=True):
    """A graceful stop, in which a leader may transfer leadership. A paused node is killed instead."""

    node: Name
    upgrade: bool = False
    """Whether the node restarts with the last version that the system's name lists."""

    BLOCKS: ClassVar[bool] = True

    kind = "shutdown"  # An upgrade counts once the new version has run.

    @property
    def needs(self) -> tuple[str, ...]:
        return ("upgrades",) if self.upgrade else ()

    @property
    def state(self) -> str:
        return "upgraded and shut down" if self.upgrade else "shut down"

    @contextmanager
    def inject(self, cluster: Mechanisms, node: str) -> Iterator[CountHits]:
        if self.upgrade:
            cluster.processes.set_version(node)
        if was_running := cluster.processes.is_running(node):
            cluster.processes.stop_gracefully(node)
        missed = f"{node} was down or paused when it was to be shut down; start or resume it before this fault"
        with super().inject(cluster, node):
            yield lambda: _on_node("" if was_running else missed)


class PowerLoss(Stop, frozen=True):
    """A simultaneous kill of nodes that also discards their unsynced writes. Its hits are the lost bytes.

    Unlike a kill, it is silent: peers and clients keep their half-open connections, and their packets are dropped.
    """

    nodes: Annotated[tuple[Name, ...], msgspec.Meta(min_length=1)]

    NAMES: ClassVar[tuple[str, ...]] = ("nodes",)
    NEEDS: ClassVar[tuple[str, ...]] = ("power_loss",)

    state = "without power"

    def begin(self, cluster: Mechanisms, targets: Sequence[str]) -> Handle:
        for node in filter(cluster.processes.is_running, targets):
            cluster.disks.expect_power_loss(node)
        cluster.processes.halt(targets)
        return super().begin(cluster, targets)

    @contextmanager
    def inject(self, cluster: Mechanisms, node: str) -> Iterator[CountHits]:
        with cluster.links.powered_off(node), super().inject(cluster, node):
            hits = cluster.disks.discard_unsynced(node)
            yield lambda: hits


class DiskLoss(Stop, frozen=True):
    """A kill that loses synced data: all of it, unless `older` or `without` is set. Raises UserError for both."""

    node: Name
    older: bool = False
    """Whether the node gets the data of the last `Cluster.copy_disk`."""
    without: str = ""
    """The only kind of files to lose: ``log`` or ``snapshots`` for the bundled node."""

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.older and self.without:
            raise UserError("older and without are mutually exclusive; choose one")

    @property
    def needs(self) -> tuple[str, ...]:
        return ("older_disk",) if self.older else ("lost_files",) if self.without else ()

    @property
    def state(self) -> str:
        if self.without:
            return f"left without its {self.without}"
        return f"left with {'an older copy of its' if self.older else 'an empty'} disk"

    @contextmanager
    def inject(self, cluster: Mechanisms, node: str) -> Iterator[CountHits]:
        lose_data = self._prepare(cluster, node)
        missed = f"{node} lost nothing when it was {self.state}; keep its files in {{data}}, and write first"
        with super().inject(cluster, node):
            before = cluster.disks.state(node)
            lose_data()
            hits = _on_node(missed if before is not None and before == cluster.disks.state(node) else "")
            yield lambda: hits

    def _prepare(self, cluster: Mechanisms, node: str) -> Callable[[], None]:
        """Return the function that loses the data. Raises ValueError for a missing copy or unknown files."""
        if self.without:
            return cluster.disks.prepare_deletion(node, self.without)
        if not self.older:
            cluster.processes.founders.discard(node)
        elif node not in cluster.disks.copied:
            raise ValueError(f"there is no copy of the disk of {node}; kill {node} and copy its disk first")
        return partial(cluster.disks.restore if self.older else cluster.disks.wipe, node)


class DamagedFile(Stop, frozen=True):
    """A kill, and silent damage to one of the node's files. Its hits are the damaged bytes.

    From then on the node may refuse to start, exit or lag, but it must not serve or spread wrong data. Raises UserError
    unless the nodes that were damaged in the whole run remain a minority of the members.
    """

    node: Name
    damage: Damage = Damage.FLIP
    file: str = "*"
    """A wildcard for the file's name or its path within the data folder. The seed chooses the file and the place."""

    NEEDS: ClassVar[tuple[str, ...]] = ("damaged_files",)

    @property
    def state(self) -> str:
        what = {Damage.FLIP: "a flipped bit in", Damage.ZERO: "a zeroed block in", Damage.TRUNCATE: "only the start of"}
        return f"left with {what[self.damage]} {'a file' if self.file == '*' else self.file}"

    @contextmanager
    def inject(self, cluster: Mechanisms, node: str) -> Iterator[CountHits]:
        with super().inject(cluster, node):
            size = cluster.disks.damage(node, self.damage, self.file)
            advice = f"{node} has no data in a file {self.file} within {{data}}; keep its files there, and write first"
            yield lambda: Hits(size, "byte", "" if size else advice, by_chance=self.file == "*")


class Pause(NodeFault, frozen=True):
    """A freeze with SIGSTOP."""

    node: Name

    state = "paused"
    effect = NodeState(paused=True)


class DiskFault(NodeFault, frozen=True):
    """A fault of the calls that a running node makes to its disk. Its hits are the affected calls."""

    node: Name

    COUNTER: ClassVar[str]
    """The key in `Disks.hits`."""
    ADVICE: ClassVar[str] = (
        "made no fsync meanwhile; write while the fault lasts, and make the system call fsync, fdatasync or msync"
    )

    @contextmanager
    def inject(self, cluster: Mechanisms, node: str) -> Iterator[CountHits | None]:
        before = cluster.disks.hits(node)

        def count_hits() -> Hits:
            calls = (cluster.disks.hits(node) or {}).get(self.COUNTER, 0) - (before or {}).get(self.COUNTER, 0)
            return Hits(calls, "call", "" if calls else f"{node} {self.ADVICE}", by_chance=True)

        with super().inject(cluster, node):
            yield None if before is None else count_hits


class SlowDisk(DiskFault, frozen=True):
    """Extra latency on every fsync."""

    latency_ms: Milliseconds

    COUNTER: ClassVar[str] = "slow"
    NEEDS: ClassVar[tuple[str, ...]] = ("slow_disk",)
    OUTLASTS_RESTART: ClassVar[bool] = True

    @property
    def state(self) -> str:
        return f"slowed by {self.latency_ms} ms per fsync"

    @property
    def effect(self) -> NodeState:
        return NodeState(disk_latency_ms=self.latency_ms)

    @property
    def delay_s(self) -> float:
        return self.latency_ms / 1000


class FullDisk(DiskFault, frozen=True):
    """ENOSPC for every call that needs more space for data. A node that exits is started when the fault ends."""

    COUNTER: ClassVar[str] = "full"
    ADVICE: ClassVar[str] = "needed no more space in {data} meanwhile; keep its files there, or let it preallocate less"
    NEEDS: ClassVar[tuple[str, ...]] = ("full_disk",)

    state = "out of disk space"
    effect = NodeState(disk_full=True)

    def begin(self, cluster: Mechanisms, targets: Sequence[str]) -> Handle:
        cluster.disks.prepare_full_disk(*targets)
        return super().begin(cluster, targets)


class FailedFsync(DiskFault, frozen=True):
    """An EIO from the node's next fsync, whose data is lost. A node that exits is started when the fault ends."""

    COUNTER: ClassVar[str] = "failed"
    NEEDS: ClassVar[tuple[str, ...]] = ("failed_fsync",)

    state = "set to fail the next fsync"
    effect = NodeState(fsync_fails=True)


class NoMemory(NodeFault, frozen=True):
    """A failure of all further allocations. A node that exits is started when the fault ends."""

    node: Name

    NEEDS: ClassVar[tuple[str, ...]] = ("memory_limit",)

    state = "out of memory"
    effect = NodeState(memory_full=True)


class ClockDrift(NodeFault, frozen=True):
    """A clock that runs at `rate` times real time. At 0 it stops, as in a suspended machine."""

    node: Name
    rate: Annotated[float, msgspec.Meta(ge=0, le=100)]

    NEEDS: ClassVar[tuple[str, ...]] = ("clock_drift",)
    OUTLASTS_RESTART: ClassVar[bool] = True

    @property
    def state(self) -> str:
        return f"on a clock that runs at {self.rate:g}x speed"

    @property
    def effect(self) -> NodeState:
        return NodeState(clock_rate=self.rate)


class ClockJump(NodeFault, frozen=True):
    """A jump of the wall clock, and a jump back when the fault ends.

    The kernel's timers do not jump (`faults.processes.wall_clock`), which can stall a correct node meanwhile.
    """

    node: Name
    offset_s: Annotated[int, msgspec.Meta(ge=-(10**9), le=10**9)]

    NEEDS: ClassVar[tuple[str, ...]] = ("clock_jump",)
    OUTLASTS_RESTART: ClassVar[bool] = True

    @property
    def state(self) -> str:
        return f"on a wall clock that is off by {self.offset_s:+d} s"

    @property
    def effect(self) -> NodeState:
        return NodeState(clock_offset_s=self.offset_s)

    @contextmanager
    def inject(self, cluster: Mechanisms, node: str) -> Iterator[CountHits]:
        with super().inject(cluster, node) as on_node:
            assert on_node is not None
            yield lambda: Hits(1, NODE, why) if (why := cluster.processes.why_clock_jump_missed(node)) else on_node()


class Move(NodeFault, frozen=True):
    """A restart at a new address, followed by join requests for that address.

    The old address is unreachable until the fault ends. Afterwards both addresses work, because some configurations
    may still list the old one.
    """

    node: Name

    NEEDS: ClassVar[tuple[str, ...]] = ("join", "moves")
    OUTLASTS_RESTART: ClassVar[bool] = True

    state = "moved to another address"

    @contextmanager
    def inject(self, cluster: Mechanisms, node: str) -> Iterator[CountHits]:
        with cluster.processes.moved(node, self.for_s):
            yield _on_node


class JoinAtWrongAddress(NodeFault, frozen=True):
    """Join requests with an unreachable address. When the fault ends, that address leads to the node."""

    node: Name

    NEEDS: ClassVar[tuple[str, ...]] = ("join", "moves")
    OUTLASTS_RESTART: ClassVar[bool] = True

    state = "joined at a wrong address"

    @contextmanager
    def inject(self, cluster: Mechanisms, node: str) -> Iterator[CountHits]:
        missed = f"no leader accepted the join of {node}; let the fault last longer"
        with cluster.processes.joined_at_wrong_address(node, self.for_s) as has_arrived:
            yield lambda: _on_node("" if has_arrived() else missed)
