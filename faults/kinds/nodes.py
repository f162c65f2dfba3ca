"""Faults of a node's process, disk, clock and address."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Annotated, ClassVar

import msgspec

from faults.errors import UserError
from faults.kinds.base import NODE, Fault, Handle, Milliseconds, Name, Names, combined_hits
from faults.kinds.mechanisms import Hits, Mechanisms
from faults.nodes import DOWN, Damage, NodeState

CountHits = Callable[[], Hits | None]


def _node_hits(missed: str = "") -> Hits:
    """Return the record of whether a fault has affected its node. `missed` says why it has not, or is empty."""
    return Hits(1, NODE, missed, by_chance=True)


class NodeFault(Fault, frozen=True):
    """The base class of faults on nodes. A subclass sets `state`, and either sets `effect` or overrides `inject`."""

    NAMES: ClassVar[tuple[str, ...]] = ("node",)
    OUTLASTS_RESTART: ClassVar[bool] = False
    """Whether the fault stays active when a scenario or command restarts the node."""

    @property
    def effect(self) -> NodeState:
        """The fault's contribution to the node's state. The effects of overlapping faults add up."""
        raise NotImplementedError

    @contextmanager
    def inject(self, cluster: Mechanisms, node: str) -> Iterator[CountHits]:
        """Apply the fault to one node during the block. Yield a function that counts what it affects, if known."""
        starts = cluster.processes.starts
        starts_before = starts[node]
        # A fault that precedes all starts delays or accompanies the node's first one.
        is_hit = cluster.processes.exists(node) or not starts.total()
        missed = f"{node} was down when it was to be {self.state}; start it before this fault"

        def count_hits() -> Hits:
            has_started = starts[node] > starts_before
            return _node_hits("" if is_hit or has_started else missed)

        with cluster.processes.faults.applied([node], self.effect):
            yield count_hits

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

        return Handle(end, lambda nodes: combined_hits(counters[node]() for node in nodes))


class Stop(NodeFault, frozen=True):
    """The base class of the faults that take nodes down, such as `Kill`. The nodes start again when the fault ends."""

    effect = DOWN


class Kill(Stop, frozen=True):
    """A kill of all the node's processes with SIGKILL. The node starts again on its data when the fault ends.

    The kernel keeps the node's unsynced writes; `PowerLoss` discards them. In a schedule, a kill at time 0 delays the
    node's first start. Needs ``kill``, or with `during_fsync` ``kill_during_fsync``.

    Example: ``with cluster.inject(Kill("leader")):``
    """

    node: Names
    """One node, or several that die at one instant."""
    during_fsync: bool = False
    """Whether to kill the node during its next fsync instead, if one happens while the fault is active.

    In the simulator, some of the write's entries survive, but not its term and vote. None of it was acknowledged, so a
    correct node recovers.
    """

    @property
    def kind(self) -> str:
        return "kill_during_fsync" if self.during_fsync else "kill"

    @property
    def state(self) -> str:
        return "killed during its next fsync" if self.during_fsync else "killed"

    def begin(self, cluster: Mechanisms, targets: Sequence[str]) -> Handle:
        if not self.during_fsync:
            cluster.processes.halt(targets, spare_helpers=True)
        return super().begin(cluster, targets)

    @contextmanager
    def inject(self, cluster: Mechanisms, node: str) -> Iterator[CountHits]:
        missed = f"{node} was not killed: it made no fsync in {{data}} meanwhile; check that its files are there"
        if self.during_fsync:
            with cluster.processes.killed_during_fsync(node) as was_killed:
                yield lambda: _node_hits("" if was_killed() else missed)
        else:
            with super().inject(cluster, node) as count_hits:
                yield count_hits


class Shutdown(Stop, frozen=True):
    """A graceful stop, in which a leader may transfer leadership. The node starts again when the fault ends.

    Injecting it waits until the node has exited. A real node gets its system config's `stop`, then SIGTERM, and SIGKILL
    after 20 s times the system's timeout scale. A paused node is killed instead. Needs ``shutdown``, and with `upgrade`
    also ``upgrades``.

    Example: ``with cluster.inject(Shutdown("leader")):``
    """

    node: Names
    """One node, or several that begin to stop at one instant."""
    upgrade: bool = False
    """Whether the node restarts with the last of the system's versions, as listed in ``etcd@3.5.17,etcd@3.6.14``."""

    BLOCKS = True
    kind = "shutdown"  # An upgrade counts once the new version has run.

    @property
    def needs(self) -> tuple[str, ...]:
        return ("upgrades",) if self.upgrade else ()

    @property
    def state(self) -> str:
        return "upgraded and shut down" if self.upgrade else "shut down"

    def begin(self, cluster: Mechanisms, targets: Sequence[str]) -> Handle:
        if self.upgrade:
            for node in targets:
                cluster.processes.set_version(node)
        running = list(filter(cluster.processes.is_running, targets))
        if running:
            cluster.processes.stop_gracefully(running)

        def hits_on(node: str) -> Hits:
            missed = f"{node} was down or paused when it was to be shut down; start or resume it before this fault"
            return _node_hits("" if node in running else missed)

        return Handle(super().begin(cluster, targets).end, lambda nodes: combined_hits(map(hits_on, nodes)))


