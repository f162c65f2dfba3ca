"""The requests of the log workload. A position is an integer that grows along the log, possibly with gaps."""

import itertools
from collections import defaultdict
from collections.abc import Collection, Iterable
from typing import Any, ClassVar

import msgspec

from bench.core.operations import Access, Operation, Outcome, Request, Response


class Append(Request, frozen=True, gc=False):
    """A request to append one entry to the log. The result is its position, or None if the system reports none."""

    function: ClassVar[str] = "append"
    value: str

    def response_to(self, result: Any, functions: Collection[str]) -> Response:
        if result is not None and (type(result) is not int or result < 0):
            raise ValueError("the entry's position as an integer from 0, or None; raise if the append failed")
        return Response(Outcome.OK, result=result)


class Read(Request, frozen=True, gc=False):
    """A request for successive entries from position `start` on. The result is a list of (position, value) pairs."""

    function: ClassVar[str] = "read"
    access: ClassVar[Access] = Access.STALE_READ
    start: int

    def describe(self) -> str:
        return f"read from position {self.start}"

    def response_to(self, result: Any, functions: Collection[str]) -> Response:
        try:
            entries = Request.response_to(self, result, functions).result
            return Response(Outcome.OK, result=msgspec.convert(entries, list[tuple[int, str]]))
        except (ValueError, msgspec.ValidationError):
            raise ValueError("a list of (position, value) pairs, such as [(7, 'a')], or [] at the end") from None


def entries_of(op: Operation) -> list[tuple[int, str]]:
    """Return the positions and values of a successful read, and nothing for any other operation."""
    return op.value if op.ok and isinstance(op.request, Read) else []


def start_of(read: Operation) -> int:
    return int(read.request.arguments[0])


def next_start(read: Operation) -> int:
    """Return the position after the last entry that the read returned, or its start if it returned none."""
    return max([start_of(read), *(position + 1 for position, _ in entries_of(read))])


def position_of(op: Operation) -> int | None:
    """Return the position at which an append was acknowledged, or None if it has none or `op` is no such append."""
    is_acknowledged = op.ok and op.request.function == Append.function
    return op.value if is_acknowledged and type(op.value) is int else None


def value_of(append: Operation) -> str:
    return str(append.request.arguments[0])


def appends_by_value(history: Iterable[Operation]) -> dict[str, list[Operation]]:
    """Return all appends by their value, whatever their outcome. A scenario may send a value more than once."""
    appends = defaultdict(list)
    for op in history:
        if op.request.function == Append.function:
            appends[value_of(op)].append(op)
    return dict(appends)


def acknowledged_appends(history: Iterable[Operation]) -> list[Operation]:
    """Return the acknowledged appends, with those of the same value next to each other."""
    appends = itertools.chain.from_iterable(appends_by_value(history).values())
    return [append for append in appends if append.ok]
