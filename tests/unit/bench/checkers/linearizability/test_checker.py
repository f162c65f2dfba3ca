"""The linearizability checker, against brute force and hand-written histories."""

from __future__ import annotations

import functools
import itertools
import math
import random
import re
from collections.abc import Callable, Iterable
from typing import Any

import msgspec
import pytest

from bench.backends.simulated.backend import SimulatedCluster
from bench.checkers.linearizability.checker import Budget, LinearizabilityResult, check_linearizable
from bench.checkers.linearizability.models import ILLEGAL, Call, Model, append, by_key, counter, register, set_model
from bench.checkers.linearizability.order_search import ObjectHistory
from bench.core.evidence import Evidence
from bench.core.operations import Operation, Outcome, Request, Response
from bench.core.timeline import (
    Record,
)
from bench.core.verdict import CheckResult, Verdict
from bench.workloads.key_value.linearizability import MODELS, calls_of, kv, linearizable
from bench.workloads.key_value.log_order import linearizes_in_log_order
from bench.workloads.key_value.requests import Cas, Delete, DeleteAll, Freshness, Get, GetAll, Item, Put, SetAll
from bench.workloads.key_value.sessions import stale_reads_were_written
from faults.kinds import (
    ClockDrift,
    Cut,
    DiskLoss,
    MessageFaults,
)
from tests.unit.bench.brute_force import FUNCTIONS, MODEL_OF, compare, cross_check, history
from tests.unit.bench.cases import assert_recovered, run_with_recovery
from tests.unit.bench.records import active
from tools.fuzz_node.cases import case_of

clients = itertools.count()


def call(
    function: str, value: Any = None, response: Any = None, *, at: tuple[float, float], key: str | None = None
) -> Call:
    """Return a call by a new client. For a write to the store, `response` is its index."""
    if function in ("put", "cas_index"):
        return Call(next(clients), function, value, None, *at, key, version=response)
    return Call(next(clients), function, value, response, *at, key)


def crashed(function: str, value: Any, at_s: float) -> Call:
    return Call(next(clients), function, value, None, at_s, math.inf, known=False)


def write(value: Any, began_s: float, ended_s: float) -> Call:
    return call("write", value, at=(began_s, ended_s))


def read(response: Any, began_s: float, ended_s: float) -> Call:
    return call("read", None, response, at=(began_s, ended_s))


def cas(expected: Any, new: Any, succeeded: bool, began_s: float, ended_s: float) -> Call:
    return call("cas", (expected, new), succeeded, at=(began_s, ended_s))


def is_legal(*calls: Call, model: Model = register) -> bool:
    return check(*calls, model=model).verdict is Verdict.VALID


def check(*calls: Call, model: Model = register, budget: Budget | None = None) -> LinearizabilityResult:
    return check_linearizable(calls, model, budget)


# Against brute force


def test_both_searches_agree_with_brute_force() -> None:
    """They also agree on the first call that cannot be linearized."""
    result = compare(700, 0)
    assert {(kind, legal) for kind in FUNCTIONS for legal in (True, False)} == set(result)


@pytest.mark.parametrize("kind", FUNCTIONS)
def test_history_of_a_real_object_is_linearizable(kind: str) -> None:
    rng = random.Random(kind)
    for _ in range(20):
        result = check_linearizable(history(kind, rng, 40, clients=4, crashes=0.1), MODELS[MODEL_OF[kind]])
        assert result.verdict is Verdict.VALID, result


def test_read_may_observe_either_of_two_equal_writes() -> None:
    """The first write was overwritten, so the read observes the slower second one."""
    puts = [call("put", "a", at=(0, 1), key="k"), call("put", "a", at=(0, 5), key="k")]
    other, gave_up = call("put", "b", 6, at=(2, 3), key="k"), crashed("delete", None, 0)._replace(key="k")
    shown = call("get", None, "a", at=(6, 7), key="k")._replace(version=7)
    assert cross_check("kv", [*puts, other, gave_up, shown])


# Classic anomalies


