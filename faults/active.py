"""Bookkeeping for overlapping faults. No I/O.

Each link and node has a list of active faults, oldest first, and its state is their sum. Ending a fault recomputes the
sum, so it never undoes another fault, even an identical one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Generic, Protocol, TypeVar

# Phrases that follow a node's name, as in "n1 fails its next fsync".
SLOW_DISK = "fsyncs {:g} ms slower"
CLOCK_OFFSET = "has a wall clock off by {:+d} s"
FULL_DISK = "has a full disk"
NO_MEMORY = "cannot allocate memory"
FAILED_FSYNC = "fails its next fsync"


class Summable(Protocol):
    """The effect of a fault. Adding two effects combines them."""

    def __add__(self: S, other: S, /) -> S: ...


S = TypeVar("S", bound=Summable)


@dataclass(frozen=True, eq=False)
class ActiveFault(Generic[S]):
    """An injected fault, compared by identity."""

    kind: str
    effect: S
    by_command: bool = False
    """Whether it lasts until a command ends it or replaces it with another of its kind."""


Change = Callable[[tuple[ActiveFault[S], ...]], tuple[ActiveFault[S], ...]]
"""An update to the active faults of a link or node."""


def total(faults: Iterable[ActiveFault[S]], healthy: S) -> S:
    return sum((fault.effect for fault in faults), healthy)


def with_fault(fault: ActiveFault[S]) -> Change[S]:
    """Return a change that adds the fault. Among `by_command` faults, it replaces any of the same kind."""

    def change(faults: tuple[ActiveFault[S], ...]) -> tuple[ActiveFault[S], ...]:
        kept = (other for other in faults if not (fault.by_command and other.by_command and other.kind == fault.kind))
        return (*kept, fault)

    return change


def without(ended: ActiveFault[S]) -> Change[S]:
    return lambda faults: tuple(fault for fault in faults if fault is not ended)


def without_kinds(kinds: Iterable[str]) -> Change[S]:
    ended = frozenset(kinds)
    return lambda faults: tuple(fault for fault in faults if fault.kind not in ended)
