"""The base classes of faults and of the other actions of a schedule."""

import posixpath
from collections.abc import Callable, Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from typing import Annotated, Any, ClassVar, NamedTuple, Self

import msgspec

from faults.arguments import convert_fields
from faults.disk.file_syscalls import CALL_KINDS, FileSyscall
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
Names = Name | Annotated[tuple[Name, ...], msgspec.Meta(min_length=1)]
"""One node, or several on which a fault acts at one instant."""
Seconds = Annotated[float, msgspec.Meta(ge=0, le=86_400)]
Milliseconds = Annotated[int, msgspec.Meta(ge=0, le=600_000)]

Target = str | Link


NODE = "node"
"""The unit of `Hits` for faults that count only the nodes that they reach."""


def combined_hits(each: Iterable[Hits | None]) -> Hits | None:
    """Sum what a fault has affected on each of its nodes or links. Return None if none of them has a count.

    If the fault had no effect on one of them, the sum keeps the reason, preferably one other than unlucky timing.
    """
    counted = [hits for hits in each if hits is not None]
    if not counted:
        return None
    worst = max(counted, key=lambda hits: (bool(hits.missed), not hits.by_chance))
    return worst._replace(amount=sum(hits.amount for hits in counted))


class Handle(NamedTuple):
    """The functions that end an active fault and count what it has affected. Both take a list of its nodes or links."""

    end: Callable[[Sequence[Any]], None]
    hits: Callable[[Sequence[Any]], Hits | None]
    """Returns the hits so far, or None if the fault does not count them."""


class Trigger(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True, repr_omit_defaults=True):
    """An event at which a fault begins: a file syscall in a node's data folder, or a line in its log.

    Pass it to any fault as `on`. The fault begins once, at the first matching event, and may name the node of that
    event as ``"any"``. At a syscall, the process is suspended until the fault has begun. A line takes up to 50 ms to
    reach the bench, and the node keeps running meanwhile. If the event never comes, the fault has missed.

    Needs ``file_syscalls``, with `after` also ``after_file_syscalls``, or ``log_lines``; the simulator has none of
    them. Raises UserError unless exactly one of `call` and `log` is set, and for an unknown call or an absolute path.

    Example: ``with cluster.inject(Kill("any", on=Trigger("rename", "snap/*", after=True))):``
    """

    call: str = ""
    """One of create, sync, rename, link, remove, truncate, allocate and mkdir, or ``*`` for any."""
    path: str = "*"
    """A glob pattern for a file of the syscall: its name, or its path within the data folder."""
    after: bool = False
    """Whether the syscall executes before the fault begins. The process never sees its result."""
    log: str = ""
    """A substring of the log line, which may contain glob wildcards."""
    node: Name | None = None
    """The node to watch. By default these are the nodes that the fault names, or else all."""

    def __post_init__(self) -> None:
        convert_fields(self)
        is_call = self.call and not self.log
        is_log_line = self.log and not (self.call or self.after or self.path != "*")
        if not (is_call or is_log_line):
            raise UserError("a trigger is either a file syscall with its path, or a log line; give one of them")
        if self.path.startswith("/"):
            raise UserError(
                f"the path {self.path!r} is absolute; give a file's name, or its path within the data folder"
            )
        if self.call not in ("", "*", *CALL_KINDS):
            raise UserError(f"there is no file syscall {self.call!r}; there are {', '.join(CALL_KINDS)}, or * for any")

    def __str__(self) -> str:
        if self.log:
            subject = describe_target(self.node) if self.node else "it"
            return f"when {subject} logs {self.log!r}"
        when = "after" if self.after else "before"
        of_node = f" of {describe_target(self.node)}" if self.node else ""
        call = self.call if self.path == "*" else f"{self.call} {self.path}"
        event = "file syscall" if call == "*" else f"`{call}`"
        return f"{when} the next {event}{of_node}"

    @property
    def needs(self) -> tuple[str, ...]:
        if self.log:
            return ("log_lines",)
        if self.after:
            return ("file_syscalls", "after_file_syscalls")
        return ("file_syscalls",)

    def matches(self, event: FileSyscall | str) -> bool:
        """Return whether a call or a log line is this trigger's event."""
        if isinstance(event, str):
            return bool(self.log) and (self.log in event or fnmatchcase(event, f"*{self.log}*"))
        names = [*event.paths, *map(posixpath.basename, event.paths)]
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
    """In a schedule, the time at which it begins."""
    for_s: Seconds = 0.0
    """In a schedule, how long it lasts."""

    NAMES: ClassVar[tuple[str, ...]] = ()
    """The fields that hold node names or roles."""
    BLOCKS: ClassVar[bool] = False
    """Whether its start takes seconds, so that the rest of the schedule waits for it."""

    def __post_init__(self) -> None:
        convert_fields(self)

    @property
    def needs(self) -> tuple[str, ...]:
        """The capabilities that the cluster must have for this action, besides the one that a fault's `kind` names."""
        return ()

    @property
    def phrase(self) -> str:
        """The action as a clause, such as "the leader is paused"."""
        raise NotImplementedError

    def __str__(self) -> str:
        duration = f" for {self.for_s:g} s" if self.for_s else ""
        return f"at {self.at_s:g} s {self.phrase}{duration}"

    @property
    def all_needs(self) -> tuple[str, ...]:
        """All capabilities that the cluster must have for this action, including those for a fault's trigger."""
        return self.needs

    def named(self) -> Iterator[str]:
        """Yield the node names and unresolved roles in the action."""
        for field in self.NAMES:
            value = getattr(self, field)
            if isinstance(value, tuple):
                yield from value
            else:
                yield value


