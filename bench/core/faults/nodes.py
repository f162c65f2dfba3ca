"""Faults of a node's process, disk, clock and address."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Annotated, ClassVar

import msgspec

from bench.core.faults.base import NODE, Fault, Handle, Hits, Milliseconds, Name, combined_hits
from bench.core.operations import Join, Outcome
from bench.core.phrases import counted, listed
from faults.errors import UserError
from faults.nodes import DOWN, Damage, NodeState

if TYPE_CHECKING:
    from bench.core.backend import Backend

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
    def inject(self, backend: Backend, node: str) -> Iterator[CountHits | None]:
        """Disturb one node until the block ends. The block's value, if any, counts the fault's hits."""
        # A fault that precedes all starts delays or accompanies the node's first one.
        is_hit, since = backend.has_process(node) or not backend.count_starts(), len(backend.timeline)
        missed = f"{node} was down when it was to be {self.state}; start it before this fault"
        with backend.node_faults.applied([node], self.effect):
            yield lambda: _on_node("" if is_hit or backend.count_starts(node, since) else missed)

    def find_targets(self, nodes: Sequence[str], resolve: Callable[[str], str]) -> Sequence[str]:
        return list(dict.fromkeys(map(resolve, self.named())))

    def begin(self, backend: Backend, targets: Sequence[str]) -> Handle:
        with ExitStack() as on_error:
            blocks = {node: on_error.enter_context(ExitStack()) for node in targets}
            counters = {node: blocks[node].enter_context(self.inject(backend, node)) for node in targets}
            on_error.pop_all()

        def end(nodes: Sequence[str]) -> None:
            for node in nodes:
                blocks[node].close()

        return Handle(end, lambda nodes: combined_hits(count() for node in nodes if (count := counters[node])))


class Stop(NodeFault, frozen=True):
    """A fault that stops nodes, and starts them when it ends."""

    @property
    def effect(self) -> NodeState:
        return DOWN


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
    def inject(self, backend: Backend, node: str) -> Iterator[CountHits | None]:
        missed = f"{node} was not killed: it made no fsync in {{data}} meanwhile; keep its files there, and write more"
        if self.during_fsync:
            with backend.killed_during_fsync(node) as was_killed:
                yield lambda: _on_node("" if was_killed() else missed)
        else:
            with super().inject(backend, node) as count_hits:
                yield count_hits


class Shutdown(Stop, frozen=True):
    """A graceful stop, in which a leader may transfer leadership. A paused node is killed instead."""

    node: Name
    upgrade: bool = False
    """Whether the node restarts with the last version that the system's name lists."""

    BLOCKS: ClassVar[bool] = True

    @property
    def needs(self) -> tuple[str, ...]:
        return ("upgrades",) if self.upgrade else ()

    @property
    def kind(self) -> str:
        return "shutdown"  # An upgrade counts once the new version has run.

    @property
    def state(self) -> str:
        return "upgraded and shut down" if self.upgrade else "shut down"

    @contextmanager
    def inject(self, backend: Backend, node: str) -> Iterator[CountHits]:
        if self.upgrade:
            backend.set_version(node)
        if was_running := backend.is_running(node):
            backend.stop_gracefully(node)
        missed = f"{node} was down or paused when it was to be shut down; start or resume it before this fault"
        with super().inject(backend, node):
            yield lambda: _on_node("" if was_running else missed)


class PowerLoss(Stop, frozen=True):
    """A simultaneous kill of nodes that also discards their unsynced writes. Its hits are the lost bytes."""

    nodes: Annotated[tuple[Name, ...], msgspec.Meta(min_length=1)]

    NAMES: ClassVar[tuple[str, ...]] = ("nodes",)
    NEEDS: ClassVar[tuple[str, ...]] = ("power_loss",)

    @property
    def state(self) -> str:
        return "without power"

    def begin(self, backend: Backend, targets: Sequence[str]) -> Handle:
        backend.cut_power(targets)
        return super().begin(backend, targets)

    @contextmanager
    def inject(self, backend: Backend, node: str) -> Iterator[CountHits]:
        with super().inject(backend, node):
            hits = backend.discard_unsynced(node)
            yield lambda: hits


class DiskLoss(Stop, frozen=True):
    """A kill that loses synced data: all of it, unless `older` or `without` is set. Raises UserError for both."""

    node: Name
    older: bool = False
    """Whether the node gets the data of the last `Cluster.copy_disk`."""
    without: str = ""
    """The only kind of files to lose: ``log`` or ``snapshots`` for the bundled node."""

    def __post_init__(self) -> None:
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
    def inject(self, backend: Backend, node: str) -> Iterator[CountHits]:
        lose_data = backend.prepare_disk_loss(node, older=self.older, without=self.without)
        missed = f"{node} lost nothing when it was {self.state}; keep its files in {{data}}, and write first"
        with super().inject(backend, node):
            before = backend.data_state(node)
            lose_data()
            hits = _on_node(missed if before is not None and before == backend.data_state(node) else "")
            yield lambda: hits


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
    def inject(self, backend: Backend, node: str) -> Iterator[CountHits]:
        damaged = backend.alike(node, sorted(backend.damaged | {node}))
        if 2 * len(damaged) >= len(members := backend.alike(node, backend.roles or backend.members())):
            problem = f"{listed(damaged)} would be no minority of {counted(len(members), 'member')}"
            raise UserError(f"cannot damage a file of {node}: {problem}; damage fewer nodes, or use more")
        with super().inject(backend, node):
            size = backend.damage_file(node, self.damage, self.file)
            advice = f"{node} has no data in a file {self.file} within {{data}}; keep its files there, and write first"
            yield lambda: Hits(size, "byte", "" if size else advice, by_chance=self.file == "*")