def test_read_must_see_a_completed_write() -> None:
    assert not is_legal(write(1, 0, 1), read(None, 2, 3))
    assert is_legal(write(1, 0, 2.5), read(None, 2, 3)), "both at once"
    assert is_legal(write(1, 0, 2), read(None, 2, 3)), "at one instant is at once"


def test_two_reads_may_not_see_a_write_come_and_go() -> None:
    assert not is_legal(write(1, 0, 10), read(1, 1, 2), read(None, 3, 4))
    assert is_legal(write(1, 0, 10), read(None, 1, 2), read(1, 3, 4))


def test_an_update_is_not_lost() -> None:
    both = [call("add", 1, at=(0, 1)), call("add", 1, at=(0, 1))]
    assert is_legal(*both, call("read", None, 2, at=(2, 3)), model=counter)
    assert not is_legal(*both, call("read", None, 1, at=(2, 3)), model=counter)


def test_a_cas_takes_effect_once() -> None:
    assert not is_legal(write(1, 0, 1), cas(1, 2, True, 2, 3), cas(1, 2, True, 2, 3))
    assert is_legal(write(1, 0, 1), cas(1, 2, True, 2, 3), cas(1, 2, False, 2, 3))


def test_a_cas_that_was_refused_saw_something_else() -> None:
    assert not is_legal(write(1, 0, 1), cas(1, 2, False, 2, 3))


def test_a_crashed_write_may_take_effect_late_or_never_and_once() -> None:
    late = crashed("write", 2, 1)
    assert is_legal(write(1, 0, 0.5), late, read(1, 2, 3), read(2, 4, 5))
    assert is_legal(write(1, 0, 0.5), late, read(1, 2, 3), read(1, 4, 5))
    assert not is_legal(write(1, 0, 0.5), late, read(2, 2, 3), read(1, 4, 5))
    assert not is_legal(write(1, 0, 0.5), late, read(2, 2, 3), write(3, 4, 5), read(2, 6, 7))


def test_crashed_write_cannot_precede_its_invocation() -> None:
    assert not is_legal(read(2, 0, 1), crashed("write", 2, 1.5))


def test_identical_crashed_writes_each_apply_at_most_once() -> None:
    twins = [crashed("add", 1, 0), crashed("add", 1, 0)]
    for seen, legal in ((0, True), (1, True), (2, True), (3, False)):
        assert is_legal(*twins, call("read", None, seen, at=(1, 2)), model=counter) is legal


def test_a_list_only_grows() -> None:
    calls = [call("append", 1, at=(0, 1)), call("append", 2, at=(0, 1))]
    assert is_legal(*calls, call("read", None, [2, 1], at=(2, 3)), model=append)
    assert not is_legal(*calls, call("read", None, [2], at=(2, 3)), model=append)


def test_set_contains_added_elements() -> None:
    added = call("add", 1, at=(0, 1))
    assert is_legal(added, call("read", None, [1], at=(2, 3)), model=set_model)
    assert not is_legal(added, call("read", None, [], at=(2, 3)), model=set_model)


def test_custom_model_needs_only_a_step_function() -> None:
    def step(state: tuple[Any, ...], call: Call) -> Any:
        match call.function:
            case "push":
                return (*state, call.value)
            case "pop" if state and call.response == state[-1]:
                return state[:-1]
        return ILLEGAL

    stack = Model("stack", (), step)
    pushed = [call("push", 1, at=(0, 1)), call("push", 2, at=(2, 3))]
    assert is_legal(*pushed, call("pop", None, 2, at=(4, 5)), model=stack)
    assert not is_legal(*pushed, call("pop", None, 1, at=(4, 5)), model=stack)


# Counterexamples


def test_counterexample_is_the_shortest_illegal_prefix() -> None:
    before = [write(number, number, number + 0.5) for number in range(20)]
    slow, wrong = write(77, 15, 30), read(3, 25, 26)
    result = check(*before, slow, wrong, read(77, 31, 32)).counterexample
    assert result is not None
    assert result.call == wrong
    assert result.completed == 21
    assert result.overlapping == (slow,)
    assert result.state == 77
    assert set(before) <= set(result.order)
    assert [line for line in result.lines() if "read: returned 3" in line]