class PowerLoss(Stop, frozen=True):
    """A simultaneous kill of nodes that also discards their unsynced writes. They start again when the fault ends.

    Unlike a kill, it is silent: peers and clients keep their half-open connections, and their packets are dropped. The
    seed and the disk model decide which parts of the unsynced writes survive. Its hits are the lost bytes.
    Needs ``power_loss``.

    Example: ``with cluster.inject(PowerLoss(["n1", "n2", "n3"])):``
    """

    nodes: Annotated[tuple[Name, ...], msgspec.Meta(min_length=1)]

    NAMES = ("nodes",)
    kind = "power_loss"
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
    """A kill that loses synced data: all of it, unless `older` or `without` is set.

    The node starts on what is left when the fault ends; the data does not return. Needs ``disk_loss``, or with `older`
    ``older_disk``, or with `without` ``lost_files``. Raises UserError if both are set. Injecting it raises UserError
    if there is no copy, or for an unknown kind of files.

    Example: ``with cluster.inject(DiskLoss("follower")):``
    """

    node: Names
    """One node, or several that die at one instant."""
    older: bool = False
    """Whether the node gets the data of the last `Cluster.copy_disk`."""
    without: str = ""
    """The only kind of files to lose: ``log`` or ``snapshots`` for the bundled node."""

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.older and self.without:
            raise UserError("older and without are mutually exclusive; choose one")

    @property
    def kind(self) -> str:
        if self.older:
            return "older_disk"
        return "lost_files" if self.without else "disk_loss"

    @property
    def state(self) -> str:
        if self.without:
            return f"left without its {self.without}"
        if self.older:
            return "left with an older copy of its disk"
        return "left with an empty disk"

    def begin(self, cluster: Mechanisms, targets: Sequence[str]) -> Handle:
        for node in targets:  # An error must leave all nodes running.
            self._prepare(cluster, node)
        cluster.processes.halt(targets, spare_helpers=True)
        return super().begin(cluster, targets)

    @contextmanager
    def inject(self, cluster: Mechanisms, node: str) -> Iterator[CountHits]:
        lose_data = self._prepare(cluster, node)
        missed = f"{node} lost nothing when it was {self.state}; keep its files in {{data}}, and write first"
        with super().inject(cluster, node):
            before = cluster.disks.state(node)
            lose_data()
            is_unchanged = before is not None and before == cluster.disks.state(node)
            hits = _node_hits(missed if is_unchanged else "")
            yield lambda: hits

    def _prepare(self, cluster: Mechanisms, node: str) -> Callable[[], None]:
        """Return a function that deletes the node's data, or rolls it back to an older copy.

        Raises UserError for a missing copy or an unknown kind of files. A node that is to lose all its data may no
        longer bootstrap the cluster, with immediate effect.
        """
        if self.without:
            return cluster.disks.prepare_deletion(node, self.without)
        if not self.older:
            cluster.processes.founders.discard(node)
            return partial(cluster.disks.wipe, node)
        if node not in cluster.disks.copied:
            raise UserError(f"there is no copy of the disk of {node}; kill {node} and copy its disk first")
        return partial(cluster.disks.restore, node)


