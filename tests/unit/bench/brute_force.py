"""Random histories and a brute-force oracle to compare with `bench.checkers.linearizability.checker`.

`python -m tests.unit.bench.brute_force 100000` compares that many histories and prints counts per model.
"""

from __future__ import annotations

import math
import random
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

from bench.checkers.linearizability.models import Call
from bench.checkers.linearizability.order_search import DeadEnd, ObjectHistory, breadth_first, depth_first
from bench.workloads.key_value.linearizability import MODELS
from bench.workloads.key_value.log_order import linearizes_in_log_order
from bench.workloads.key_value.requests import Item
from tests.unit.bench.generated_histories import Invocation, Shape, generate

Outcomes = Iterator[tuple[Any, Any]]
"""Each possible state after a call, with the response."""


def of_register(state: Any, call: Call) -> Outcomes:
    match call.function:
        case "read":
            yield state, state
        case "write":
            yield call.value, None
        case "cas":
            yield (call.value[1], True) if call.value[0] == state else (state, False)


def of_append(state: Any, call: Call) -> Outcomes:
    yield (state, list(state or ())) if call.function == "read" else ([*(state or ()), call.value], None)


def of_counter(state: Any, call: Call) -> Outcomes:
    number = state or 0
    yield (number, number) if call.function == "read" else (number + call.value, None)


def of_set(state: Any, call: Call) -> Outcomes:
    now = set(state or ())
    match call.function:
        case "read":
            yield now, sorted(now)
        case "add":
            yield now | {call.value}, None
        case "remove":
            yield now - {call.value}, None


EPSILON = 1e-9
KV_WRITES = ("put", "cas_index", "delete", "set_all", "delete_all")


class ReadResult(NamedTuple):
    """A value and its log index."""

    value: Any
    at: Any


class Refused(NamedTuple):
    """The store's response to a write whose condition was false, with the key's index."""

    at: int | None = None


def with_response(call: Call, response: Any) -> Call:
    """Record the store's response to a write, which is its index or a refusal."""
    if isinstance(response, Refused):
        return call._replace(response=False, version=response.at)
    return call._replace(response=None, version=response)


def items_of(call: Call) -> Sequence[Item]:
    match call.function:
        case "put":
            return [Item(call.key or "", call.value)]
        case "cas_index":
            return [Item(call.key or "", *call.value)]
        case "delete":
            return [Item(call.key or "", None, call.value)]
    batch: Sequence[Item] = call.value
    return batch


def of_kv(state: Any, call: Call) -> Outcomes:
    """Yield the outcomes in a store whose state is the last index plus each key's value and index.

    A write takes its reported index or, without one, any greater index: an integer, or a fraction that is never
    seen.
    """
    last: float = state[0] if state else 0
    kept: dict[str, tuple[str | None, Any]] = state[1] if state else {}
    if call.function == "get":
        yield state, ReadResult(*kept.get(call.key or "", (None, None)))
        return
    if call.function == "get_all":
        yield state, {key: kept[key][0] for key in call.value if key in kept}
        return
    items = items_of(call)
    indexes = [kept.get(item.key, (None, 0))[1] for item in items]
    if any(item.expected_index not in (None, at) for item, at in zip(items, indexes, strict=True)):
        yield state, Refused(None if call.function in ("set_all", "delete_all") else indexes[0])
    else:
        if call.function == "delete" and not indexes[0]:
            yield state, Refused(0)  # The store may also acknowledge it.
        free: list[float]
        if call.known and call.response is None and call.version is not None:
            free = [call.version] if call.version > last else []
        else:
            free = [*range(math.floor(last) + 1, 13), last + EPSILON]
        for at in free:
            new = kept | {item.key: (item.value, at) for item in items}
            yield (at, {key: entry for key, entry in new.items() if entry[0] is not None}), at