def test_counterexample_names_the_key() -> None:
    calls = [call("write", 1, at=(0, 1), key=f"k{number}") for number in range(9)]
    result = check(*calls, call("read", None, 2, at=(2, 3), key="k5"))
    assert result.counterexample is not None
    assert result.verdict == Verdict.INVALID
    assert result.counterexample.part == "k5"
    assert result.counterexample.completed == 2
    assert "of k5" in result.reason


# ERROR and UNKNOWN verdicts


@pytest.mark.parametrize(
    ("calls", "why"),
    [
        ([write(1, 2, 1)], "before it was invoked"),
        ([write(1, math.nan, 1)], "has invalid times"),
        ([write(1, 0, math.nan)], "has invalid times"),
        ([write(1, -math.inf, 0)], "has invalid times"),
        ([write(1, 0, math.inf)], "never completed"),
        ([call("dance", at=(0, 1))], "the model register has no operation dance"),
        ([Call(3, "write", 1, None, 0, 2), Call(3, "read", None, 1, 1, 3)], "write of client 3 at 0 and read at 1"),
        ([Call(3, "write", 1, None, 0, math.inf, known=False), Call(3, "read", None, 1, 1, 3)], "two calls in flight"),
    ],
)
def test_malformed_history_is_an_error(calls: list[Call], why: str) -> None:
    result = check(*calls)
    assert result.verdict is Verdict.ERROR
    assert re.search(why, result.reason)


def test_client_may_invoke_again_after_a_timeout() -> None:
    given_up = Call(3, "write", 1, None, 0, 1, known=False)
    assert is_legal(given_up, Call(3, "read", None, None, 1, 2), Call(3, "read", None, 1, 2, 3))


def hard(width: int) -> list[Call]:
    """Return `width` concurrent writes and a read that matches none of them."""
    return [*(write(number, 0, 1) for number in range(width)), read(-1, 2, 3)]


def test_exhausted_budget_is_unknown() -> None:
    check = functools.partial(check_linearizable, hard(20), Model("plain", None, register.step))
    result = check(budget=Budget(steps=20_000))
    assert result.verdict == Verdict.UNKNOWN
    assert result.reason == "not decided within 20,000 steps, with 1 of 1 parts undecided"
    assert result.steps < 21_000
    result = check(budget=Budget(in_memory=2_000))
    assert "not decided with 2,000 search states in memory" in result.reason
    ticks = itertools.count()
    result = check(budget=Budget(seconds=3, clock=lambda: next(ticks)))
    assert "not decided within 3 s" in result.reason
    with pytest.raises(ValueError, match="clock"):
        Budget(seconds=3)


def test_hard_part_does_not_hide_an_illegal_one() -> None:
    at_k = [item._replace(key="k") for item in hard(25)]
    at_j = [call("write", 1, at=(0, 1), key="j"), call("read", None, 2, at=(2, 3), key="j")]
    result = check(*at_k, *at_j, model=Model("plain", None, register.step, by_key), budget=Budget(steps=100_000))
    assert result.verdict == Verdict.INVALID
    assert (result.counterexample and result.counterexample.part) == "j"


def test_many_crashed_writes_stay_within_the_budget() -> None:
    wild = [crashed("write", number, number) for number in range(40)]
    calls = [
        item
        for number in range(40)
        for item in (write("x", number, number + 0.2), read(number, number + 0.3, number + 0.6))
    ]
    assert check(*wild, *calls).verdict is Verdict.VALID
    assert check(*wild, *calls, read("none", 100, 101)).verdict is Verdict.INVALID


def raising(state: Any, call: Call) -> Any:
    raise LookupError("where is it")


def ending(state: Any, call: Call) -> Any:
    raise SystemExit(0)


FAILING: dict[str, tuple[Callable[[Any, Call], Any], str]] = {
    "raises": (raising, "LookupError: where is it"),
    "ends the program": (ending, "SystemExit: 0"),
    "returns a list": (lambda *_: [1], "TypeError: unhashable type: 'list'"),
}


