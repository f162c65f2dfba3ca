"""The history of operations, in memory and as JSON lines."""

from __future__ import annotations

import math

import pytest
from msgspec.json import encode

from bench.core.history import History, HistoryRecord
from bench.core.operations import (
    NO_RESPONSE,
    Access,
    Invoke,
    Join,
    Leave,
    Outcome,
    Request,
    Response,
    TakeSnapshot,
    Transfer,
)
from bench.workloads import parse_history
from bench.workloads.key_value.requests import Cas, Delete, DeleteAll, Freshness, Get, GetAll, Item, Put, SetAll
from faults.errors import UserError

EXCHANGES: list[tuple[Request, Response]] = [
    (Put("k", "v"), Response(Outcome.OK, modify_index=3)),
    (
        Put("k", "v", client_id="me", sequence=4),
        Response(Outcome.FAILED, "not leader", message="go away", redirect_to="n2"),
    ),
    (Cas("k", "v", 0), Response(Outcome.FAILED, "cas mismatch", modify_index=3)),
    (Delete("k"), Response(Outcome.FAILED, "key not found")),
    (Delete("k", 7), Response(Outcome.UNKNOWN, "ReadTimeout")),
    (SetAll((Item("a", "1"), Item("b", "2", 0))), Response(Outcome.OK, modify_index=5)),
    (DeleteAll((Item("a"), Item("b", None, 2))), Response(Outcome.OK, modify_index=6)),
    (Get("k"), Response(Outcome.OK)),
    (Get("k", Freshness.LEASE), Response(Outcome.OK, result="")),
    (Get("k", Freshness.LINEARIZABLE), Response(Outcome.OK, result="v")),
    (GetAll(("a", "b")), Response(Outcome.OK, result={"a": "1"})),
    (Join("n4", "n4:7000"), Response(Outcome.OK)),
    (Leave("n4"), Response(Outcome.OK)),
    (Transfer(), Response(Outcome.OK, result="n2")),
    (Transfer("n3"), Response(Outcome.UNKNOWN, "not in time")),
    (TakeSnapshot(), Response(Outcome.OK)),
    (Invoke("perform", ([["append", "x", 1]],), sequence=1), Response(Outcome.OK, result=[{"x": [1]}])),
    (Invoke("get", ("k", "stale"), Access.LINEARIZABLE_READ), Response(Outcome.OK, result=0)),
    (Invoke("put", (1, 2)), Response(Outcome.OK)),
]


def recording_history() -> tuple[History, list[HistoryRecord]]:
    events: list[HistoryRecord] = []
    return History(events.append), events


def test_history_round_trips_through_json_lines() -> None:
    history, events = recording_history()
    for at_s, (request, response) in enumerate(EXCHANGES):
        number = history.invoked(at_s % 3, "n1", request, at_s)
        history.completed(number, response, at_s + 0.5)
    lines = [encode(event) for event in events]
    assert parse_history(lines) == tuple(history)
    assert [(operation.request, operation.response) for operation in history] == EXCHANGES


def test_invocation_is_written_before_the_response_arrives() -> None:
    history, events = recording_history()
    number = history.invoked(0, "n1", Put("k", "v"), 1.0)
    assert len(events) == 1
    history.completed(number, Response(Outcome.OK, modify_index=3), 2.0)
    assert [type(event).__name__ for event in events] == ["Invoked", "Completed"]


def test_operation_in_flight_has_unknown_outcome() -> None:
    history, events = recording_history()
    first, second = (history.invoked(client, "n1", Put("k", str(client)), 1.0) for client in (0, 1))
    history.completed(second, Response(Outcome.OK, modify_index=3), 2.0)
    for ops in (tuple(history), parse_history(map(encode, events))):
        assert [operation.client for operation in ops] == [1, 0]
        assert ops[-1].response == NO_RESPONSE
        assert ops[-1].completed_s == math.inf
    history.completed(first, Response(Outcome.UNKNOWN, "ReadTimeout"), 9.0)
    assert tuple(history)[-1].reason == "ReadTimeout"


def test_retry_in_flight_does_not_change_acknowledged_write() -> None:
    history, _ = recording_history()
    write = Put("k", "v", client_id="me", sequence=1)
    history.completed(history.invoked(0, "n1", write, 1.0), Response(Outcome.OK, modify_index=3), 2.0)
    history.invoked(0, "n2", write, 3.0)
    (operation,) = history
    assert operation.outcome == Outcome.OK
    assert operation.completed_s == 2.0
    assert len(operation.merged_attempts) == 2


def test_unpaired_events_are_rejected() -> None:
    history, events = recording_history()
    number = history.invoked(0, "n1", Get("k"), 1.0)
    history.completed(number, Response(Outcome.OK), 2.0)
    invoked, completed = events
    for wrong in ([completed], [invoked, completed, completed], [invoked, invoked]):
        with pytest.raises(UserError, match="request 0"):
            parse_history(map(encode, wrong))


def test_json_lines_omit_defaults() -> None:
    history, events = recording_history()
    number = history.invoked(0, "n1", Put("k", "v"), 1.0)
    history.completed(number, Response(Outcome.OK, modify_index=3), 2.0)
    assert [encode(event) for event in events] == [
        b'{"event":"invoked","at_s":1.0,"number":0,"client":0,"node":"n1","request":{"function":"put","arguments":["k","v"]}}',
        b'{"event":"completed","at_s":2.0,"number":0,"outcome":"ok","modify_index":3}',
    ]


def test_old_operations_leave_the_memory_but_are_all_written() -> None:
    records: list[HistoryRecord] = []
    history = History(records.append)
    pending = history.invoked(0, "n1", Put("k", "slow"), 0)
    requests = [Join("n4"), Put("k", "old"), Put("k", "last"), Get("k")]
    for at_s, request in enumerate(requests):
        history.completed(history.invoked(1, "n1", request, at_s), Response(Outcome.OK), at_s)
    history.discard_before(3)
    assert [op.request for op in history] == [Get("k"), Put("k", "slow")]
    assert [op.request for op in (*history.admin.values(), *history.writes)] == [Join("n4"), Put("k", "last")]
    history.completed(pending, Response(Outcome.OK), 4)
    assert len(parse_history(map(encode, records))) == 5