def fits(call: Call, response: Any) -> bool:
    """Return whether the call's recorded response matches the object's. The record may omit the index."""
    if isinstance(response, ReadResult):
        return not call.known or (call.response == response.value and call.version in (None, response.at))
    if call.known and call.function in KV_WRITES:
        expected = with_response(call, response)
        return call.response is expected.response and call.version in (None, expected.version)
    return not call.known or response == call.response


REFERENCE: dict[str, Callable[[Any, Call], Outcomes]] = {
    "register": of_register,
    "append": of_append,
    "counter": of_counter,
    "set": of_set,
    "kv": of_kv,
}


def has_an_order(name: str, must: Sequence[Call], may: Sequence[Call] = (), state: Any = None) -> bool:
    """Return whether all of `must` and some of `may` have a legal order that respects real time."""
    if not must:
        return True
    first_s = min(call.completed_s for call in must)
    for which in (must, may):
        for number, call in enumerate(which):
            if call.invoked_s > first_s:
                continue
            rest = [*which[:number], *which[number + 1 :]]
            left, optional = (rest, may) if which is must else (must, rest)
            for new, response in REFERENCE[name](state, call):
                if fits(call, response) and has_an_order(name, left, optional, new):
                    return True
    return False


FUNCTIONS = {
    "register": ["read", "write", "cas"],
    "append": ["read", "append"],
    "counter": ["read", "add"],
    "set": ["read", "add", "remove"],
    "kv": ["get", "get", "put", "cas_index", "delete"],
    "batches": ["get", "get_all", "put", "cas_index", "delete", "set_all", "set_all", "delete_all"],
    "guesses": ["put", "set_all", "set_all", "set_all"],
}
"""The functions in each kind of history. In "guesses", no response has an index but many writes expect one."""
OF_KV = ("kv", "batches", "guesses")
MODEL_OF = {kind: "kv" if kind in OF_KV else kind for kind in FUNCTIONS}
KEYS = {"kv": "k", "batches": "kji", "guesses": "kj"}
EXPECTED = {"guesses": [None, 1, 2, 2]}


def _random_call(kind: str, rng: random.Random) -> Invocation:
    value, function = rng.randrange(3), rng.choice(FUNCTIONS[kind])
    key = rng.choice(KEYS[kind]) if kind in OF_KV else None
    match kind, function:
        case _, "cas":
            return function, (value, rng.randrange(3)), key
        case _, "cas_index":
            return function, (str(value), rng.choice(EXPECTED.get(kind, range(5)))), key
        case _, "delete":
            return function, rng.choice([None, None, 0, 1, 2, 3]), key
        case _, "put":
            return function, str(value), key
        case _, "get_all":
            return function, _random_keys(kind, rng), None
        case _, "set_all" | "delete_all":
            to = str(value) if function == "set_all" else None
            expected = EXPECTED.get(kind, [None, None, 0, 1, 2, 3, 4])
            return function, tuple(Item(name, to, rng.choice(expected)) for name in _random_keys(kind, rng)), None
        case "counter", "add":
            return function, value - 1, key
        case _, "read" | "get":
            return function, None, key
    return function, value, key


def _random_keys(kind: str, rng: random.Random) -> tuple[str, ...]:
    return tuple(rng.sample(KEYS[kind], rng.randrange(1, len(KEYS[kind]) + 1)))


def history(kind: str, rng: random.Random, count: int, *, clients: int = 3, crashes: float = 0.3) -> list[Call]:
    """Return a random linearizable history."""
    state: Any = None

    def do(call: Call) -> Any:
        nonlocal state
        state, response = rng.choice(list(REFERENCE[MODEL_OF[kind]](state, call))[:2])
        if kind == "guesses":
            return Refused() if isinstance(response, Refused) else None
        return response

    calls = generate(rng, Shape(count, clients, crashes), lambda rng: _random_call(kind, rng), do)
    calls = [with_response(call, call.response) if call.function in KV_WRITES else call for call in calls]
    return [_unpack_read(call, rng) if isinstance(call.response, ReadResult) else call for call in calls]