class DamagedFile(Stop, frozen=True):
    """A kill, and silent damage to one of the node's files. The node starts on the damaged file when the fault ends.

    From then on the node may refuse to start, exit or lag, but it must not serve or spread wrong data. The hits are the
    damaged bytes. Needs ``kill`` and ``damaged_file``, which the simulator lacks. Injecting it raises UserError
    unless the nodes that were damaged in the whole run remain a minority of the members.

    Example: ``with cluster.inject(DamagedFile("follower", Damage.TRUNCATE, "*.wal")):``
    """

    node: Name
    damage: Damage = Damage.FLIP
    file: str = "*"
    """A wildcard for the file's name or its path within the data folder. The seed chooses the file and the place."""

    kind = "damaged_file"
    needs = ("kill",)  # The recovery phase kills a damaged node that blocks the others.

    @property
    def state(self) -> str:
        what = {Damage.FLIP: "a flipped bit in", Damage.ZERO: "a zeroed block in", Damage.TRUNCATE: "only the start of"}
        file = "a file" if self.file == "*" else self.file
        return f"left with {what[self.damage]} {file}"

    @contextmanager
    def inject(self, cluster: Mechanisms, node: str) -> Iterator[CountHits]:
        with super().inject(cluster, node):
            size = cluster.disks.damage(node, self.damage, self.file)
            advice = f"{node} has no data in a file {self.file} within {{data}}; keep its files there, and write first"
            yield lambda: Hits(size, "byte", "" if size else advice, by_chance=self.file == "*")


class Pause(NodeFault, frozen=True):
    """A pause of all the node's processes with SIGSTOP. They continue when the fault ends.

    The node's connections stay open, and its clocks keep running, as in a long garbage collection. Needs ``pause``.

    Example: ``with cluster.inject(Pause("leader")):``
    """

    node: Names
    """One node, or several that are paused at one instant."""

    IS_IDEMPOTENT = True
    kind = "pause"
    state = "paused"
    effect = NodeState(paused=True)

    def begin(self, cluster: Mechanisms, targets: Sequence[str]) -> Handle:
        cluster.processes.halt(targets)
        return super().begin(cluster, targets)


class DiskFault(NodeFault, frozen=True):
    """The base class of faults that delay or fail a running node's disk syscalls, and count the affected calls."""

    node: Name

    COUNTER: ClassVar[str]
    """The key in `Disks.hits`."""
    ADVICE: ClassVar[str] = (
        "made no fsync meanwhile; write while the fault lasts, and check that it calls fsync, fdatasync or msync"
    )
    """The message for a fault that had no effect. It follows the node's name."""

    @contextmanager
    def inject(self, cluster: Mechanisms, node: str) -> Iterator[CountHits]:
        before = cluster.disks.hits(node)

        def count_hits() -> Hits | None:
            if before is None:
                return None
            now = cluster.disks.hits(node) or {}
            calls = now.get(self.COUNTER, 0) - before.get(self.COUNTER, 0)
            return Hits(calls, "call", "" if calls else f"{node} {self.ADVICE}", by_chance=True)

        with super().inject(cluster, node):
            yield count_hits


class SlowDisk(DiskFault, frozen=True):
    """Extra latency of `latency_ms` on each fsync, fdatasync and msync of the node, until the fault ends.

    Synchronous writes, file creations and renames are delayed too. Buffered writes are not.
    The end of the fault releases the calls that are waiting.
    The fault outlasts a restart, and overlapping latencies add up. Needs ``slow_disk``.

    Example: ``with cluster.inject(SlowDisk("leader", latency_ms=500)):``
    """

    latency_ms: Milliseconds

    IS_IDEMPOTENT = True
    COUNTER = "slow"
    OUTLASTS_RESTART = True
    kind = "slow_disk"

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
    """A full disk: each call that needs more space in the node's data folder fails with ENOSPC, until the fault ends.

    As on a real disk, the first write that does not fit is usually cut short, without an error.
    Overwriting allocated space still works. A node that exits is started when the fault ends. Needs ``full_disk``.
    Unless the test has declared that need, the fault first restarts a real node, to intercept its writes.

    Example: ``with cluster.inject(FullDisk("leader")):``
    """

    COUNTER = "full"
    ADVICE = "needed no more space in {data} meanwhile; keep its files there, or let it preallocate less"
    kind = "full_disk"
    state = "out of disk space"
    effect = NodeState(disk_full=True)

    def begin(self, cluster: Mechanisms, targets: Sequence[str]) -> Handle:
        cluster.disks.prepare_full_disk(*targets)
        return super().begin(cluster, targets)