@pytest.mark.parametrize("how", FAILING)
def test_a_model_that_fails_is_named(how: str) -> None:
    step, why = FAILING[how]
    result = check(write(1, 0, 1), model=Model("odd", 0, step))
    assert result.verdict is Verdict.ERROR
    assert re.fullmatch(
        f"the model odd failed at write of client \\d+: {why}( \\(in test_\\w+.py:\\d+\\))?", result.reason
    )


class Odd:
    """A state that can neither be compared nor shown."""

    __hash__ = object.__hash__

    def __eq__(self, other: object) -> bool:
        raise LookupError("which one")

    def __repr__(self) -> str:
        raise LookupError("which one")


def test_a_model_whose_states_cannot_be_compared_is_named() -> None:
    odd = Model("odd", Odd(), lambda *_: Odd(), read_only=lambda call: call.function == "read")
    result = check(read(1, 0, 1), write(1, 0, 1), model=odd)
    assert result.verdict == Verdict.ERROR
    assert result.reason == "the model odd failed: LookupError: which one"


def test_unprintable_state_keeps_the_counterexample() -> None:
    result = check(write(1, 0, 1), model=Model("odd", Odd(), lambda *_: ILLEGAL)).counterexample
    assert result is not None
    assert [*result.lines()][-1] == "after which the state is unprintable: LookupError"


def test_failing_partition_names_the_model() -> None:
    result = check(write(1, 0, 1), model=Model("odd", 0, raising, partition=lambda calls: {"": calls[9].value}))
    assert result.reason == "the model odd failed: IndexError: tuple index out of range"


def test_budget_stops_a_model_with_unbounded_states() -> None:
    fresh = itertools.count()
    endless = Model("endless", 0, lambda *_: next(fresh))
    result = check(*hard(12)[:-1], call("read", None, None, at=(0, 1)), model=endless, budget=Budget(steps=5_000))
    assert result.verdict in (Verdict.VALID, Verdict.UNKNOWN)
    assert result.steps <= 6_000


# The key-value store

MISMATCH = "cas mismatch"


def op(
    at_s: float, request: Request, response: Response, *, client: int | None = None, lasts_s: float = 0.5
) -> Operation:
    return Operation(next(clients) if client is None else client, "n1", request, response, at_s, at_s + lasts_s)


def done(at_s: float, request: Request, index: int | None, **more: Any) -> Operation:
    return op(at_s, request, Response(Outcome.OK, modify_index=index), **more)


def refused(at_s: float, request: Request, index: int | None = None, reason: str = MISMATCH) -> Operation:
    return op(at_s, request, Response(Outcome.FAILED, reason, modify_index=index))


def unknown(at_s: float, request: Request) -> Operation:
    return op(at_s, request, Response(Outcome.UNKNOWN, "ReadTimeout"))


def got(
    at_s: float,
    value: str | None,
    by: Freshness = Freshness.LINEARIZABLE,
    key: str = "k",
    at: int | None = None,
    **more: Any,
) -> Operation:
    return op(at_s, Get(key, by), Response(Outcome.OK, result=value, modify_index=at), **more)


def check_run(*operations: Operation, timeline: Iterable[Record] = ()) -> CheckResult:
    return linearizable(Evidence(operations, {}, tuple(timeline), guarantees={"deletes": "strict"}))


def batch(*items: tuple[str, int | None]) -> SetAll:
    return SetAll(tuple(Item(key, "b", index) for key, index in items))


