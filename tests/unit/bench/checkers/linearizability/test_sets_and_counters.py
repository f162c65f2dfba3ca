"""The one-pass checks of sets and counters, compared with brute force and with the checkers of Jepsen."""

from __future__ import annotations

import itertools
import random
from collections import Counter

import pytest

from bench.checkers.linearizability.checker import Budget, check_linearizable
from bench.checkers.linearizability.models import Call, Model, counter, set_model
from bench.checkers.linearizability.sets_and_counters import check_in_one_pass
from bench.core.verdict import Verdict
from bench.workloads.jepsen import key_value as history_formats
from tests.unit.bench.brute_force import has_an_order


def random_history(model: Model, rng: random.Random) -> list[Call]:
    """Return overlapping calls with equal times and repeated values. A read may miss or foresee an add."""
    calls: list[Call] = []
    for at in range(rng.randint(2, 7)):
        times = at - rng.randrange(3), at + rng.randrange(3)
        if rng.random() < 0.5:
            calls.append(Call(at, "add", rng.randint(-2, 3), None, *times, known=rng.random() < 0.6))
        else:
            seen = [call.value for call in calls if call.function == "add" and rng.random() < 0.75]
            seen += [1] * (rng.random() < 0.1)
            calls.append(Call(at, "read", None, sum(seen) if model is counter else sorted(set(seen)), *times))
    return calls


@pytest.mark.parametrize("model", [set_model, counter], ids=lambda model: model.name)
@pytest.mark.parametrize("seed", range(2))
def test_a_history_is_invalid_exactly_if_brute_force_finds_no_order(model: Model, seed: int) -> None:
    rng, verdicts = random.Random(seed), Counter[Verdict]()
    for _ in range(1000):
        calls = random_history(model, rng)
        legal = has_an_order(
            model.name, [call for call in calls if call.known], [call for call in calls if not call.known]
        )
        result = check_in_one_pass(calls, model)
        assert result is not None
        assert (result.verdict is not Verdict.INVALID) == legal, calls
        verdicts[result.verdict] += 1
    assert min(verdicts[Verdict.VALID], verdicts[Verdict.INVALID]) > 100


def add(value: int, end: str = "ok", during: str = "") -> str:
    """Return an add as Jepsen's events, around the events of `during`."""
    fields = f":process {100 + value}, :f :add, :value {value}"
    return f"{{:type :invoke, {fields}}}\n{during}{{:type :{end}, {fields}}}\n"


def read(value: object, end: str = "ok", during: str = "") -> str:
    fields = ":process 0, :f :read, :value"
    return f"{{:type :invoke, {fields} nil}}\n{during}{{:type :{end}, {fields} {value}}}\n"


SETS = {
    "stable": (add(1) + read([1]), "VALID", "cover 1 of 1"),
    "lost": (add(1) + add(2) + add(3) + read([2]), "INVALID", "(2 lost in all)"),
    "lost after a read": (add(1) + read([1]) + read([]), "INVALID", "lost element: 1 was acknowledged"),
    "lost after its recovery": (add(1, "info") + read([1]) + read([]), "INVALID", "lost element: 1 was read"),
    "lost after a stale read": (add(1) + read([]) + add(2) + read([1]), "INVALID", "lost element: 2"),
    "stale": (add(1) + read([]) + read([1]), "INVALID", "stale read: 1"),
    "stale after its recovery": (add(1, "info") + read([1]) + read([]) + read([1]), "INVALID", "stale read"),
    "absent during its add": (add(1, during=read([])) + read([1]), "VALID", "cover 1 of 1"),
    "duplicated": (add(1) + read([1, 1]), "INVALID", "duplicate element"),
    "duplicated for a while": (add(1) + read([1, 1]) + read([1]), "INVALID", "duplicate element"),
    "added twice": (add(1) + add(1) + read([1]), "VALID", "cover 2 of 2"),
    "unexpected": (add(1) + read([1, 2]), "INVALID", "unexpected element"),
    "unexpected for a while": (add(1) + read([1, 2]) + read([1]), "INVALID", "unexpected element"),
    "read before its add": (read([1]) + add(1) + read([1]), "INVALID", "unexpected element"),
    "failed and present": (add(1) + add(2, "fail") + read([1, 2]), "INVALID", "unexpected element"),
    "failed and absent": (add(1) + add(2, "fail") + read([1]), "VALID", "cover 1 of 1"),
    "recovered": (add(1, "info") + read([]) + read([1]), "VALID", "1 of unknown outcome recovered"),
    "unknown and absent": (add(1) + add(2, "info") + read([1]), "VALID", "cover 1 of 1"),
    "never read": (add(1) + read([1]) + add(2), "VALID", "1 never read"),
    "never read after its add": (add(1) + add(2, during=read([1])), "VALID", "1 never read"),
    "no read": (add(1) + read("nil", "info"), "UNKNOWN", "add final reads"),
    "nothing stable after a timeout": (add(1, "info") + read([]), "UNKNOWN", "add final reads"),
    "nothing stable in a concurrent read": (add(1, during=read([])), "UNKNOWN", "add final reads"),
}
COUNTERS = {
    "at the lower bound": (add(1) + add(2, "info") + read(1), "VALID", "cover 1 of 1"),
    "at the upper bound": (add(1) + add(2, "info") + read(3), "VALID", "cover 1 of 1"),
    "below": (add(1) + add(2, "info") + read(0), "INVALID", "only 1 to 3"),
    "above": (add(1) + add(2, "info") + read(4), "INVALID", "only 1 to 3"),
    "below for a while": (add(1) + read(0) + read(1), "INVALID", "only 1"),
    "failed and counted": (add(1) + add(2, "fail") + read(3), "INVALID", "only 1"),
    "failed and counted meanwhile": (add(1) + add(2, "fail", during=read(3)), "INVALID", "only 1"),
    "failed and not counted": (add(1) + add(2, "fail") + read(1), "VALID", "cover 1 of 1"),
    "lower bound at the invocation": (add(1) + read(1, during=add(2)), "VALID", "1 never read"),
    "upper bound at the completion": (add(1) + read(3, during=add(2)), "VALID", "3 calls have a legal order"),
    "read before its add": (read(1) + add(1), "INVALID", "only 0"),
    "back within the bounds": (add(1) + add(2, "info") + read(3) + read(1), "INVALID", "only 3"),
    "no sum of the changes": (add(1) + add(2, "info") + read(2), "INVALID", "cannot be linearized"),
    "only a concurrent read": (add(1, during=read(0)), "UNKNOWN", "add final reads"),
    "only a timeout": (add(1, "info") + read(0), "UNKNOWN", "add final reads"),
}