class FailedFsync(DiskFault, frozen=True):
    """An EIO from the node's next fsync, if one happens before the fault ends. The data of that fsync is lost.

    Later fsyncs succeed, but do not bring the data back. A node that exits is started when the fault ends.
    A synchronous write, as with O_DSYNC, counts as an fsync. Needs ``failed_fsync``.

    Example: ``with cluster.inject(FailedFsync("leader")):``
    """

    COUNTER = "failed"
    kind = "failed_fsync"
    state = "set to fail the next fsync"
    effect = NodeState(fsync_fails=True)


class ClockDrift(NodeFault, frozen=True):
    """A monotonic clock that runs at `rate` times real time, until the fault ends.

    At a rate of 0 it stops, as in a suspended machine. The fault outlasts a restart. Of overlapping drifts, the newest
    applies. Needs ``clock_drift``, which only the simulator has.

    Example: ``with cluster.inject(ClockDrift("leader", rate=0.5)):``
    """

    node: Name
    rate: Annotated[float, msgspec.Meta(ge=0, le=100)]

    OUTLASTS_RESTART = True
    kind = "clock_drift"

    @property
    def state(self) -> str:
        return f"on a clock that runs at {self.rate:g}x speed"

    @property
    def effect(self) -> NodeState:
        return NodeState(clock_rate=self.rate)


class ClockJump(NodeFault, frozen=True):
    """A jump of the node's wall clock by `offset_s` whole seconds, and a jump back when the fault ends.

    A negative offset moves the clock into the past. The fault outlasts a restart, and overlapping offsets add up. The
    monotonic clock and the kernel's timers do not jump, which can stall a correct node
    meanwhile. Needs ``clock_jump``, which requires real processes on Linux.

    Example: ``with cluster.inject(ClockJump("leader", offset_s=-3600)):``
    """

    node: Name
    offset_s: Annotated[int, msgspec.Meta(ge=-(10**9), le=10**9)]

    IS_IDEMPOTENT = True
    OUTLASTS_RESTART = True
    kind = "clock_jump"

    @property
    def state(self) -> str:
        return f"on a wall clock that is off by {self.offset_s:+d} s"

    @property
    def effect(self) -> NodeState:
        return NodeState(clock_offset_s=self.offset_s)

    @contextmanager
    def inject(self, cluster: Mechanisms, node: str) -> Iterator[CountHits]:
        def count_hits() -> Hits | None:
            if why := cluster.processes.program(node).why_clock_jump_missed():
                return Hits(1, NODE, why)
            return hits_on_node()

        with super().inject(cluster, node) as hits_on_node:
            yield count_hits


class Move(NodeFault, frozen=True):
    """A restart at a new address, followed by join requests for that address, which are retried for `for_s` seconds.

    The old address is unreachable until the fault ends. Afterwards both addresses work, because some configurations
    may still list the old one. Needs ``move``, which only the simulator has.
    """

    node: Name

    OUTLASTS_RESTART = True
    kind = "move"
    state = "moved to another address"

    @contextmanager
    def inject(self, cluster: Mechanisms, node: str) -> Iterator[CountHits]:
        with cluster.processes.moved(node, self.for_s):
            yield _node_hits


class JoinAtWrongAddress(NodeFault, frozen=True):
    """Requests to add the node to the cluster at an unreachable address. They are retried for `for_s` seconds.

    When the fault ends, that address leads to the node. Needs ``move``, which only the simulator has.
    """

    node: Name

    OUTLASTS_RESTART = True
    kind = "move"
    state = "joined at a wrong address"

    @contextmanager
    def inject(self, cluster: Mechanisms, node: str) -> Iterator[CountHits]:
        missed = f"no leader accepted the join of {node}; let the fault last longer"
        with cluster.processes.joined_at_wrong_address(node, self.for_s) as has_arrived:
            yield lambda: _node_hits("" if has_arrived() else missed)