PUT = done(1, Put("k", "a"), 5)
UNINDEXED = (PUT, done(2, batch(("k", None), ("j", None)), None))
"""The last write reports no index."""
LEGAL: dict[str, tuple[Operation, ...]] = {
    "a cas at the key's index": (PUT, done(2, Cas("k", "b", 5), 6), got(3, "b")),
    "a cas of an absent key": (done(2, Cas("k", "b", 0), 6), got(3, "b")),
    "a refused cas reports the key's index": (PUT, refused(2, Cas("k", "b", 1), 5), got(3, "a")),
    "a crashed write may have any later index": (PUT, unknown(2, Put("k", "b")), done(3, Cas("k", "c", 7), 9)),
    "a crashed write where a read has seen it": (
        PUT,
        unknown(2, Put("k", "b")),
        got(3, "b", at=7),
        done(4, Cas("k", "c", 7), 9),
    ),
    "a deletion": (PUT, done(2, Delete("k"), 6), got(3, None)),
    "a read that reports the index of a deletion": (PUT, done(2, Delete("k"), 6), got(3, None, at=6)),
    "a deletion of nothing": (refused(2, Delete("k"), None, "key not found"), got(3, None)),
    "all of a batch": (done(2, SetAll((Item("k", "b"), Item("j", "b"))), 6), got(3, "b"), got(3, "b", key="j")),
    "a batch that was refused": (
        PUT,
        refused(2, SetAll((Item("k", "b", 4), Item("j", "b"))), 0),
        got(3, None, key="j"),
    ),
    "a batch whose index is learnt at one key": (
        *UNINDEXED,
        done(3, Cas("k", "c", 7), 9),
        done(4, Cas("j", "c", 7), 10),
    ),
    "an index that was refused for another key's sake": (
        *UNINDEXED,
        refused(3, batch(("k", 7), ("i", 3))),
        done(4, Cas("k", "c", 7), 9),
    ),
    "a batch of deletions": (PUT, done(2, DeleteAll((Item("k"), Item("j"))), 6), got(3, None)),
    "a failed write has no effect": (PUT, refused(2, Put("k", "b"), None, "no leader"), got(3, "a")),
    "a stale read may be old": (PUT, got(3, None, Freshness.STALE), got(3, "a", Freshness.LEASE)),
    "a batch read may be stale": (PUT, op(3, GetAll(("k",)), Response(Outcome.OK, result={}))),
}
ILLEGAL_HISTORIES: dict[str, tuple[Operation, ...]] = {
    "an old read": (PUT, got(3, None)),
    "an old read by a lease": (PUT, got(3, None, Freshness.LEASE)),
    "a cas at another index": (PUT, done(2, Cas("k", "b", 4), 6)),
    "a cas that took effect twice": (PUT, done(2, Cas("k", "b", 5), 6), done(3, Cas("k", "b", 5), 7)),
    "a refused cas whose index is right": (PUT, refused(2, Cas("k", "b", 5), 5)),
    "a refused cas that reports a wrong index": (PUT, refused(2, Cas("k", "b", 1), 4)),
    "a crashed write at an earlier index": (PUT, unknown(2, Put("k", "b")), done(3, Cas("k", "c", 4), 9)),
    "a crashed write at two indexes": (
        PUT,
        unknown(2, Put("k", "b")),
        refused(3, Cas("k", "c", 1), 7),
        refused(4, Cas("k", "c", 1), 8),
    ),
    "a value at another index than its write": (PUT, got(2, "a", at=6)),
    "a crashed write that two reads saw at two indexes": (
        PUT,
        unknown(2, Put("k", "b")),
        got(3, "b", at=7),
        got(4, "b", at=8),
    ),
    "a crashed write that was seen behind a later one": (
        PUT,
        unknown(2, Put("k", "b")),
        got(3, "b", at=9),
        done(4, Put("j", "c"), 8),
    ),
    "half a batch": (done(2, SetAll((Item("k", "b"), Item("j", "b"))), 6), got(3, "b"), got(4, None, key="j")),
    "a batch that was refused without a reason": (PUT, refused(2, SetAll((Item("k", "b", 5),)), 0)),
    "a batch at two indexes": (*UNINDEXED, done(3, Cas("k", "c", 7), 9), done(4, Cas("j", "c", 8), 10)),
    "an index behind that of a later write": (*UNINDEXED, done(3, Put("j", "b"), 9), done(4, Cas("k", "c", 10), 11)),
    "unreported indexes out of the log's order": (
        PUT,
        done(2, Put("j", "b"), None),
        done(3, Put("k", "b"), None),
        done(4, batch(("j", 8), ("k", 7)), None),
    ),
    "an index that was refused and then taken": (*UNINDEXED, refused(3, batch(("k", 7))), done(4, Cas("k", "c", 7), 9)),
    "an index that was refused at one key and taken at the other": (
        *UNINDEXED,
        refused(3, batch(("k", 7))),
        done(4, Put("k", "c"), None),
        done(5, Cas("j", "c", 7), 9),
    ),
    "writes out of the log's order": (PUT, done(2, Put("j", "b"), 4)),
    "two writes at one index": (PUT, done(2, Put("k", "b"), 5)),
    "a deletion of nothing that is acknowledged": (done(2, Delete("k"), 6),),
}