def assert_result(model: Model, history: str, verdict: str, phrase: str) -> None:
    """Assert the result of the one-pass check, and that the search finds a violation exactly if that check does."""
    calls = history_formats.read(history.splitlines())
    result = check_in_one_pass(calls, model)
    assert result is not None
    assert result.verdict == verdict, result.reason
    assert phrase in result.reason
    assert (check_linearizable(calls, model).verdict is Verdict.INVALID) == (verdict == "INVALID")


@pytest.mark.parametrize("name", SETS)
def test_each_outcome_of_jepsens_set_checkers_has_its_result(name: str) -> None:
    assert_result(set_model, *SETS[name])


@pytest.mark.parametrize("name", COUNTERS)
def test_each_bound_of_jepsens_counter_checker_has_its_result(name: str) -> None:
    assert_result(counter, *COUNTERS[name])


def timeouts(amounts: list[int], from_s: float, key: str | None = None) -> list[Call]:
    return [
        Call((key, from_s, client), "add", amount, None, from_s, from_s + 1, key, known=False)
        for client, amount in enumerate(amounts)
    ]


def read_during_an_add_of_5(value: int) -> list[Call]:
    return [Call(0, "add", 5, None, 10, 13), Call(1, "read", None, value, 11, 12), Call(1, "read", None, 5, 14, 15)]


def odd_read_of_even_adds(key: str | None = None) -> list[Call]:
    """Return an impossible history that is within its bounds, and has too many sums to try."""
    acknowledged = Call((key, "add"), "add", 2, None, 0, 1, key)
    return [acknowledged, *timeouts(list(range(2, 80, 2)), 2, key), Call((key, "read"), "read", None, 801, 4, 5, key)]


UNRELATED = {
    "later timeouts": timeouts([1] * 201, 20),
    "later timeouts of many amounts": timeouts(list(range(-2000, 2000)), 20),
    "earlier timeouts, and a later decrement": timeouts(list(range(6, 1000)), 0) + timeouts([-1], 20),
    "timeouts of another key": timeouts([1] * 1000, 0, "other"),
    "reads that time out": [Call(client, "read", None, None, 0, 1, known=False) for client in range(2, 1000)],
}


@pytest.mark.parametrize("name", UNRELATED)
@pytest.mark.parametrize(("value", "phrase"), [(3, "cannot be linearized"), (5, "calls have a legal order")])
def test_unrelated_timeouts_do_not_change_the_result_of_a_counter(name: str, value: int, phrase: str) -> None:
    result = check_in_one_pass(read_during_an_add_of_5(value) + UNRELATED[name], counter)
    assert result is not None
    assert phrase in result.reason


def test_slow_keys_do_not_hide_a_violation_on_a_later_key() -> None:
    slow = [call for key in range(20) for call in odd_read_of_even_adds(str(key))]
    result = check_in_one_pass(slow + read_during_an_add_of_5(3), counter, Budget(steps=50_000))
    assert result is not None
    assert result.verdict is Verdict.INVALID


@pytest.mark.parametrize("limit", ["steps", "seconds"])
def test_a_counter_whose_search_cannot_finish_names_the_weaker_guarantee(limit: str) -> None:
    budget = Budget(steps=5000) if limit == "steps" else Budget(seconds=10, clock=itertools.count().__next__)
    result = check_in_one_pass(odd_read_of_even_adds(), counter, budget)
    assert result is not None
    assert result.verdict is Verdict.VALID
    assert result.reason.startswith("checked only that every read is within its bounds; linearizability is not decided")
