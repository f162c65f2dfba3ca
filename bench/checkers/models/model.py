"""Sequential models for the linearizability checker, and the calls that they accept."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from bench.checkers.values import text
from bench.core.operations import Operation

ILLEGAL: Any = type("Illegal", (), {"__repr__": lambda _: "ILLEGAL"})()
"""The result of `step` for a call that is impossible in the given state."""


class Call(NamedTuple):
    """A client's call and its outcome."""

    client: Hashable
    function: str
    value: Any = None
    """The argument."""
    response: Any = None
    invoked_s: float = 0.0
    completed_s: float = math.inf
    """For an unknown outcome, when the client gave up; infinity if it is still waiting."""
    key: str | None = None
    known: bool = True
    """If false, the call may take effect at any time after its invocation, or never. Calls that definitely did not
    happen are left out of a history."""
    source: Operation | None = None
    """The operation that the call was converted from."""
    read_index: int | None = None
    """The log index of the value that a read returned. None if it was not reported or there was no value."""


READS = ("read", "get", "get_all")


def expected_and_new(cas: Call) -> tuple[Any, Any]:
    """Return the two arguments of a compare-and-set. Raises ValueError."""
    if not isinstance(cas.value, tuple | list) or len(cas.value) != 2:
        raise ValueError(f"a cas takes [expected new], not {text(cas.value)}")
    return cas.value[0], cas.value[1]


Parts = Mapping[str, Sequence[Call]]


def as_one(calls: Sequence[Call]) -> Parts:
    """Treat all calls as calls on one object."""
    return {"": calls}


def by_key(calls: Sequence[Call]) -> Parts:
    """Treat each key as a separate object."""
    parts: dict[str, list[Call]] = defaultdict(list)
    for call in calls:
        parts["" if call.key is None else call.key].append(call)
    return parts


@dataclass(frozen=True)
class Model:
    name: str
    initial: Hashable
    step: Callable[[Any, Call], Any]
    """Returns the state after the call, or ILLEGAL."""
    partition: Callable[[Sequence[Call]], Parts] = as_one
    read_only: Callable[[Call], bool] = lambda _: False
    """Returns whether the call never changes the state. This speeds up the search."""
    operations: frozenset[str] = frozenset()
    """The supported functions. If empty, `step` decides."""
    rank: Callable[[Call], int | None] = lambda _: None
    """Returns the log index that a write reported, or None."""
    expected_response: Callable[[Any, Call], Any] | None = None
    """Returns the response that a read-only call would get in a state. Used in counterexamples."""
    seen: Callable[[Call], Iterable[int]] = lambda _: ()
    """Returns the log indexes of the writes that the call observed."""
    write_labels: Callable[[Call], Iterable[Hashable]] = lambda _: (None,)
    """Returns labels for a write of unknown outcome. The search tries the write when `wanted` returns one of them."""
    needed_labels: Callable[[Any, Call], Iterable[Hashable]] = lambda *_: (None,)
    """Returns the labels of writes that could make an illegal call legal, likeliest first."""
    resolve_unknown: Callable[[Sequence[Call]], Sequence[Call]] = lambda calls: calls
    """Resolves unknown outcomes from other calls, such as a read that saw the write."""


Rule = Callable[[Any, Call], Any]
"""A `step` for one kind of call."""


def model_from_rules(
    name: str,
    initial: Hashable,
    rules: Mapping[str, Rule],
    read_only: Callable[[Call], bool],
    partition: Any = by_key,
    **hints: Any,
) -> Model:

    def step(state: Any, call: Call) -> Any:
        return rules[call.function](state, call)

    return Model(name, initial, step, partition, read_only, frozenset(rules), **hints)


def first_unsupported(model: Model, calls: Iterable[Call]) -> Call | None:
    return next((call for call in calls if model.operations and call.function not in model.operations), None)