@pytest.mark.parametrize("name", LEGAL)
def test_legal_store_history_is_valid(name: str) -> None:
    assert check_run(*LEGAL[name]).verdict is Verdict.VALID


@pytest.mark.parametrize("name", ILLEGAL_HISTORIES)
def test_illegal_store_history_is_invalid(name: str) -> None:
    result = check_run(*ILLEGAL_HISTORIES[name])
    assert result.verdict is Verdict.INVALID
    assert result.at_s is not None
    assert [line for line in result.details if "to n1" in line]


def test_lease_read_is_fresh_only_with_bounded_drift() -> None:
    clock = active(ClockDrift("n1", 0.0), 0.5)
    assert check_run(PUT, got(3, None, Freshness.LEASE), timeline=clock).verdict is Verdict.VALID
    assert check_run(PUT, got(3, None), timeline=clock).verdict is Verdict.INVALID
    later = active(ClockDrift("n1", 0.0), 4)
    assert check_run(PUT, got(3, None, Freshness.LEASE), timeline=later).verdict is Verdict.INVALID


def test_violation_after_a_disk_loss_stays_invalid() -> None:
    wiped = active(DiskLoss("n1"), 2, 2)
    assert check_run(PUT, got(3, None), timeline=wiped).verdict is Verdict.INVALID


def test_duplicate_of_a_rejected_request_may_apply() -> None:
    noise, cut = active(MessageFaults(duplication=0.5), 0.5), active(Cut(sources=("n1",)), 0.5)
    numbered = done(1, Put("k", "a", client_id="c", sequence=1), 5)
    history = (numbered, refused(2, Put("k", "b", client_id="d", sequence=1), None, "not leader"), got(3, "b"))
    assert check_run(*history, timeline=cut).verdict is Verdict.INVALID
    assert check_run(*history, timeline=noise).verdict is Verdict.VALID
    stale = (*history[:2], got(3, "b", Freshness.STALE))
    for timeline, verdict in ((noise, Verdict.VALID), (cut, Verdict.INVALID)):
        assert stale_reads_were_written(Evidence(stale, {}, tuple(timeline))).verdict is verdict
    later = (done(2, Put("k", "b", client_id="d", sequence=1), 6), got(3, "a"))
    assert check_run(numbered, *later, timeline=noise).verdict is Verdict.INVALID
    assert check_run(PUT, *later, timeline=noise).verdict is Verdict.VALID, "PUT is not numbered"