class Fault(Action, frozen=True, kw_only=True):
    """A fault on nodes or links. Creating one does nothing; pass it to a cluster.

    With `Cluster.inject` it lasts until the block ends, with `Cluster.begin` until it is healed, and in a schedule from
    `at_s` to `at_s + for_s`. Faults can overlap, and each ends independently of the others.

    A node is a name, ``"leader"`` or ``"follower"``. A role is resolved once, when the fault is injected. A fault that
    affects nothing, such as a pause of a node that is down, has *missed*, and the run reports that.

    Creating a fault raises UserError for a field of the wrong type or out of range. Injecting it raises
    UnsupportedError if the cluster lacks a capability that it needs, and NoSuchNodeError for an unknown node or a role
    that no node has.
    """

    on: Trigger | None = None
    """The event for which the fault waits from `at_s` on. It still ends at `at_s + for_s`."""

    IS_INSTANT: ClassVar[bool] = False
    """Whether the fault ends as soon as it has begun."""
    IS_IDEMPOTENT: ClassVar[bool] = False
    """Whether repeating the active fault changes nothing. A second `Strand`, for one, silences new connections."""

    def __str__(self) -> str:
        if not self.on:
            return super().__str__()
        return f"from {self.at_s:g} to {self.at_s + self.for_s:g} s {self.phrase} {self.on}"

    @property
    def all_needs(self) -> tuple[str, ...]:
        needs = [self.kind, *self.needs]
        if self.on:
            needs += self.on.needs
        return tuple(dict.fromkeys(needs))

    @property
    def kind(self) -> str:
        """The fault's key in `faults.kinds.KINDS`, such as "kill". It also names the capability the fault needs."""
        raise NotImplementedError

    @property
    def state(self) -> str:
        """The words that complete "the node is" or "the link is", such as "paused"."""
        raise NotImplementedError

    @property
    def phrase(self) -> str:
        names = [describe_target(name) for name in self.named()]
        verb = "are" if len(names) > 1 else "is"
        return f"{listed(names)} {verb} {self.state}"

    @property
    def delay_s(self) -> float:
        """The longest delay that the fault adds to a message or an fsync."""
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
        """Return whether `Cluster.begin` of this fault ends the active fault `earlier` where their targets overlap."""
        return type(earlier) is type(self)

    def check(self, cluster: Mechanisms, targets: Sequence[Any]) -> None:
        """Raise UserError if the fault cannot begin on these targets."""

    def begin(self, cluster: Mechanisms, targets: Sequence[Any]) -> Handle:
        """Inject the fault on the nodes or links `targets`, and return the handle that ends the fault."""
        raise NotImplementedError
