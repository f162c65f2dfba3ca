"""What a model is made of: calls, and what an object does with each."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from bench.checkers.values import text
from bench.core.operations import Operation

ILLEGAL: Any = type("Illegal", (), {"__repr__": lambda _: "ILLEGAL"})()
"""In place of a state: nothing that the object does in this state fits the call."""


class Call(NamedTuple):
    """One call of one client, and what came of it."""

    client: Hashable
    function: str
    """What it asks for, by the name that the model knows."""
    value: Any = None
    """What it is asked with."""
    response: Any = None
    """What the client was told."""
    invoked_s: float = 0.0
    completed_s: float = math.inf
    """When the client gave up, if it is not `known`; infinity while it waits."""
    key: str | None = None
    known: bool = True
    """Whether it took effect before it was completed; if not, it may do so at any time since it was invoked, or never.
    A call that had no effect, and never will, is none."""
    source: Operation | None = None
    """The operation that this tells of, if there is one."""
    at: int | None = None
    """Where in the order of all that the object did the write is whose value a read was told; None if nobody said, and
    if there is no value."""


READS = ("read", "get", "get_all")
"""Calls that are told a value, in all models here."""


def expected_and_new(cas: Call) -> tuple[Any, Any]:
    """The values of a compare-and-set. Raises ValueError."""
    if not isinstance(cas.value, tuple | list) or len(cas.value) != 2:
        raise ValueError(f"a cas has [expected new], not {text(cas.value)}")
    return cas.value[0], cas.value[1]


Parts = Mapping[str, Sequence[Call]]


def as_one(calls: Sequence[Call]) -> Parts:
    """All calls are of one object."""
    return {"": calls}


def by_key(calls: Sequence[Call]) -> Parts:
    """Each key is an object of its own."""
    parts: dict[str, list[Call]] = defaultdict(list)
    for call in calls:
        parts["" if call.key is None else call.key].append(call)
    return parts


@dataclass(frozen=True)
class Model:
    name: str
    initial: Hashable
    step: Callable[[Any, Call], Any]
    """The state after the call, or ILLEGAL."""
    partition: Callable[[Sequence[Call]], Parts] = as_one
    looks: Callable[[Call], bool] = lambda _: False
    """Whether the call changes nothing, in whatever state it is legal. A search is quicker for knowing it."""
    operations: frozenset[str] = frozenset()
    """The calls that it knows; empty if that is for `step` alone to say."""
    rank: Callable[[Call], int | None] = lambda _: None
    """Where in the order of all that it did the object says that it did this; None if it says nothing of the kind, as
    of a call that only looked."""
    sees: Callable[[Any, Call], Any] | None = None
    """What a call that only looks would be told in a state, for people."""
    seen: Callable[[Call], Iterable[int]] = lambda _: ()
    """Where in that order the writes are which the call shows to have been done."""
    kinds: Callable[[Call], Iterable[Hashable]] = lambda _: (None,)
    """What a write of unknown outcome may be wanted for: names that only `wanted` has to know."""
    wanted: Callable[[Any, Call], Iterable[Hashable]] = lambda *_: (None,)
    """For which of them a write is wanted before a call that is not legal in this state; the likeliest first."""
    settled: Callable[[Sequence[Call]], Sequence[Call]] = lambda calls: calls
    """The same calls, where those of unknown outcome are known if others show what came of them."""


Rule = Callable[[Any, Call], Any]
"""A `step` for one kind of call."""


def of_rules(
    name: str,
    initial: Hashable,
    rules: Mapping[str, Rule],
    looks: Callable[[Call], bool],
    partition: Any = by_key,
    **ranks: Any,
) -> Model:
    """A model that has a rule for each kind of call."""

    def step(state: Any, call: Call) -> Any:
        return rules[call.function](state, call)

    return Model(name, initial, step, partition, looks, frozenset(rules), **ranks)


def unknown_to(model: Model, calls: Iterable[Call]) -> Call | None:
    """The first call that the model does not know."""
    return next((call for call in calls if model.operations and call.function not in model.operations), None)
