"""Seeded histories with a known verdict.

`generate` applies each call to a real object at one instant while the call is in flight, so the history is
linearizable by construction. `MUTATIONS` make one change to a register history and give the expected verdict.
"""

from __future__ import annotations

import math
import random
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from bench.checkers.linearizability.models import Call
from bench.core.verdict import Verdict

Invocation = tuple[str, Any, str | None]
"""Function, argument and key."""


@dataclass(frozen=True)
class Shape:
    count: int
    clients: int
    crashes: float = 0.0
    """The fraction of calls with an unknown outcome."""


def generate(
    rng: random.Random, shape: Shape, invoke: Callable[[random.Random], Invocation], apply: Callable[[Call], Any]
) -> list[Call]:
    """Return a linearizable history. `apply` executes one call at a time and returns its response.

    Times are small integers, so that many events coincide. A client continues after a crashed call.
    """
    free = [0.0] * shape.clients
    calls: list[Call] = []
    instants: list[tuple[float, int]] = []
    for number in range(shape.count):
        client = rng.randrange(shape.clients)
        began_s = free[client] + rng.randrange(3)
        ended_s = began_s + rng.randrange(1, 6)
        free[client] = ended_s + 1
        function, value, key = invoke(rng)
        known = rng.random() >= shape.crashes
        calls.append(Call(client, function, value, None, began_s, ended_s, key, known))
        # A call with an unknown outcome may take effect late, or never.
        late_s = ended_s if known else ended_s + rng.choice((0, 10, math.inf))
        if late_s < math.inf:
            instants.append((began_s + rng.random() * (late_s - began_s), number))
    for _, number in sorted(instants):
        response = apply(calls[number])
        if calls[number].known:
            calls[number] = calls[number]._replace(response=response)
    return calls


# Registers


class Registers:
    """A value for each key, None at first."""

    def __init__(self) -> None:
        self._values: dict[str | None, Any] = {}

    def apply(self, call: Call) -> Any:
        now = self._values.get(call.key)
        if call.function == "read":
            return now
        expected, new = call.value if call.function == "cas" else (now, call.value)
        if now == expected:
            self._values[call.key] = new
        return now == expected if call.function == "cas" else None


def of_registers(seed: object, shape: Shape, keys: int = 1, values: int = 5) -> list[Call]:
    """Return equal shares of reads, writes and compare-and-sets over few values, as in Jepsen's etcd test."""

    def invoke(rng: random.Random) -> Invocation:
        function, key = rng.choice(("read", "write", "cas")), f"k{rng.randrange(keys)}"
        value = rng.randrange(values)
        return function, {"read": None, "write": value, "cas": (value, rng.randrange(values))}[function], key

    return generate(random.Random(repr(seed)), shape, invoke, Registers().apply)


# Mutations

Mutation = Callable[[Sequence[Call], random.Random], list[Call] | None]
"""Returns None if it does not apply to the history."""


def stale_read(calls: Sequence[Call], rng: random.Random) -> list[Call] | None:
    """Make a read return a value that was overwritten before it began and not rewritten before it ended."""
    reads = [number for number, call in enumerate(calls) if call.function == "read" and call.known]
    for number in rng.sample(reads, len(reads)):
        for value in rng.sample(seen := _values(calls), len(seen)):
            if _is_gone(calls, calls[number], value):
                return _with(calls, number, response=value)
    return None


def _values(calls: Sequence[Call]) -> list[Any]:
    return list(dict.fromkeys(_written(call) for call in calls if call.function != "read"))


def _written(call: Call) -> Any:
    return call.value[1] if call.function == "cas" else call.value


def _is_gone(calls: Sequence[Call], read: Call, value: Any) -> bool:
    """Return whether every possible write of the value was overwritten before the read."""
    here = [call for call in calls if call.key == read.key and call.function != "read"]
    might = [call for call in here if _written(call) == value and call.invoked_s <= read.completed_s]
    if any(not call.known for call in might):
        return False
    since_s = max((call.completed_s for call in might), default=-math.inf)
    return any(
        call.known and call.function == "write" and since_s < call.invoked_s and call.completed_s < read.invoked_s
        for call in here
    )


def garbage_read(calls: Sequence[Call], rng: random.Random) -> list[Call] | None:
    """Make a read return a value that was never written."""
    reads = [number for number, call in enumerate(calls) if call.function == "read" and call.known]
    return _with(calls, rng.choice(reads), response=-1) if reads else None


def crash(calls: Sequence[Call], rng: random.Random) -> list[Call] | None:
    """Make one call's outcome unknown."""
    return _with(calls, rng.randrange(len(calls)), known=False, response=None)


def lost_read(calls: Sequence[Call], rng: random.Random) -> list[Call] | None:
    """Drop one read."""
    reads = [number for number, call in enumerate(calls) if call.function == "read"]
    if not reads:
        return None
    gone = rng.choice(reads)
    return [*calls[:gone], *calls[gone + 1 :]]


def late_response(calls: Sequence[Call], rng: random.Random) -> list[Call] | None:
    """Delay one completion until the client's next call."""
    number = rng.randrange(len(calls))
    call = calls[number]
    later = (other.invoked_s for other in calls if other.client == call.client and other.invoked_s > call.invoked_s)
    return _with(calls, number, completed_s=min(later, default=call.completed_s + 5))


def _with(calls: Sequence[Call], number: int, **changes: Any) -> list[Call]:
    return [*calls[:number], calls[number]._replace(**changes), *calls[number + 1 :]]


MUTATIONS: Mapping[str, tuple[Mutation, Verdict]] = {
    "old read": (stale_read, Verdict.INVALID),
    "odd read": (garbage_read, Verdict.INVALID),
    "kill": (crash, Verdict.VALID),
    "lost read": (lost_read, Verdict.VALID),
    "late answer": (late_response, Verdict.VALID),
}
"""Each mutation, with its verdict when applied to a linearizable history."""


def mutated(calls: Sequence[Call], name: str, seed: object) -> list[Call] | None:
    """Apply the named mutation, or return None if it does not apply."""
    return MUTATIONS[name][0](calls, random.Random(repr(seed)))
