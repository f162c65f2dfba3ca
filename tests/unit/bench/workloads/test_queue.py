"""The checks of the queue workload, each anomaly with its twin, and the final reads."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from bench.core.operations import Operation, Outcome, Response
from bench.core.verdict import Verdict
from bench.runs.checking import check_all
from bench.verdicts.table import BUILT_IN
from bench.workloads.queue import (
    QUEUE,
    TWO_STEP_QUEUE,
    Confirm,
    Dequeue,
    Enqueue,
    Take,
    no_message_is_duplicated,
    no_message_is_lost,
    no_message_is_unexpected,
)
from tests.unit.bench.operations import LOST, as_evidence, operation

OK, REFUSED = Response(Outcome.OK), Response(Outcome.FAILED, "no leader")


def sent(at_s: float, value: str, response: Response = OK) -> Operation:
    return operation(at_s, Enqueue(value), response)


def got(at_s: float, value: str | None, node: str = "n2") -> Operation:
    return operation(at_s, Dequeue(), Response(Outcome.OK, result=value), node)


def unknown(at_s: float) -> Operation:
    return operation(at_s, Dequeue(), LOST, "n3")


IN_FLIGHT = Operation(9, "n3", Dequeue(), LOST, 2, float("inf"))
DRAINED = (got(10, None), got(30, None))


@pytest.mark.parametrize(
    ("history", "verdict", "text"),
    [
        ([sent(1, "a"), *DRAINED], "INVALID", "'a' was acknowledged by n1 at 1.1000, but the queue was empty from 10"),
        ([sent(1, "a"), *DRAINED, got(31, "a")], "VALID", "1 acknowledged message, all dequeued"),
        ([sent(1, "a", LOST), sent(2, "b"), got(3, "b"), *DRAINED], "VALID", "all dequeued"),
        ([sent(1, "a"), got(10, None), got(11, None)], "UNKNOWN", "not drained"),
        ([sent(1, "a"), sent(2, "b"), *DRAINED, got(29, "b")], "UNKNOWN", "not drained"),
        ([sent(1, "a", LOST), *DRAINED], "UNKNOWN", "no enqueue was acknowledged"),
        ([sent(1, "a"), unknown(2), *DRAINED], "VALID", "may have taken one each: n3 from 2.0000 to 2.1000"),
        ([sent(1, "a"), unknown(2)], "UNKNOWN", "not drained"),
        ([sent(1, "a"), *DRAINED, IN_FLIGHT], "VALID", "n3 from 2.0000 on"),
        ([sent(1, "a"), operation(2, Dequeue(), REFUSED), *DRAINED], "INVALID", "1 of 1 acknowledged"),
        ([sent(1, "a"), sent(2, "b"), unknown(3), *DRAINED], "INVALID", "only 1 dequeue of unknown outcome"),
        ([sent(1, "a"), unknown(2), sent(3, "b"), unknown(4), *DRAINED], "VALID", "2 dequeues of unknown outcome"),
        ([unknown(1), sent(2, "a"), *DRAINED], "UNKNOWN", "raise the client timeout"),
        ([sent(1, "a"), *DRAINED, unknown(20)], "UNKNOWN", "extend DEFINITELY_FAILED"),
    ],
)
def test_an_acknowledged_message_must_be_dequeued(history: list[Operation], verdict: str, text: str) -> None:
    result = no_message_is_lost(replace(as_evidence(history), guarantees={"delivery": "at-most-once"}))
    assert result.verdict == verdict, result.reason
    assert text in result.reason


@pytest.mark.parametrize(
    ("enqueue", "verdict", "text"),
    [
        (sent(1, "b"), "INVALID", "n2 delivered 'a' at 2.1000, which no client had enqueued"),
        (sent(3, "a"), "INVALID", "no client had enqueued"),
        (sent(1, "a", REFUSED), "INVALID", "which n1 had refused to enqueue (no leader)"),
        (sent(1, "a", LOST), "VALID", "1 dequeued message"),
        (sent(2.05, "a"), "VALID", "1 dequeued message"),
    ],
)
def test_a_dequeued_message_must_have_been_enqueued(enqueue: Operation, verdict: str, text: str) -> None:
    result = no_message_is_unexpected(as_evidence([enqueue, got(2, "a")]))
    assert result.verdict == verdict, result.reason
    assert result.anomaly == ("unexpected message" if verdict == "INVALID" else None)
    assert text in result.reason


@pytest.mark.parametrize(
    ("guarantees", "between", "verdict", "text"),
    [
        ({"delivery": "exactly-once"}, got(3, "a", "n3"), "INVALID", "2 times (by n3 at 3.1000, by n2 at 4.1000)"),
        ({"delivery": "exactly-once"}, unknown(3), "VALID", "none twice"),
        ({"delivery": "at-least-once"}, got(3, "a"), "SKIPPED", "1 message delivered again"),
        ({"delivery": "at-most-once"}, got(3.95, "a"), "INVALID", "claims at-most-once"),
        ({}, got(3, "a"), "SKIPPED", "1 message delivered again"),
    ],
)
def test_only_at_least_once_allows_duplicates(
    guarantees: dict[str, str], between: Operation, verdict: str, text: str
) -> None:
    evidence = replace(as_evidence([sent(1, "a"), between, got(4, "a")]), guarantees=guarantees)
    result = no_message_is_duplicated(evidence)
    assert result.verdict == verdict, result.reason
    assert result.anomaly == ("duplicate delivery" if verdict == "INVALID" else None)
    assert text in result.reason


def test_a_message_that_was_enqueued_again_may_be_delivered_again() -> None:
    evidence = as_evidence([sent(1, "a", LOST), sent(2, "a"), got(3, "a"), got(4, "a")])
    assert no_message_is_duplicated(replace(evidence, guarantees={"delivery": "exactly-once"})).verdict is Verdict.VALID


def test_a_node_is_read_until_it_has_delivered_and_is_empty_and_no_message_is_missing() -> None:
    history = [sent(1, "a"), sent(2, "b"), got(4, "a"), got(5, None), got(6, "b"), got(7, None), got(8, None, "n1")]
    unread = [QUEUE.unread(as_evidence(history[:length]), ["n2"], 3) for length in (3, 4, 5, 6)]
    assert unread == [[Dequeue()], [Dequeue()], [Dequeue()], []]
    assert QUEUE.unread(as_evidence(history), ["n1"], 3) == [Dequeue()]


@pytest.mark.parametrize(
    ("checks", "verdicts"),
    [(["linearizable"], ["UNKNOWN", "INVALID", "SKIPPED"]), (["no_message_is_lost"], []), ([], [])],
)
def test_a_queue_beside_the_default_workload_is_checked_too(checks: list[str], verdicts: list[str]) -> None:
    results = check_all([BUILT_IN[name].check for name in checks], as_evidence([got(1, "junk")]))
    assert [result.verdict for result in results if result.check not in checks] == verdicts


def test_a_client_sends_no_dequeue_during_an_outage() -> None:
    requests = QUEUE.generator(0, Random(0))
    request = next(requests)
    for at_s in range(50):
        assert isinstance(request := requests.send(operation(at_s, request, LOST)), Enqueue)


@pytest.mark.parametrize("result", [("tag", "a"), ["a"], 1, False])
def test_a_dequeue_returns_one_message(result: object) -> None:
    assert Dequeue().response_to(b"a", ()).result == "a"
    with pytest.raises(ValueError, match="one message as text or bytes"):
        Dequeue().response_to(result, ())


def test_an_enqueue_that_returns_false_is_no_acknowledgement() -> None:
    with pytest.raises(ValueError, match="raise an exception"):
        Enqueue("a").response_to(False, ())


def taken(at_s: float, value: str | None) -> Operation:
    return operation(at_s, Take(), Response(Outcome.OK, result=value))


def confirmed(at_s: float, value: str, response: Response = OK) -> Operation:
    return operation(at_s, Confirm(value), response)


@pytest.mark.parametrize(
    ("steps", "verdict", "text"),
    [
        ([taken(2, "a")], "INVALID", "'a' was delivered and not confirmed on n1 at 2.1000"),
        ([taken(2, "a"), taken(8, "a"), confirmed(9, "a")], "VALID", "2 abandoned and returned"),
        ([taken(2, "a"), confirmed(3, "a", LOST)], "VALID", "all dequeued"),
        ([taken(2, "a"), confirmed(3, "a", REFUSED)], "INVALID", "not confirmed"),
        ([operation(2, Take(), LOST)], "INVALID", "'a' was acknowledged by n1"),
        ([taken(8, "a")], "UNKNOWN", "may still be redelivered"),
        ([operation(8, Take(), LOST)], "UNKNOWN", "may still be redelivered"),
        ([unknown(2)], "UNKNOWN", "split dequeue into take and confirm"),
    ],
)
def test_an_unconfirmed_message_must_come_again(steps: list[Operation], verdict: str, text: str) -> None:
    redelivery = [sent(4, "b"), taken(5, "b"), taken(6, "b"), confirmed(7, "b")]
    result = no_message_is_lost(as_evidence([sent(1, "a"), *steps, *redelivery, taken(10, None), taken(30, None)]))
    assert result.verdict == verdict, result.reason
    assert text in result.reason


@pytest.mark.parametrize(
    ("confirmation", "verdict"),
    [(confirmed(3, "a"), "INVALID"), (confirmed(3, "a", LOST), "VALID"), (confirmed(3.95, "a"), "VALID")],
)
def test_exactly_once_allows_deliveries_until_a_confirmation(confirmation: Operation, verdict: str) -> None:
    evidence = as_evidence([sent(1, "a"), taken(2, "a"), confirmation, taken(4, "a"), confirmed(5, "a")])
    assert no_message_is_duplicated(replace(evidence, guarantees={"delivery": "exactly-once"})).verdict == verdict


def test_the_final_reads_abandon_their_first_message() -> None:
    assert TWO_STEP_QUEUE.unread(as_evidence([sent(1, "a")]), ["n2"], 2) == [Take("disconnect")]
    assert TWO_STEP_QUEUE.unread(as_evidence([sent(1, "a"), taken(3, "a")]), ["n2"], 2) == [Take()]


@pytest.mark.parametrize(("empty_s", "unread"), [(12, [Dequeue()]), (30, [])])
def test_the_final_reads_wait_a_while_for_the_message_of_an_unknown_dequeue(
    empty_s: int, unread: list[Dequeue]
) -> None:
    history = [sent(1, "a"), unknown(2), sent(10, "b"), got(11, "b"), got(empty_s, None)]
    assert QUEUE.unread(as_evidence(history), ["n2"], 10) == unread
