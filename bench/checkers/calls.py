"""Conversion of client operations to calls of the `kv` model.

* OK: the call took effect between its invocation and its completion.
* UNKNOWN: a write stays open forever, and a read is dropped.
* FAILED: dropped, unless the state machine refused it (`bench.core.operations.DECISIONS`) and so observed the key.

A write that the network may have duplicated adds a second call with an unknown outcome. Stale reads and batch reads
guarantee no freshness and are dropped.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from bench.checkers.models import Call, Refused
from bench.core.operations import (
    DECISIONS,
    Cas,
    Delete,
    DeleteAll,
    Freshness,
    Get,
    Operation,
    Outcome,
    Put,
    Request,
    SetAll,
)

FRESH = (Freshness.LINEARIZABLE, Freshness.LEASE)
"""Read modes that are linearizable while clock drift is bounded."""

WRITES: dict[type[Request], tuple[str, Callable[[Any], tuple[str | None, Any]]]] = {
    Put: ("put", lambda request: (request.key, request.value)),
    Cas: ("cas_index", lambda request: (request.key, (request.value, request.expected_index))),
    Delete: ("delete", lambda request: (request.key, request.expected_index)),
    SetAll: ("set_all", lambda request: (None, request.items)),
    DeleteAll: ("delete_all", lambda request: (None, request.items)),
}
"""For each type of write, the model's function name and a getter for the key and the value."""


def calls_of(
    operations: Iterable[Operation],
    fresh: Callable[[Operation], bool] = lambda read: isinstance(read.request, Get) and read.request.freshness in FRESH,
    duplicated: Callable[[Operation], bool] = lambda _: False,
) -> Iterator[Call]:
    """Yield the calls that must be linearizable.

    `fresh` selects the reads to include, and `duplicated` the writes that the network may have duplicated.
    """
    for operation in operations:
        request, response = operation.request, operation.response
        if isinstance(request, Get) and response.outcome is Outcome.OK and fresh(operation):
            index = None if response.result is None else response.modify_index
            yield _make_call(operation, "get", request.key, None, response.result)._replace(read_index=index)
        elif type(request) in WRITES:
            yield from _calls_of_write(operation, duplicated(operation))


def _calls_of_write(write: Operation, duplicated: bool) -> Iterator[Call]:
    function, key_and_value = WRITES[type(write.request)]
    call = _make_call(write, function, *key_and_value(write.request), write.modify_index)
    if write.outcome is not Outcome.FAILED:
        yield call
    elif write.reason in DECISIONS:
        yield call._replace(response=_refusal(write))
    if duplicated:
        yield call._replace(client=("again", call.client, call.invoked_s), response=None, known=False)


def _refusal(operation: Operation) -> Refused:
    if isinstance(operation.request, SetAll | DeleteAll):
        return Refused()
    return Refused(0 if operation.reason == "key not found" else operation.modify_index)


def _make_call(operation: Operation, function: str, key: str | None, value: Any, response: Any) -> Call:
    known = operation.outcome is not Outcome.UNKNOWN
    times = operation.invoked_s, operation.completed_s
    return Call(operation.client, function, value, response, *times, key, known, operation)