class Pause(NodeFault, frozen=True):
    """A freeze with SIGSTOP."""

    node: Name

    @property
    def state(self) -> str:
        return "paused"

    @property
    def effect(self) -> NodeState:
        return NodeState(paused=True)


class DiskFault(NodeFault, frozen=True):
    """A fault of the calls that a running node makes to its disk. Its hits are the affected calls."""

    node: Name

    COUNTER: ClassVar[str]
    """The key in `Backend.disk_hits`."""
    ADVICE: ClassVar[str] = (
        "made no fsync meanwhile; write while the fault lasts, and make the system call fsync, fdatasync or msync"
    )

    @contextmanager
    def inject(self, backend: Backend, node: str) -> Iterator[CountHits | None]:
        before = backend.disk_hits(node)

        def count_hits() -> Hits:
            calls = (backend.disk_hits(node) or {}).get(self.COUNTER, 0) - (before or {}).get(self.COUNTER, 0)
            return Hits(calls, "call", "" if calls else f"{node} {self.ADVICE}", by_chance=True)

        with super().inject(backend, node):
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
    ADVICE: ClassVar[str] = (
        "needed no more space in {data} meanwhile; keep its files there, and write more or let it preallocate less"
    )
    NEEDS: ClassVar[tuple[str, ...]] = ("full_disk",)

    @property
    def state(self) -> str:
        return "out of disk space"

    @property
    def effect(self) -> NodeState:
        return NodeState(disk_full=True)

    def begin(self, backend: Backend, targets: Sequence[str]) -> Handle:
        backend.prepare_full_disk(*targets)
        return super().begin(backend, targets)


class FailedFsync(DiskFault, frozen=True):
    """An EIO from the node's next fsync, whose data is lost. A node that exits is started when the fault ends."""

    COUNTER: ClassVar[str] = "failed"
    NEEDS: ClassVar[tuple[str, ...]] = ("failed_fsync",)

    @property
    def state(self) -> str:
        return "set to fail its next fsync"

    @property
    def effect(self) -> NodeState:
        return NodeState(fsync_fails=True)


class NoMemory(NodeFault, frozen=True):
    """A failure of all further allocations. A node that exits is started when the fault ends."""

    node: Name

    NEEDS: ClassVar[tuple[str, ...]] = ("memory_limit",)

    @property
    def state(self) -> str:
        return "out of memory"

    @property
    def effect(self) -> NodeState:
        return NodeState(memory_full=True)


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
    def inject(self, backend: Backend, node: str) -> Iterator[CountHits]:
        with super().inject(backend, node) as on_node:
            assert on_node is not None
            yield lambda: Hits(1, NODE, why) if (why := backend.why_clock_is_true(node)) else on_node()


class Move(NodeFault, frozen=True):
    """A restart at a new address, followed by join requests for that address.

    The old address is unreachable until the fault ends. Afterwards both addresses work, because some configurations
    may still list the old one.
    """

    node: Name

    NEEDS: ClassVar[tuple[str, ...]] = ("join", "moves")
    OUTLASTS_RESTART: ClassVar[bool] = True

    @property
    def state(self) -> str:
        return "moved to another address"

    @contextmanager
    def inject(self, backend: Backend, node: str) -> Iterator[CountHits]:
        with backend.moved(node), backend.requesting("leader", Join(node), backend.now_s + self.for_s):
            yield _on_node


class JoinAtWrongAddress(NodeFault, frozen=True):
    """Join requests with an unreachable address. When the fault ends, that address leads to the node."""

    node: Name

    NEEDS: ClassVar[tuple[str, ...]] = ("join", "moves")
    OUTLASTS_RESTART: ClassVar[bool] = True

    @property
    def state(self) -> str:
        return "joined at a wrong address"

    @contextmanager
    def inject(self, backend: Backend, node: str) -> Iterator[CountHits]:
        def count_hits() -> Hits:
            arrived = any(
                it.request == Join(node, address) and it.outcome is not Outcome.FAILED for it in backend.history
            )
            return _on_node("" if arrived else f"no leader accepted the join of {node}; let the fault last longer")

        with (
            backend.wrong_address(node) as address,
            backend.requesting("leader", Join(node, address), backend.now_s + self.for_s),
        ):
            yield count_hits
