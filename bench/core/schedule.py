"""Fault schedules and their JSON format.

A fault is an interval, not a pair of actions. Any subset of a schedule's faults is therefore a schedule that ends fully
healed, which shrinking relies on. If kill and restart were separate, dropping the restart would leave the node down.

Faults can overlap, and end independently (`faults.active`): a node that is down, paused and out of disk space starts
once all three have ended.

A fault can name a role (`ROLES`) instead of a node. The nemesis resolves it when the fault starts.

A correct cluster survives every fault here. Disks can be slow or full and writes can be torn, but synced data is never
lost: Raft relies on stable storage (Figure 2), and without it even a correct node can lose a write or vote twice.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from typing import Annotated, ClassVar

import msgspec

from bench.core.operations import AdminRequest, Join, Leave, Transfer
from faults import cuts
from faults.errors import UserError
from faults.links import CLIENT, Link, Mode

VERSION = 1
ROLES = ("leader", "follower")
MAX_FAULTS = 10_000
MAX_NODES = 9

Name = Annotated[str, msgspec.Meta(pattern="^[A-Za-z0-9][A-Za-z0-9_-]{0,31}\\Z")]
"""A node name, restricted because it is also used as a folder name."""
Seconds = Annotated[float, msgspec.Meta(ge=0, le=86_400)]
Milliseconds = Annotated[int, msgspec.Meta(ge=0, le=600_000)]
Probability = Annotated[float, msgspec.Meta(ge=0, le=1)]


class Fault(msgspec.Struct, frozen=True, kw_only=True, tag_field="fault", tag=True, forbid_unknown_fields=True):
    """A fault that is active from `at_s` to `at_s + for_s`, in seconds since the start of the schedule."""

    at_s: Seconds
    for_s: Seconds = 0.0

    NAMES: ClassVar[tuple[str, ...]] = ("node",)
    """The fields that hold node names."""
    NEEDS: ClassVar[tuple[str, ...]] = ()
    """The required cluster capabilities (`bench.core.cluster.NEEDS`)."""

    @property
    def needs(self) -> tuple[str, ...]:
        return self.NEEDS

    def named(self) -> Iterator[str]:
        """Yield the node names and unresolved roles in the fault."""
        for field in self.NAMES:
            value = getattr(self, field)
            yield from value if isinstance(value, tuple) else [value]


class Crash(Fault, frozen=True, kw_only=True):
    """A kill, followed by a restart. A crash at time 0 delays the node's first start."""

    node: Name
    torn: bool = False
    """Whether to kill the node during its next fsync instead, if one happens within the interval.

    Some of the write's entries survive, but not its term and vote. None of it was acknowledged, so a correct node
    recovers.
    """

    @property
    def needs(self) -> tuple[str, ...]:
        return ("torn_writes",) if self.torn else ()


class PowerLoss(Fault, frozen=True, kw_only=True):
    """A simultaneous kill of nodes that also discards their unsynced writes, followed by a restart."""

    nodes: Annotated[tuple[Name, ...], msgspec.Meta(min_length=1)]

    NAMES: ClassVar[tuple[str, ...]] = ("nodes",)
    NEEDS: ClassVar[tuple[str, ...]] = ("power_loss",)


class Shutdown(Fault, frozen=True, kw_only=True):
    """A graceful stop, followed by a restart."""

    node: Name
    upgrade: bool = False
    """Whether the node restarts with the last version that the system's name lists."""

    @property
    def needs(self) -> tuple[str, ...]:
        return ("upgrades",) if self.upgrade else ()


class Pause(Fault, frozen=True, kw_only=True):
    node: Name


class SlowDisk(Fault, frozen=True, kw_only=True):
    """Extra latency on every fsync."""

    node: Name
    latency_ms: Milliseconds

    NEEDS: ClassVar[tuple[str, ...]] = ("slow_disk",)


class FullDisk(Fault, frozen=True, kw_only=True):
    """A full disk. The node exits at its first write and is restarted when the fault ends."""

    node: Name

    NEEDS: ClassVar[tuple[str, ...]] = ("full_disk",)


class Drift(Fault, frozen=True, kw_only=True):
    """A clock that runs at `rate` times real time. At 0 it stops, as in a suspended machine."""

    node: Name
    rate: Annotated[float, msgspec.Meta(ge=0, le=100)]

    NEEDS: ClassVar[tuple[str, ...]] = ("clocks",)


