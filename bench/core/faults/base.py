"""The base classes of faults and of the other actions of a schedule."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from enum import StrEnum
from typing import TYPE_CHECKING, Annotated, Any, ClassVar, NamedTuple

import msgspec

from bench.core.phrases import describe_target, listed
from faults.links import Link

if TYPE_CHECKING:
    from bench.core.backend import Backend

ROLES = {"leader": "Leader", "follower": "Follower"}
"""The roles that can stand for a node, each with its `NodeStatus.role`."""

Name = Annotated[str, msgspec.Meta(pattern="^[A-Za-z0-9][A-Za-z0-9_-]{0,31}\\Z")]
"""A node name, restricted because it is also used as a folder name."""
Seconds = Annotated[float, msgspec.Meta(ge=0, le=86_400)]
Milliseconds = Annotated[int, msgspec.Meta(ge=0, le=600_000)]

Target = str | Link
"""A node or a link."""


class Assumption(StrEnum):
    """A condition without which a correct system can fail a check; see `bench.checkers.assumptions`."""

    STABLE_STORAGE = "stable storage"
    """Synced data survives a restart (Raft, Figure 2)."""
    WORKING_RESOURCES = "a working disk and enough memory"
    BOUNDED_DRIFT = "bounded clock drift"
    STEADY_WALL_CLOCK = "a steady wall clock"
    MEMBERSHIP = "that the node is a member"
    NO_OPERATOR = "that no operator is needed"
    WORKING_BENCH = "that the bench works"
    CPU_FOR_MAJORITY = "that the leader and a majority get a core"
    CPU_FOR_ALL = "that every node gets a core"
    NO_BYPASS = "that all traffic uses the links"
    CLIENT_TIMEOUTS = "that clients time out neither too early nor too late"


NODE = "node"
"""The unit of faults that have no amount but the number of their nodes."""


class Hits(NamedTuple):
    """The amount that a fault affected, such as 12 messages."""

    amount: int
    unit: str
    missed: str = ""
    """Why the fault could not have had its effect, and what to change. Empty if it could."""
    by_chance: bool = False
    """Whether it missed only because nothing happened meanwhile. In a random schedule, that is normal."""


def combined_hits(each: Iterable[Hits | None]) -> Hits | None:
    """Return the sum of one fault's hits on several targets, with the worst miss among them."""
    counted = list(filter(None, each))
    worst = max(counted, key=lambda hits: (bool(hits.missed), not hits.by_chance), default=None)
    return worst and worst._replace(amount=sum(hits.amount for hits in counted))


class Handle(NamedTuple):
    """The control over an active fault. Both functions take some or all of its targets."""

    end: Callable[[Sequence[Any]], None]
    hits: Callable[[Sequence[Any]], Hits | None]
    """Returns the hits so far, or None if the fault does not count them."""


class Action(
    msgspec.Struct,
    frozen=True,
    kw_only=True,
    tag_field="fault",
    tag=True,
    forbid_unknown_fields=True,
    omit_defaults=True,
    repr_omit_defaults=True,
):
    """An entry of a schedule, active from `at_s` to `at_s + for_s`."""

    at_s: Seconds = 0.0
    for_s: Seconds = 0.0

    NAMES: ClassVar[tuple[str, ...]] = ()
    """The fields that hold node names or roles."""
    NEEDS: ClassVar[tuple[str, ...]] = ()
    """The required capabilities (`bench.core.capabilities`)."""
    BLOCKS: ClassVar[bool] = False
    """Whether its start takes seconds, so that the rest of the schedule waits for it."""

    @property
    def needs(self) -> tuple[str, ...]:
        return self.NEEDS

    @property
    def phrase(self) -> str:
        """The action as a clause, such as "the leader is paused"."""
        raise NotImplementedError

    def __str__(self) -> str:
        return f"at {self.at_s:g} s {self.phrase}{f' for {self.for_s:g} s' if self.for_s else ''}"

    def named(self) -> Iterator[str]:
        """Yield the node names and unresolved roles in the action."""
        for field in self.NAMES:
            value = getattr(self, field)
            yield from value if isinstance(value, tuple) else [value]


class Fault(Action, frozen=True):
    """A disturbance of nodes or links. Faults can overlap, and each ends independently of the others."""

    REMOVES: ClassVar[Assumption | None] = None
    """The assumption that does not hold for the fault's targets while it is active."""

    @property
    def state(self) -> str:
        """The words that complete "the node is" or "the link is", such as "paused"."""
        raise NotImplementedError

    @property
    def phrase(self) -> str:
        names = [describe_target(name) for name in self.named()]
        return f"{listed(names)} {'are' if names[1:] else 'is'} {self.state}"

    @property
    def delay_s(self) -> float:
        """The time by which messages or fsyncs that the fault delays can outlast it."""
        return 0.0

    def find_targets(self, nodes: Sequence[str], resolve: Callable[[str], str]) -> Sequence[Target]:
        """Return the nodes or links to disturb in a cluster of `nodes`. `resolve` turns a role into a node."""
        raise NotImplementedError

    def begin(self, backend: Backend, targets: Sequence[Any]) -> Handle:
        """Disturb the targets, and return the handle that ends the fault."""
        raise NotImplementedError