def _unpack_read(read: Call, rng: random.Random) -> Call:
    """Unpack a read's result, and sometimes keep its log index."""
    value, at = read.response
    return read._replace(response=value, version=at if isinstance(at, int) and rng.random() < 0.7 else None)


def mutated(kind: str, rng: random.Random, calls: list[Call]) -> list[Call]:
    """Change one call's response or completion time, or make its outcome unknown."""
    number = rng.randrange(len(calls))
    call = calls[number]
    response: Any = {
        "read": {"append": [0], "set": [1]}.get(kind, rng.randrange(3)),
        "get": rng.choice([None, "0", "1", "2"]),
        "get_all": {key: rng.choice("012") for key in _random_keys(kind, rng)} if call.function == "get_all" else None,
        "cas": call.response is False,
    }.get(call.function, call.response)
    if kind in OF_KV and not call.function.startswith("get") and call.known:
        refused = Refused(None if call.function.endswith("_all") else rng.randrange(5))
        response = rng.choice([None, Refused()] if kind == "guesses" else [1, 2, 3, 4, 5, None, refused, Refused()])
    crashed: dict[str, Any] = {"known": False, "response": None, "version": None}
    changed: dict[str, Any] = {"response": response, "version": None if response is None else call.version}
    if call.function in KV_WRITES and call.known:
        changed = with_response(call, response)._asdict()
    changes = [changed, changed, {"completed_s": call.invoked_s}, crashed]
    if call.function == "get" and call.known and call.response is not None:
        changes.append({"version": rng.randrange(1, 8)})
    return [*calls[:number], call._replace(**rng.choice(changes)), *calls[number + 1 :]]


def run_search(search: Any) -> DeadEnd | None:
    """Run a search without a budget."""
    while True:
        try:
            next(search)
        except StopIteration as end:
            stuck: DeadEnd | None = end.value
            return stuck


def cross_check(kind: str, calls: list[Call]) -> bool:
    """Return whether the history is linearizable, asserting that the searches and heuristic match brute force."""
    name = MODEL_OF[kind]
    expected = has_an_order(name, [call for call in calls if call.known], [call for call in calls if not call.known])
    settled = ObjectHistory(MODELS[name], MODELS[name].resolve_unknown(calls))
    assert (run_search(breadth_first(settled)) is None) == expected, (name, calls)
    assert expected or name != "kv" or not linearizes_in_log_order(settled), (name, calls)
    part = ObjectHistory(MODELS[name], calls)
    depth, breadth = (run_search(search(part)) for search in (depth_first, breadth_first))
    assert [depth is None, breadth is None] == [expected, expected], (name, calls)
    assert expected or name != "kv" or not linearizes_in_log_order(part), (name, calls)
    if depth is not None and breadth is not None:
        assert depth.position == breadth.position, (name, calls)
        must, may = part.calls[: depth.position + 1], part.calls[depth.position + 1 :]
        assert not has_an_order(name, must, may), (name, calls)
        assert has_an_order(name, must[:-1], [must[-1], *may]), (name, calls)
    return expected


def compare(count: int, seed: int, kinds: Sequence[str] = tuple(FUNCTIONS)) -> Counter[tuple[str, bool]]:
    """Compare `count` random histories, and count them by kind and verdict."""
    rng, counts = random.Random(seed), Counter[tuple[str, bool]]()
    for number in range(count):
        kind = kinds[number % len(kinds)]
        calls = history(kind, rng, rng.randrange(1, 7))
        for _ in range(rng.choice([0, 1, 1, 2, 3])):
            calls = mutated(kind, rng, calls)
        counts[kind, cross_check(kind, calls)] += 1
    return counts


if __name__ == "__main__":
    kinds = sys.argv[2:] or list(FUNCTIONS)
    for (kind, legal), times in sorted(compare(int(sys.argv[1]), 1, kinds).items()):
        print(f"{times:7} {kind} {'linearizable' if legal else 'not linearizable'}")