class ClockJump(Fault, frozen=True, kw_only=True):
    """A jump of the wall clock, and a jump back when the fault ends."""

    node: Name
    offset_s: Annotated[int, msgspec.Meta(ge=-(10**8), le=10**8)]

    NEEDS: ClassVar[tuple[str, ...]] = ("clock_jumps",)


class _OnLinks(Fault, frozen=True, kw_only=True):
    """A fault on the links from `sources` to `targets`, and back if `both_ways`.

    An empty side means all other nodes.
    """

    sources: tuple[Name, ...] = ()
    targets: tuple[Name, ...] = ()
    both_ways: bool = True

    NAMES: ClassVar[tuple[str, ...]] = ("sources", "targets")

    def links(self, nodes: Collection[str], resolve: Callable[[str], str]) -> frozenset[Link]:
        """Return the affected links among `nodes`, using `resolve` to turn roles into names."""
        sources, targets = ({resolve(name) for name in side} for side in (self.sources, self.targets))
        sources, targets = sources or set(nodes) - targets, targets or set(nodes) - sources
        links = cuts.one_way(sources, targets - sources)
        return links | {Link(link.target, link.source) for link in links} if self.both_ways else links


class Cut(_OnLinks, frozen=True, kw_only=True):
    mode: Mode = Mode.BLACKHOLE


class Delay(_OnLinks, frozen=True, kw_only=True):
    latency_ms: Milliseconds
    jitter_ms: Milliseconds = 0


class Limit(_OnLinks, frozen=True, kw_only=True):
    """A bandwidth limit."""

    rate_kib_s: Annotated[int, msgspec.Meta(ge=1, le=1_048_576)]


class Noise(Fault, frozen=True, kw_only=True):
    """Random loss, duplication and reordering of messages on all links between nodes.

    Client requests are duplicated too, and the duplicate may arrive after the client's next request.
    """

    loss: Probability = 0.0
    duplication: Probability = 0.0
    reordering: Probability = 0.0

    NAMES: ClassVar[tuple[str, ...]] = ()
    NEEDS: ClassVar[tuple[str, ...]] = ("noise",)


class Clients(Fault, frozen=True, kw_only=True):
    """A group of clients that run the case's workload."""

    number: Annotated[int, msgspec.Meta(ge=1, le=64)]

    NAMES: ClassVar[tuple[str, ...]] = ()


class Step(Fault, frozen=True, kw_only=True):
    """Client requests for which the schedule waits, so that a sequence works with any election timeout."""

    NAMES: ClassVar[tuple[str, ...]] = ()


class Write(Step, frozen=True, kw_only=True):
    """A write of one fixed key, tried on every node until one acknowledges it or the recovery deadline passes."""


class Read(Step, frozen=True, kw_only=True):
    """Linearizable reads of the key of `Write`, on every running node."""


class FillLog(Step, frozen=True, kw_only=True):
    """Bulk writes that stop `margin` writes before the system compacts its log."""

    margin: Annotated[int, msgspec.Meta(ge=0, le=10_000)]


class Ask(Fault, frozen=True, kw_only=True):
    """An admin request to `node`, retried until it succeeds or `for_s` has passed."""

    node: Name
    what: AdminRequest

    def named(self) -> Iterator[str]:
        yield self.node
        match self.what:
            case Join(node=name) | Leave(node=name) | Transfer(to=name) if name:
                yield name

    @property
    def needs(self) -> tuple[str, ...]:
        return (self.what.function,)


class JoinAtWrongAddress(Fault, frozen=True, kw_only=True):
    """A join request with an unreachable address, retried for up to `for_s`.

    When the fault ends, the node becomes reachable at that address.
    """

    node: Name
    NEEDS: ClassVar[tuple[str, ...]] = ("join", "moves")


class Move(Fault, frozen=True, kw_only=True):
    """A restart at a new address, followed by a join request for that address.

    The old address is unreachable for `for_s`. Afterwards both addresses work, because some configurations may still
    list the old one.
    """

    node: Name
    NEEDS: ClassVar[tuple[str, ...]] = ("join", "moves")


AnyFault = (
    Crash
    | Shutdown
    | Pause
    | PowerLoss
    | SlowDisk
    | FullDisk
    | Drift
    | ClockJump
    | Cut
    | Delay
    | Limit
    | Noise
    | Clients
    | Write
    | Read
    | FillLog
    | Ask
    | JoinAtWrongAddress
    | Move
)


