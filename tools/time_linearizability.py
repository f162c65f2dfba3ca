"""Measure the CPU time and memory of `check` on histories of the built-in models, from its start to its exit.

The arguments are names of histories; run it on quiet cores. Half of the writes that time out take effect. In the
invalid variant of a history, the last read of a key is stale or, if values repeat, returns one that was never written.
"""

import argparse
import random
from collections.abc import Iterator
from typing import Any, NamedTuple

from tools.check_timing import Event, time_check


class Shape(NamedTuple):
    """The parameters of a generated history."""

    operations: int
    keys: int = 3
    timeouts: float = 0.0
    """The share of the writes that time out."""
    clients: int = 5
    values: int | None = None
    """The number of different values. With None, each value is unique."""
    writes: tuple[str, ...] = ("write",)
    model: str = "kv"


SHAPES = {
    "timeouts": Shape(10_000, timeouts=0.05),
    "few-keys": Shape(100_000),
    "many-keys": Shape(100_000, keys=1000),
    "million": Shape(1_000_000),
    "many-clients": Shape(10_000, keys=1, timeouts=0.05, clients=50, writes=("write", "cas")),
    "repeated-values": Shape(10_000, timeouts=0.05, values=5, writes=("write", "cas")),
    "lists": Shape(3000, timeouts=0.05, clients=10, writes=("append",), model="append"),
    "sets": Shape(10_000, timeouts=0.05, values=10, writes=("add", "remove"), model="set"),
}
INITIAL: dict[str, Any] = {"append": (), "set": (), "counter": 0}


def _applied(model: str, state: Any, function: str, value: Any) -> Any:
    """Return the state after a write whose condition, if any, holds."""
    if model == "counter":
        return state + value
    if model == "set":
        others = tuple(element for element in state if element != value)
        return (*others, value) if function == "add" else others
    if model == "append":
        return (*state, value)
    return value[1] if function == "cas" else value


def events(shape: Shape, seed: int, *, valid: bool) -> Iterator[Event]:
    """Yield a history whose values are `[key value]`. Each operation takes effect at one instant while it is open."""
    rng = random.Random(seed)
    states = [INITIAL.get(shape.model)] * shape.keys
    processes = list(range(shape.clients))
    invocations: dict[int, Event] = {}
    completions: dict[int, Event] = {}
    started = 0
    early_state = None
    while started < shape.operations or invocations or completions:
        client = rng.randrange(shape.clients)
        if client in completions:
            completion = completions.pop(client)
            if completion.type == "info":
                processes[client] += shape.clients
            yield completion
        elif client in invocations:
            completions[client] = _execute(shape, rng, states, invocations.pop(client))
        elif started < shape.operations:
            started += 1
            if started == shape.operations // 2:
                early_state = states[0]
            key = rng.randrange(shape.keys)
            function = rng.choice(shape.writes) if rng.random() < 0.5 else "read"
            value: Any = started if shape.values is None else rng.randrange(shape.values)
            if function == "read":
                value = None
            if function == "cas":
                value = (states[key], value)
            invocations[client] = Event("invoke", processes[client], function, (key, value))
            yield invocations[client]
    yield Event("invoke", processes[0], "read", (0, None))
    wrong = early_state if shape.values is None else _applied(shape.model, states[0], shape.writes[0], -1)
    yield Event("ok", processes[0], "read", (0, states[0] if valid else wrong))


def _execute(shape: Shape, rng: random.Random, states: list[Any], invocation: Event) -> Event:
    """Apply an operation to `states`, and return its completion."""
    key, value = invocation.value
    if invocation.f == "read":
        return invocation._replace(type="ok", value=(key, states[key]))
    is_refused = invocation.f == "cas" and value[0] != states[key]
    times_out = rng.random() < shape.timeouts
    is_lost = times_out and rng.random() < 0.5
    if not is_refused and not is_lost:
        states[key] = _applied(shape.model, states[key], invocation.f, value)
    if times_out:
        return invocation._replace(type="info")
    return invocation._replace(type="fail" if is_refused else "ok")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", default=list(SHAPES), help=", ".join(SHAPES))
    parser.add_argument("--seed", type=int, default=0)
    arguments = parser.parse_args()
    if unknown := set(arguments.names) - set(SHAPES):
        parser.error(f"there is no history {min(unknown)}")
    for name in arguments.names:
        shape = SHAPES[name]
        for valid in (True, False):
            figures = time_check(events(shape, arguments.seed, valid=valid), "edn", ["--model", shape.model])
            print(f"{name}, {'valid' if valid else 'invalid'}, {figures}", flush=True)


if __name__ == "__main__":
    main()
