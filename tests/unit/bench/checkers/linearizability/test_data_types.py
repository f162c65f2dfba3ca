"""The searches that use a model's data type, against a plain exhaustive search.

`python -m tests.unit.bench.checkers.linearizability.test_data_types 10000` compares that many histories of each kind.
"""

import functools
import math
import random
import sys
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, NamedTuple

import pytest

from bench.checkers.linearizability.checker import Counterexample, check_linearizable
from bench.checkers.linearizability.data_types import prepare
from bench.checkers.linearizability.models import ILLEGAL, READS, Call, Model, append, counter, register, set_model
from bench.checkers.linearizability.order_search import ObjectHistory, breadth_first
from bench.core.verdict import Verdict
from bench.workloads.key_value.linearizability import kv, strict_kv
from tests.unit.bench.brute_force import run_search
from tests.unit.bench.generated_histories import Invocation, Shape, generate


class Kind(NamedTuple):
    model: Model
    writes: Sequence[str]
    values: Sequence[Any] | None
    """None for unique values."""
    has_refusals: bool = True


KINDS = {
    "register": Kind(register, ("write", "put", "cas"), (None, 1, 2)),
    "register with a first value": Kind(replace(register, initial=1), ("write", "cas", "cas"), (1, 2, 3, 4)),
    "unique register": Kind(register, ("write", "cas"), None, has_refusals=False),
    "kv": Kind(kv, ("write", "put", "cas", "delete"), (None, "a", "b")),
    "unique kv": Kind(kv, ("write", "put"), None),
    "text": Kind(kv, ("put", "append", "append", "delete"), ("", "a", "b", "ab")),
    "list": Kind(append, ("append",), (None, 1, 2)),
    "unique list": Kind(append, ("append",), None),
    "set": Kind(set_model, ("add", "remove"), (None, 1, 2)),
    "growing counter": Kind(counter, ("add",), (None, 0, 2, 3)),
    "counter": Kind(counter, ("add", "dec"), (None, 0, 1, -2)),
}


def history(kind: Kind, rng: random.Random, shape: Shape) -> list[Call]:
    """Return a linearizable history of one object."""
    model = kind.model
    state = model.initial
    written: list[Any] = [None]

    def invoke(rng: random.Random) -> Invocation:
        function = rng.choice(kind.writes if rng.random() < 0.6 else READS)
        if function in (*READS, "delete"):
            return function, None, None
        expected = rng.choice(kind.values or written[-3:])
        written.append(rng.choice(kind.values) if kind.values else len(written))
        return function, (expected, written[-1]) if function == "cas" else written[-1], None

    def apply(call: Call) -> Any:
        nonlocal state
        assert model.expected_response is not None
        if call.function in READS:
            return model.expected_response(state, call)
        new = model.step(state, call)
        if new is ILLEGAL:
            return False
        state = new
        return state if model is counter and rng.random() < 0.2 else None

    calls = generate(rng, shape, invoke, apply)
    return [call for call in calls if kind.has_refusals or call.response is not False]


def mutated(calls: Sequence[Call], rng: random.Random) -> list[Call]:
    """Give one call the response of a similar call, shorten it, or remove it."""
    number = rng.randrange(len(calls))
    call = calls[number]
    similar = [
        other for other in calls if other.function == call.function or {other.function, call.function} == {*READS}
    ]
    changed = [call._replace(response=rng.choice(similar).response)] if call.known else []
    instant = rng.choice([call.invoked_s, call.completed_s])
    shortened = [call._replace(invoked_s=instant, completed_s=instant)]
    return [*calls[:number], *rng.choice([changed, changed, shortened, []]), *calls[number + 1 :]]


def has_an_order(model: Model, calls: Sequence[Call], count: int) -> bool:
    """Return whether the first `count` calls and some of the others have a legal order, by trying every order."""

    @functools.cache
    def search(left: frozenset[int], state: Any) -> bool:
        deadline_s = min((calls[number].completed_s for number in left if number < count), default=math.inf)
        ready = (number for number in left if calls[number].invoked_s <= deadline_s)
        steps = ((number, model.step(state, calls[number])) for number in ready)
        return deadline_s == math.inf or any(
            new is not ILLEGAL and search(left - {number}, new) for number, new in steps
        )

    return search(frozenset(range(len(calls))), model.initial)