class Schedule(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A list of faults, ordered by start time. Raises UserError if it is inconsistent."""

    nodes: Annotated[tuple[Name, ...], msgspec.Meta(min_length=1, max_length=MAX_NODES)]
    members: tuple[Name, ...]
    """The initial configuration, bootstrapped by its first node. Other nodes run and can join later."""
    length_s: Seconds
    """The time by which all faults have ended."""
    faults: Annotated[tuple[AnyFault, ...], msgspec.Meta(max_length=MAX_FAULTS)]
    version: int = VERSION

    def __post_init__(self) -> None:
        if self.version != VERSION:
            raise UserError(f"unsupported schedule version {self.version}; this program reads version {VERSION}")
        if len(set(self.nodes)) != len(self.nodes) or set(self.nodes) & {*ROLES, CLIENT}:
            raise UserError(f"nodes {', '.join(self.nodes)}: names must be unique and not {', '.join(ROLES)}, {CLIENT}")
        if not self.members or not set(self.members) <= set(self.nodes) or len(set(self.members)) < len(self.members):
            raise UserError("members must be a non-empty subset of nodes, without duplicates")
        for number, fault in enumerate(self.faults):
            self._check(f"fault {number} ({type(fault).__name__})", fault)

    def _check(self, where: str, fault: AnyFault) -> None:
        unknown = sorted(set(fault.named()) - set(self.nodes) - set(ROLES))
        if unknown:
            raise UserError(f"{where} names {', '.join(unknown)}; there are {', '.join((*self.nodes, *ROLES))}")
        # Allow a microsecond for floating-point error.
        if fault.at_s + fault.for_s > self.length_s + 1e-6:
            raise UserError(
                f"{where} lasts until {fault.at_s + fault.for_s:g} s, but the schedule ends at {self.length_s:g} s"
            )
        if isinstance(fault, Ask) and isinstance(fault.what, Join) and fault.what.address:
            raise UserError(f"{where} sets an address for {fault.what.node}; omit it or use JoinAtWrongAddress")
        if isinstance(fault, _OnLinks):
            if not fault.sources and not fault.targets:
                raise UserError(f"{where} needs sources or targets")
            if set(fault.sources) & set(fault.targets):
                raise UserError(f"{where} has a node on both sides")

    @property
    def peak_clients(self) -> int:
        """The largest number of clients that run at once."""
        return max((_clients_at(self.faults, fault.at_s) for fault in self.faults), default=0)

    def limited_to(self, clients: int) -> Schedule:
        """Return the schedule with at most this many clients at once. Later groups shrink or are dropped."""
        faults: list[AnyFault] = []
        for fault in self.faults:
            if not isinstance(fault, Clients):
                faults.append(fault)
            elif number := min(fault.number, clients - _clients_at(faults, fault.at_s)):
                faults.append(msgspec.structs.replace(fault, number=number))
        return msgspec.structs.replace(self, faults=tuple(faults))

    def stretched(self, factor: float) -> Schedule:
        """Return the schedule with all start times and durations multiplied by `factor`."""
        faults = tuple(
            msgspec.structs.replace(fault, at_s=round(fault.at_s * factor, 7), for_s=round(fault.for_s * factor, 7))
            for fault in self.faults
        )
        return msgspec.structs.replace(self, length_s=self.length_s * factor, faults=faults)

    def repeated(self, times: int) -> Schedule:
        """Return the schedule repeated `times` times in a row."""
        rounds = range(times)
        faults = [
            msgspec.structs.replace(fault, at_s=round(fault.at_s + number * self.length_s, 6))
            for number in rounds
            for fault in self.faults
        ]
        return msgspec.structs.replace(self, length_s=self.length_s * times, faults=tuple(faults))

    def to_json(self) -> bytes:
        """Return JSON with one fault per line, for readable diffs."""
        lines = b",\n".join(b"  " + msgspec.json.encode(fault) for fault in self.faults)
        head = {key: value for key, value in msgspec.to_builtins(self).items() if key != "faults"}
        return msgspec.json.encode(head)[:-1] + b', "faults": [\n' + lines + b"\n]}\n"

    @classmethod
    def from_json(cls, data: bytes) -> Schedule:
        """Parse a schedule. Raises UserError."""
        try:
            return msgspec.json.decode(data, type=cls)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise UserError(str(error)) from error


def _clients_at(faults: Collection[AnyFault], at_s: float) -> int:
    return sum(fault.number for fault in faults if isinstance(fault, Clients) and 0 <= at_s - fault.at_s < fault.for_s)