def test_budget_grows_with_the_history(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.checkers.linearizability.calls.BUDGET", Budget(steps=10))
    assert check_run(*(done(at_s, Put("k", "v"), at_s) for at_s in range(1, 100))).verdict is Verdict.VALID


def test_run_without_writes_or_linearizable_reads_is_unknown() -> None:
    assert check_run().verdict is Verdict.UNKNOWN
    assert check_run(got(1, "a", Freshness.STALE)).verdict is Verdict.UNKNOWN


def test_outcome_decides_how_an_operation_becomes_a_call() -> None:
    kinds = [
        PUT,
        unknown(2, Put("k", "b")),
        refused(3, Delete("k"), None, "key not found"),
        refused(4, Put("k", "c"), None, "no leader"),
    ]
    calls = list(calls_of(kinds))
    assert [(call.function, call.known, call.response, call.version) for call in calls] == [
        ("put", True, None, 5),
        ("put", False, None, None),
        ("delete", True, False, 0),
    ]


def test_typical_run_takes_few_steps_per_call() -> None:
    rng = random.Random(3)
    calls = [item._replace(client=next(clients)) for item in history("kv", rng, 12, crashes=0)]
    many = [item._replace(key=f"k{number}") for number in range(50) for item in calls]
    many = [item._replace(client=(item.client, item.key)) for item in many]
    result = check_linearizable(many, kv)
    assert result.verdict == Verdict.VALID
    assert result.steps < 10 * len(many)


def test_long_single_key_history_takes_under_ten_steps_per_call() -> None:
    result = check_linearizable(history("register", random.Random(5), 10_000, clients=5, crashes=0), register)
    assert result.verdict == Verdict.VALID
    assert result.steps < 100_000


# Stale reads


def test_stale_read_must_return_an_earlier_write() -> None:
    def check_stale(*operations: Operation) -> CheckResult:
        return stale_reads_were_written(Evidence(operations, {}, ()))

    old = Freshness.STALE
    assert check_stale(PUT, done(2, Put("k", "b"), 6), got(3, "a", old), got(3, None, old)).verdict is Verdict.VALID
    assert check_stale(unknown(1, Put("k", "b")), got(3, "b", old)).verdict is Verdict.VALID
    assert check_stale(PUT, got(3, "a", old)).reason == "1 local read, all of written values"
    assert check_stale(PUT).reason == "no local read"
    assert "which no client wrote" in check_stale(PUT, got(3, "b", old)).reason
    assert "which n1 had refused" in check_stale(refused(1, Put("k", "b"), None, "no leader"), got(3, "b", old)).reason
    late = check_stale(got(3, "b", old), done(4, Put("k", "b"), 6))
    assert late.verdict == Verdict.INVALID
    assert late.at_s == 3.5
    assert "was not written until 4.0000" in late.reason
    several = op(3, GetAll(("k", "j")), Response(Outcome.OK, result={"k": "a", "j": "z"}))
    assert check_stale(PUT, several).verdict is Verdict.INVALID


def test_counterexample_lists_legal_responses() -> None:
    """With a write in flight, both the current and the new value are legal."""
    history = [
        call("put", "a", 1, at=(1, 2), key="k"),
        call("put", "b", 2, at=(3, 4), key="k"),
        call("put", "c", 3, at=(4.5, 6), key="k"),
        call("get", None, "a", at=(5, 7), key="k"),
    ]
    result = check_linearizable(history, kv).counterexample
    assert result is not None
    ((read, seen),) = result.legal_responses
    assert read.response == "a"
    assert seen == ("b", "c")
    assert 'it could have returned "b", "c"' in [line.strip() for line in result.lines()]


def test_legal_responses_include_every_value_during_the_read() -> None:
    result = check(write(3, 1, 2), write(5, 3, 4), read(4, 0, 5)).counterexample
    assert result is not None
    assert [line.strip() for line in result.lines()][2:4] == [
        f"0.0000  client {result.call.client} read: returned 4, completed at 5.0000",
        "it could have returned nil, 3, 5",
    ]


def test_string_is_not_a_list_or_set_of_characters() -> None:
    for model, function in ((append, "append"), (set_model, "add")):
        written = [call(function, "a", at=(0, 1)), call(function, "b", at=(2, 3))]
        assert is_legal(*written, call("read", None, ["a", "b"], at=(4, 5)), model=model)
        assert not is_legal(*written, call("read", None, "ab", at=(4, 5)), model=model)


def test_unsupported_operation_is_named() -> None:
    assert check(call("add", 1, at=(0, 1))).reason.endswith("has no operation add")


def test_empty_history_is_unknown() -> None:
    assert check().verdict is Verdict.UNKNOWN


@pytest.mark.long
def test_log_order_decides_despite_many_unknown_writes() -> None:
    """Two minutes of faults leave hundreds of unknown writes, too many for either search."""
    case = msgspec.structs.replace(case_of(3, 5, length_s=120), workload="mixed").with_body(retries=False)
    cluster = SimulatedCluster(case.plan)
    with cluster.backend.opened():
        run_with_recovery(cluster, case)
        assert_recovered(cluster)
    evidence = cluster.backend.evidence()
    unknown = [operation for operation in evidence.history if operation.outcome is Outcome.UNKNOWN]
    assert len(unknown) > 100
    assert linearizable(evidence).verdict is Verdict.VALID


def test_heuristic_never_places_a_write_before_its_invocation() -> None:
    unknown = crashed("put", "h", 5)._replace(key="k")
    history = [
        unknown,
        call("cas_index", ("x", 2), 3, at=(0, 10), key="k"),
        call("put", "w", 4, at=(1, 2), key="k"),
    ]
    assert not linearizes_in_log_order(ObjectHistory(kv, history))


def test_heuristic_never_places_a_write_before_an_earlier_read() -> None:
    unknown = crashed("put", "h", 5)._replace(key="k")
    history = [
        unknown,
        call("put", "w", 1, at=(0, 20), key="k"),
        call("get", None, "w", at=(0, 2), key="k"),
        call("get", None, "h", at=(0, 10), key="k"),
        call("get", None, "w", at=(11, 12), key="k"),
    ]
    assert not linearizes_in_log_order(ObjectHistory(kv, history))


# Resolving unknown writes from reads


def settled(*operations: Operation, twice: bool = False) -> list[tuple[Any, float]]:
    """Return each write's index and completion time after resolution."""
    calls = kv.resolve_unknown(tuple(calls_of(operations, duplicated=lambda _: twice)))
    return [(call.version, call.completed_s) for call in calls if call.function != "get"]


def test_read_with_an_index_resolves_an_unknown_write() -> None:
    lost = unknown(1, SetAll((Item("k", "b"), Item("j", "c"))))
    assert settled(lost, got(3, "b", at=7), got(2, "c", key="j", at=7)) == [(7, 2.5)]
    assert settled(lost, got(3, "b")) == [(None, 1.5)], "the read has no index"


def test_ambiguous_read_resolves_no_write() -> None:
    first, other = unknown(1, Put("k", "b")), unknown(2, Put("k", "b"))
    assert settled(first, other, got(3, "b", at=7)) == [(None, 1.5), (None, 2.5)]
    assert settled(first, other, got(1.1, "b", at=7)) == [(7, 1.6), (None, 2.5)], "the other was invoked later"
    assert settled(first, done(2, Put("k", "b"), 9), got(3, "b", at=7)) == [(7, 3.5), (9, 2.5)]
    assert settled(first, done(2, Put("k", "b"), 7), got(3, "b", at=7)) == [(None, 1.5), (7, 2.5)]


def test_duplicated_write_resolves_to_each_observed_index() -> None:
    assert settled(unknown(1, Put("k", "b")), got(3, "b", at=7), twice=True) == [(7, 3.5), (None, 1.5)]
    seen = (got(3, "b", at=7), got(4, "b", at=9))
    assert settled(unknown(1, Put("k", "b")), *seen, twice=True) == [(7, 3.5), (9, 4.5)]
    assert settled(done(1, Put("k", "b"), 7), *seen, twice=True) == [(7, 1.5), (9, 4.5)]


def test_heuristic_never_places_a_cas_before_the_write_it_expects() -> None:
    history = [call("cas_index", ("x", 1), None, at=(0, 4), key="k"), call("put", "w", 1, at=(14, 19), key="k")]
    assert not linearizes_in_log_order(ObjectHistory(kv, history))


def test_heuristic_respects_the_time_a_write_was_first_observed() -> None:
    history = [
        crashed("delete", None, 5)._replace(key="k"),
        call("put", "v", 1, at=(0, 1), key="k"),
        call("cas_index", ("w", 0), 3, at=(0, 10), key="k"),
        call("get", None, "w", at=(2, 4), key="k")._replace(version=3),
    ]
    assert not linearizes_in_log_order(ObjectHistory(kv, history))