def assert_explains(found: Counterexample, part: ObjectHistory) -> None:
    assert not has_an_order(part.model, part.calls, found.completed)
    assert has_an_order(part.model, part.calls, found.completed - 1)
    assert set(part.calls[: found.completed - 1]) <= set(found.order)
    assert len(set(found.order)) == len(found.order)
    state = part.model.initial
    for position, call in enumerate(found.order):
        assert not call.known or all(earlier.invoked_s <= call.completed_s for earlier in found.order[:position])
        state = part.model.step(state, call)
        assert state is not ILLEGAL
    assert state == found.state


def compare(name: str, count: int) -> Counter[bool]:
    """Compare each search with the exhaustive one on `count` random histories, and count them by verdict."""
    kind = KINDS[name]
    rng = random.Random(name)
    verdicts = Counter[bool]()
    for _ in range(count):
        calls = history(kind, rng, Shape(rng.randrange(4, 13), rng.randrange(2, 6), rng.choice([0, 0.2, 0.4])))
        for _ in range(rng.randrange(5)):
            calls = mutated(calls, rng) if calls else calls
        calls = [call._replace(client=number) for number, call in enumerate(calls)]
        part = prepare(kind.model, calls)
        if not part.end:
            continue
        assert type(part) is not ObjectHistory
        is_legal = has_an_order(kind.model, part.calls, part.end)
        verdicts[is_legal] += 1
        assert check_linearizable(calls, kind.model).verdict is (Verdict.VALID if is_legal else Verdict.INVALID), calls
        for search in (*part.searches(), breadth_first(part)):
            dead_end = run_search(search)
            assert (dead_end is None) == is_legal, calls
            if dead_end is not None:
                assert_explains(Counterexample("", part, dead_end), part)
    return verdicts


@pytest.mark.parametrize("name", KINDS)
def test_verdict_and_counterexample_match_an_exhaustive_search(name: str) -> None:
    verdicts = compare(name, 200)
    assert min(verdicts[True], verdicts[False]) >= 10


@pytest.mark.parametrize("name", [name for name in KINDS if "counter" not in name])
def test_many_timeouts_are_decided_within_the_budget(name: str) -> None:
    kind = KINDS[name]
    calls = history(kind, random.Random(0), Shape(300, 4, 0.1))
    last_s = max(call.completed_s for call in calls)
    never_written = ("never",) if kind.model in (append, set_model) else "never"
    wrong = Call("last", "read", None, never_written, last_s + 1, last_s + 2)
    assert check_linearizable(calls, kind.model).verdict is Verdict.VALID
    found = check_linearizable([*calls, wrong], kind.model).counterexample
    assert found is not None
    assert found.call == wrong


@pytest.mark.parametrize("model", [register, kv])
def test_a_copy_of_a_model_with_another_step_has_no_data_type(model: Model) -> None:
    rejects_everything = replace(model, step=lambda *_: ILLEGAL)
    assert check_linearizable([Call(0, "write", 1, None, 0, 1)], rejects_everything).verdict is Verdict.INVALID


@pytest.mark.parametrize("model", [register, kv])
@pytest.mark.parametrize(
    "fields", [{"read_only": lambda _: False}, {"expected_response": None}, {"expected_response": lambda *_: "?"}]
)
def test_a_copy_of_a_model_with_other_hints_has_the_same_verdict(model: Model, fields: dict[str, Any]) -> None:
    calls = [Call(0, "cas", (1, 2), False, 0, 1), Call(0, "read", None, None, 2, 3)]
    assert check_linearizable(calls, replace(model, **fields)).verdict is Verdict.VALID


@pytest.mark.parametrize(("response", "verdict"), [(None, Verdict.VALID), ("a", Verdict.INVALID)])
def test_keys_in_one_part_are_not_one_register(response: str | None, verdict: Verdict) -> None:
    calls = [Call(0, "put", "a", None, 0, 1, "x"), Call(0, "get", None, response, 2, 3, "y")]
    assert check_linearizable(calls, replace(kv, partition=lambda calls: {"": calls})).verdict is verdict


def test_nan_equals_nothing_even_if_it_is_the_same_object() -> None:
    calls = [Call(0, "write", math.nan, None, 0, 1), Call(0, "read", None, math.nan, 2, 3)]
    assert check_linearizable(calls, register).verdict is Verdict.INVALID


def test_a_strict_delete_is_not_a_write_of_nil() -> None:
    assert check_linearizable([Call(0, "delete", None, None, 0, 1)], strict_kv).verdict is Verdict.INVALID


if __name__ == "__main__":
    for name in KINDS:
        print(name, dict(compare(name, int(sys.argv[1]))), flush=True)
