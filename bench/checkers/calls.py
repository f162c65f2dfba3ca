"""Operations of our clients as calls of the model `kv`. Pure.

What a client was told decides what is said of the call. OK: it took effect in between. UNKNOWN: it may have, or may
yet, or never will, so a write stays open for ever and a read says nothing. FAILED: it has not happened, and is no call;
but what the state machine itself refused (`bench.core.operations.DECISIONS`) did look at the key, and found it not as
expected.

A write that may take effect besides (`bench.checkers.fault_coverage.done_besides`) is one more call of unknown outcome.

Of reads, only those are calls that promise to be fresh. A plain read, and a read of several keys, may be of any time.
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
"""Reads that are linearizable while clocks run alike."""

WRITES: dict[type[Request], tuple[str, Callable[[Any], tuple[str | None, Any]]]] = {
    Put: ("put", lambda asked: (asked.key, asked.value)),
    Cas: ("cas_index", lambda asked: (asked.key, (asked.value, asked.expected_index))),
    Delete: ("delete", lambda asked: (asked.key, asked.expected_index)),
    SetAll: ("set_all", lambda asked: (None, asked.items)),
    DeleteAll: ("delete_all", lambda asked: (None, asked.items)),
}
"""What each kind of write is called by the model, and its key and value there."""


def calls_of(
    operations: Iterable[Operation],
    fresh: Callable[[Operation], bool] = lambda read: isinstance(read.request, Get) and read.request.freshness in FRESH,
    besides: Callable[[Operation], bool] = lambda _: False,
) -> Iterator[Call]:
    """The operations that a linearizable store is answerable for. `fresh` says which reads are, and `besides` which
    writes may take effect besides what their client was told of."""
    for operation in operations:
        asked, told = operation.request, operation.response
        if isinstance(asked, Get) and told.outcome is Outcome.OK and fresh(operation):
            at = None if told.result is None else told.modify_index
            yield _made(operation, "get", asked.key, None, told.result)._replace(at=at)
        elif type(asked) in WRITES:
            yield from _calls_of_write(operation, besides(operation))


def _calls_of_write(write: Operation, besides: bool) -> Iterator[Call]:
    does, what = WRITES[type(write.request)]
    call = _made(write, does, *what(write.request), write.modify_index)
    if write.outcome is not Outcome.FAILED:
        yield call
    elif write.reason in DECISIONS:
        yield call._replace(response=_refusal(write))
    if besides:
        yield call._replace(client=("again", call.client, call.invoked_s), response=None, known=False)


def _refusal(operation: Operation) -> Refused:
    if isinstance(operation.request, SetAll | DeleteAll):
        return Refused()
    return Refused(0 if operation.reason == "key not found" else operation.modify_index)


def _made(operation: Operation, does: str, key: str | None, value: Any, told: Any) -> Call:
    known = operation.outcome is not Outcome.UNKNOWN
    times = operation.invoked_s, operation.completed_s
    return Call(operation.client, does, value, told, *times, key, known, operation)
