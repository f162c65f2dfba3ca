"""Fault schedules and their JSON format.

A fault is an interval, not a pair of actions. Any subset of a schedule's faults is therefore a schedule that ends fully
healed, which shrinking relies on. If kill and restart were separate, dropping the restart would leave the node down.

A schedule lists the faults of `faults.kinds`, and the actions of clients and operators that this module defines.
Either can name a role instead of a node. The nemesis resolves it when the action starts.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, ClassVar

import msgspec

from bench.core.operations import AdminRequest, Join, Leave, Transfer
from faults.errors import UserError
from faults.kinds import AnyFault, Fault
from faults.kinds.base import ANY, ROLES, Action, Name, Seconds
from faults.links import CLIENT
from faults.phrases import describe_target

VERSION = 1
"""The version of the JSON format."""
MAX_FAULTS = 10_000
MAX_NODES = 9
ROUNDING_S = 1e-6
"""The time by which a fault may outlast its schedule, because sums of floats are inexact."""


class Clients(Action, frozen=True, kw_only=True):
    """A group of clients that run the case's workload."""

    number: Annotated[int, msgspec.Meta(ge=1, le=64)]

    @property
    def phrase(self) -> str:
        if self.number > 1:
            return f"{self.number} clients write and read"
        return f"{self.number} client writes and reads"


class Admin(Action, frozen=True, kw_only=True):
    """An admin request to `node`, retried until it succeeds or `for_s` has passed. Raises UserError for an address."""

    node: Name
    request: AdminRequest

    NAMES: ClassVar[tuple[str, ...]] = ("node",)

    def __post_init__(self) -> None:
        super().__post_init__()
        if isinstance(self.request, Join) and self.request.address:
            raise UserError(f"Admin sets an address for {self.request.node}; omit it or use JoinAtWrongAddress")

    def named(self) -> Iterator[str]:
        yield self.node
        match self.request:
            case Join(node=name) | Leave(node=name) | Transfer(to=name) if name:
                yield name

    @property
    def needs(self) -> tuple[str, ...]:
        return (self.request.function,)

    @property
    def phrase(self) -> str:
        return f"{describe_target(self.node)} gets the request: {self.request.describe_with_sequence()}"


AnyAction = AnyFault | Clients | Admin


class Schedule(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A list of faults, ordered by start time. Raises UserError if it is inconsistent."""

    nodes: Annotated[tuple[Name, ...], msgspec.Meta(min_length=1, max_length=MAX_NODES)]
    members: tuple[Name, ...]
    """The initial configuration, bootstrapped by its first node. Other nodes run and can join later."""
    length_s: Seconds
    """The time by which all faults have ended."""
    faults: Annotated[tuple[AnyAction, ...], msgspec.Meta(max_length=MAX_FAULTS)]
    version: int = VERSION

    def __post_init__(self) -> None:
        if self.version != VERSION:
            raise UserError(f"unsupported schedule version {self.version}; this program reads version {VERSION}")
        nodes = set(self.nodes)
        members = set(self.members)
        if len(nodes) < len(self.nodes) or nodes & {*ROLES, CLIENT}:
            raise UserError(f"nodes {', '.join(self.nodes)}: names must be unique and not {', '.join(ROLES)}, {CLIENT}")
        if not members or not members <= nodes or len(members) < len(self.members):
            raise UserError("members must be a non-empty subset of nodes, without duplicates")
        for number, fault in enumerate(self.faults):
            self._check(f"fault {number} ({type(fault).__name__})", fault)

    def _check(self, where: str, fault: AnyAction) -> None:
        named = set(fault.named())
        if isinstance(fault, Fault) and fault.on:
            named = (named | {fault.on.node or ANY}) - {ANY}
        unknown = sorted(named - set(self.nodes) - set(ROLES))
        if unknown:
            raise UserError(f"{where} names {', '.join(unknown)}; there are {', '.join((*self.nodes, *ROLES))}")
        until_s = fault.at_s + fault.for_s
        if until_s > self.length_s + ROUNDING_S:
            raise UserError(f"{where} lasts until {until_s:g} s, but the schedule ends at {self.length_s:g} s")

    def stretched(self, factor: float) -> Schedule:
        """Return the schedule with all start times and durations multiplied by `factor`."""
        faults = tuple(
            msgspec.structs.replace(fault, at_s=round(fault.at_s * factor, 7), for_s=round(fault.for_s * factor, 7))
            for fault in self.faults
        )
        return msgspec.structs.replace(self, length_s=self.length_s * factor, faults=faults)

    def repeated(self, times: int) -> Schedule:
        """Return the schedule repeated `times` times in a row."""
        faults = [
            msgspec.structs.replace(fault, at_s=round(fault.at_s + number * self.length_s, 6))
            for number in range(times)
            for fault in self.faults
        ]
        return msgspec.structs.replace(self, length_s=self.length_s * times, faults=tuple(faults))

    def to_json(self) -> bytes:
        """Return JSON with one fault per line, for readable diffs."""
        lines = b",\n".join(b"  " + msgspec.json.encode(fault) for fault in self.faults)
        head = {key: value for key, value in msgspec.to_builtins(self).items() if key != "faults"}
        return msgspec.json.encode(head).removesuffix(b"}") + b', "faults": [\n' + lines + b"\n]}\n"
