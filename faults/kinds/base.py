"""The base classes of faults and of the other actions of a schedule."""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from typing import Annotated, Any, ClassVar, NamedTuple, Self

import msgspec

from faults.arguments import convert_fields
from faults.disk.file_calls import KINDS, FileCall
from faults.errors import UserError
from faults.kinds.mechanisms import Hits, Mechanisms
from faults.links import Link
from faults.phrases import describe_target, listed

ROLES = {"leader": "Leader", "follower": "Follower"}
"""The roles that can stand for a node, each with its `NodeStatus.role`."""

ANY = "any"
"""In a fault with a `Trigger`, the node at which the event happens."""

Name = Annotated[
    str, msgspec.Meta(pattern="^[A-Za-z0-9][A-Za-z0-9_-]{0,31}\\Z", description="a name such as 'n1' or 'leader'")
]
"""A node name, restricted because it is also used as a folder name."""
Seconds = Annotated[float, msgspec.Meta(ge=0, le=86_400)]
Milliseconds = Annotated[int, msgspec.Meta(ge=0, le=600_000)]

Target = str | Link
"""A node or a link."""


NODE = "node"
"""The unit of faults that have no amount but the number of their nodes."""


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


class Trigger(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True, repr_omit_defaults=True):
    """An event at which a fault begins: a file call, or a line in a log. Raises UserError unless it is one of these.

    The process is stopped at the call until the fault has begun. A line takes up to 50 ms to reach the bench.
    """

    call: str = ""
    """One of `faults.disk.file_calls.KINDS`, or ``*`` for any."""
    path: str = "*"
    """A wildcard for the name of one of the call's files, or for its path within the data folder."""
    after: bool = False
    """Whether the call runs first. The process never sees its result."""
    log: str = ""
    """A part of the line, which may have wildcards."""
    node: Name | None = None
    """The node to watch. By default these are the nodes that the fault names, or else all."""

    def __post_init__(self) -> None:
        convert_fields(self)
        if bool(self.call) == bool(self.log) or (self.log and (self.after or self.path != "*")):
            raise UserError("a trigger is either a file call with its path, or a log line; give one of them")
        if self.path.startswith("/"):
            raise UserError(
                f"the path {self.path!r} is absolute; give a file's name, or its path within the data folder"
            )
        if self.call not in ("", "*", *KINDS):
            raise UserError(f"there is no file call {self.call!r}; there are {', '.join(KINDS)}, or * for any")

    def __str__(self) -> str:
        if self.log:
            return f"when {describe_target(self.node) if self.node else 'it'} logs {self.log!r}"
        of_node = f" of {describe_target(self.node)}" if self.node else ""
        return f"{'after' if self.after else 'before'} the call `{self.call} {self.path}`{of_node}"

    @property
    def needs(self) -> tuple[str, ...]:
        return ("log_lines",) if self.log else ("file_calls", "after_file_calls") if self.after else ("file_calls",)

    def matches(self, event: FileCall | str) -> bool:
        """Return whether a call or a log line is this trigger's event."""
        if isinstance(event, str):
            return bool(self.log) and (self.log in event or fnmatchcase(event, f"*{self.log}*"))
        names = (*event.paths, *(path.rpartition("/")[2] for path in event.paths))
        return self.call in ("*", event.kind) and any(fnmatchcase(name, self.path) for name in names)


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

    def __post_init__(self) -> None:
        convert_fields(self)

    @property
    def needs(self) -> tuple[str, ...]:
        return self.NEEDS

    @property
    def phrase(self) -> str:
        """The action as a clause, such as "the leader is paused"."""
        raise NotImplementedError

    def __str__(self) -> str:
        return f"at {self.at_s:g} s {self.phrase}{f' for {self.for_s:g} s' if self.for_s else ''}"

    @property
    def all_needs(self) -> tuple[str, ...]:
        """The capabilities of the action and of its trigger."""
        return self.needs

    def named(self) -> Iterator[str]:
        """Yield the node names and unresolved roles in the action."""
        for field in self.NAMES:
            value = getattr(self, field)
            yield from value if isinstance(value, tuple) else [value]


class Fault(Action, frozen=True, kw_only=True):
    """A disturbance of nodes or links. Faults can overlap, and each ends independently of the others."""

    on: Trigger | None = None
    """The event for which the fault waits from `at_s` on. It still ends at `at_s + for_s`."""

    IS_INSTANT: ClassVar[bool] = False
    """Whether the fault ends as soon as it has begun."""

    def __str__(self) -> str:
        until = f"from {self.at_s:g} to {self.at_s + self.for_s:g} s"
        return f"{until} {self.phrase} {self.on}" if self.on else super().__str__()

    @property
    def all_needs(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys((self.kind, *self.needs, *(self.on.needs if self.on else ()))))

    @property
    def kind(self) -> str:
        """The name under which a search counts the fault: its capability, or else its class, as in ``cut``."""
        return self.needs[0] if self.needs else re.sub("(?<!^)(?=[A-Z])", "_", type(self).__name__).lower()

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

    def renamed(self, rename: Callable[[str], str]) -> Self:
        """Return the fault with `rename` applied to each node or role that it or its trigger names, except `ANY`."""

        def new_name(name: str) -> str:
            return name if name == ANY else rename(name)

        changes: dict[str, object] = {}
        for field in self.NAMES:
            value = getattr(self, field)
            changes[field] = tuple(map(new_name, value)) if isinstance(value, tuple) else new_name(value)
        if self.on and self.on.node:
            changes["on"] = msgspec.structs.replace(self.on, node=new_name(self.on.node))
        if links := getattr(self, "links", ()):
            changes["links"] = tuple(link.renamed(new_name) for link in links)
        return msgspec.structs.replace(self, **changes)

    def find_targets(self, nodes: Sequence[str], resolve: Callable[[str], str]) -> Sequence[Target]:
        """Return the nodes or links to disturb in a cluster of `nodes`. `resolve` turns a role into a node."""
        raise NotImplementedError

    def replaces(self, earlier: "Fault") -> bool:
        """Return whether this fault ends an earlier one on its targets, if both last until a heal."""
        return type(earlier) is type(self)

    def check(self, cluster: Mechanisms, targets: Sequence[Any]) -> None:
        """Raise UserError if the fault cannot begin on these targets."""

    def begin(self, cluster: Mechanisms, targets: Sequence[Any]) -> Handle:
        """Disturb the targets, and return the handle that ends the fault."""
        raise NotImplementedError
