"""Every kind of acknowledged write must be visible to every linearizable read."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from functools import partial

import pytest

from bench.core.evidence import Evidence
from bench.core.operations import NO_RESPONSE, Operation, Outcome, Response, WriteAttempt
from bench.core.timeline import (
    Converged,
    Exited,
    Killed,
    Record,
    ShutDown,
    Started,
)
from bench.core.verdict import CheckResult, Verdict
from bench.workloads.key_value.durability import acknowledged_writes_survive
from bench.workloads.key_value.requests import Cas, Delete, DeleteAll, Freshness, Get, GetAll, Item, Put, SetAll
from faults.kinds import (
    ClockDrift,
    MessageFaults,
)
from tests.unit.bench.records import active
from tests.unit.bench.workloads.key_value.histories import MISMATCH, NOT_KNOWN, at, done, linearizable_read, stale_read


def converged(at_s: float, *nodes: str) -> Record:
    return Converged(at_s, at_s - 0.01, nodes or ("n1", "n2", "n3"))


def check(*history: Operation, timeline: Sequence[Record] = ()) -> CheckResult:
    return acknowledged_writes_survive(Evidence(history, {}, tuple(timeline)))


PUT = done(1, Put("k", "a"), 5)
WRITES = {
    "put": (done(2, Put("k", "b"), 7), "b"),
    "cas": (done(2, Cas("k", "b", 5), 7), "b"),
    "delete": (done(2, Delete("k"), 7), None),
    "delete if": (done(2, Delete("k", 5), 7), None),
    "set all": (done(2, SetAll((Item("k", "b"), Item("j", "b"))), 7), "b"),
    "delete all": (done(2, DeleteAll((Item("k"), Item("j"))), 7), None),
}


@pytest.mark.parametrize("kind", WRITES)
def test_loss_of_each_kind_of_write_is_detected(kind: str) -> None:
    write, value = WRITES[kind]
    also = linearizable_read(3, value)
    other = at(3, Get("j", Freshness.LINEARIZABLE), Response(Outcome.OK, result=value))
    assert check(PUT, write, also, other).verdict is Verdict.VALID
    lost = check(PUT, write, linearizable_read(3, "a"), other)
    assert lost.verdict is Verdict.INVALID
    assert "was acknowledged by n1 at 2.1000, but n2 read 'a' at 3.1000" in lost.reason


@pytest.mark.parametrize("kind", WRITES)
def test_write_without_read_back_is_unknown(kind: str) -> None:
    write, _ = WRITES[kind]
    assert check(PUT, linearizable_read(1.5, "a"), write).verdict is Verdict.UNKNOWN


def test_log_index_decides_the_last_write() -> None:
    slow = done(1, Put("k", "slow"), 9, lasts_s=3)
    quick = done(2, Put("k", "quick"), 7)
    assert check(slow, quick, linearizable_read(5, "slow")).verdict is Verdict.VALID
    assert check(slow, quick, linearizable_read(5, "quick")).verdict is Verdict.INVALID


@pytest.mark.parametrize("index", [5, None])
def test_real_time_orders_writes_without_an_index(
    index: int | None,
) -> None:
    first, unindexed = done(1, Put("k", "a"), index), done(2, Put("k", "b"), None)
    assert check(first, unindexed, linearizable_read(3, "b")).verdict is Verdict.VALID
    assert check(first, unindexed, linearizable_read(3, "a")).verdict is Verdict.INVALID
    assert check(unindexed, linearizable_read(3, "a")).verdict is Verdict.INVALID


@pytest.mark.parametrize("value", ["slow", "quick"])
def test_either_concurrent_write_may_be_last(value: str) -> None:
    """The writes have no log index, but both overwrite the earlier value."""
    before, quick = done(1, Put("k", "before"), None), done(3, Put("k", "quick"), None)
    slow = done(2, Put("k", "slow"), None, lasts_s=3)
    assert check(before, slow, quick, linearizable_read(6, value)).verdict is Verdict.VALID
    assert check(before, slow, quick, linearizable_read(6, "before")).verdict is Verdict.INVALID


@pytest.mark.parametrize("response", [NOT_KNOWN, NO_RESPONSE])
def test_unknown_write_may_or_may_not_be_visible(response: Response) -> None:
    unknown = Operation(0, "n1", Put("k", "b"), response, 2, 2.1 if response is NOT_KNOWN else math.inf)
    for value in ("a", "b"):
        assert check(PUT, unknown, linearizable_read(3, value)).verdict is Verdict.VALID
    assert check(PUT, unknown, linearizable_read(3, "c")).verdict is Verdict.INVALID
    assert check(PUT, at(2, Delete("k"), response), linearizable_read(3, None)).verdict is Verdict.VALID


def test_failed_write_must_not_be_visible() -> None:
    assert check(PUT, at(2, Cas("k", "b", 1), MISMATCH), linearizable_read(3, "b")).verdict is Verdict.INVALID
    assert check(PUT, at(2, Cas("k", "b", 1), MISMATCH), linearizable_read(3, "a")).verdict is Verdict.VALID


def test_later_write_cannot_explain_a_read() -> None:
    late = at(4, Put("k", "b"), NOT_KNOWN)
    assert check(PUT, linearizable_read(3, "b"), late).verdict is Verdict.INVALID


def test_a_write_may_be_seen_before_it_is_acknowledged() -> None:
    slow = done(2, Put("k", "b"), 7, lasts_s=2)
    for value in ("a", "b"):
        assert check(PUT, slow, linearizable_read(3, value), linearizable_read(5, "b")).verdict is Verdict.VALID


def test_retries_count_as_one_write() -> None:
    attempts = (WriteAttempt("n1", 1.0), WriteAttempt("n2", 2.0))
    again = Operation(
        0, "n2", Put("k", "a", client_id="me", sequence=1), Response(Outcome.OK, modify_index=5), 1, 2.1, attempts
    )
    assert check(again, linearizable_read(3, "a")).verdict is Verdict.VALID
    assert check(again, linearizable_read(3, None)).verdict is Verdict.INVALID


# Linearizable reads


def test_stale_read_may_return_an_old_value() -> None:
    write, _ = WRITES["put"]
    assert check(PUT, write, stale_read(3, "a"), linearizable_read(3, "b")).verdict is Verdict.VALID
    assert check(PUT, write, stale_read(3, "b")).verdict is Verdict.UNKNOWN, "a stale read is not a read-back"


def test_stale_read_must_see_converged_writes() -> None:
    write, _ = WRITES["cas"]
    assert check(PUT, write, stale_read(4, "b"), timeline=[converged(3)]).verdict is Verdict.VALID
    assert check(PUT, write, stale_read(4, "a"), timeline=[converged(3)]).verdict is Verdict.INVALID
    assert check(PUT, write, stale_read(4, None), timeline=[converged(3)]).verdict is Verdict.INVALID


def test_stale_read_may_miss_writes_after_convergence() -> None:
    write, _ = WRITES["put"]
    history = (PUT, write, stale_read(4, "a"), linearizable_read(5, "b"))
    assert check(*history, timeline=[converged(1.5)]).verdict is Verdict.VALID


@pytest.mark.parametrize(
    "restart",
    [Killed, Started, ShutDown, partial(Exited, exit_code=1)],
    ids=["killed", "started", "shut down", "exited"],
)
def test_restarted_node_may_return_an_old_value(restart: Callable[[float, str], Record]) -> None:
    history = (PUT, stale_read(4, None), linearizable_read(5, "a"))
    assert check(*history, timeline=[converged(3)]).verdict is Verdict.INVALID
    assert check(*history, timeline=[converged(3), restart(3.5, "n2")]).verdict is Verdict.VALID
    assert check(*history, timeline=[converged(3), restart(4.05, "n2")]).verdict is Verdict.VALID, "amid the read"
    assert check(*history, timeline=[converged(3), restart(3.5, "n3")]).verdict is Verdict.INVALID, "another node"


def test_unconverged_node_may_return_an_old_value() -> None:
    assert (
        check(PUT, stale_read(4, None), linearizable_read(5, "a"), timeline=[converged(3, "n1", "n3")]).verdict
        is Verdict.VALID
    )


@pytest.mark.parametrize(("rate", "verdict"), [(0.95, Verdict.INVALID), (0.0, Verdict.VALID), (30.0, Verdict.VALID)])
def test_lease_read_is_fresh_only_with_bounded_drift(rate: float, verdict: Verdict) -> None:
    clock = active(ClockDrift("n1", rate), 0.5)
    old = linearizable_read(3, None, by=Freshness.LEASE)
    assert check(PUT, old, linearizable_read(4, "a"), timeline=clock).verdict is verdict
    assert check(PUT, linearizable_read(3, None), timeline=clock).verdict is Verdict.INVALID, (
        "no clock matters to that read"
    )


def test_failed_read_is_not_a_read_back() -> None:
    refused = at(3, Get("k", Freshness.LINEARIZABLE), Response(Outcome.FAILED, "no leader"))
    assert check(PUT, refused).verdict is Verdict.UNKNOWN


def test_batch_read_counts_for_each_key() -> None:
    batch = done(1, SetAll((Item("a", "1"), Item("b", "2"))), 5)
    for values, verdict in (({"a": "1", "b": "2"}, Verdict.VALID), ({"a": "1"}, Verdict.INVALID)):
        read = at(3, GetAll(("a", "b")), Response(Outcome.OK, result=values))
        assert check(batch, read, timeline=[converged(2)]).verdict is verdict


def test_run_without_acknowledged_writes_is_unknown() -> None:
    assert check(at(1, Put("k", "a"), NOT_KNOWN), linearizable_read(3, None)).verdict is Verdict.UNKNOWN


NOISE = tuple(active(MessageFaults(duplication=0.5), 0.5))


@pytest.mark.parametrize(
    "twice", [at(1.5, Put("k", "b"), Response(Outcome.FAILED, "not leader")), done(0.8, Put("k", "b"), 3)]
)
def test_duplicated_request_may_have_an_unreported_effect(
    twice: Operation,
) -> None:
    """The leader may apply the duplicate of a request that was rejected or already applied."""
    history = (twice, done(2, Put("k", "a"), 5), linearizable_read(3, "b"))
    assert acknowledged_writes_survive(Evidence(history, {}, ())).verdict is Verdict.INVALID
    assert acknowledged_writes_survive(Evidence(history, {}, NOISE)).verdict is Verdict.VALID


def test_write_with_a_sequence_number_applies_once() -> None:
    numbered = done(0.8, Put("k", "b", client_id="c", sequence=1), 3)
    lost = Evidence((numbered, done(2, Put("k", "a"), 5), linearizable_read(3, "b")), {}, NOISE)
    assert acknowledged_writes_survive(lost).verdict is Verdict.INVALID


@pytest.mark.parametrize(("value", "verdict"), [("new", Verdict.VALID), ("old", Verdict.INVALID)])
def test_time_orders_the_writes_once_their_indexes_have_gone_back(value: str, verdict: Verdict) -> None:
    assert (
        check(done(1, Put("k", "old"), 9), done(2, Put("k", "new"), 4), linearizable_read(3, value)).verdict is verdict
    )
