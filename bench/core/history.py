"""The history of client operations, as a sequence of invocation and completion events.

`Invoked` is written before the request is sent and `Completed` when the response arrives. If the bench is killed, it
loses at most one line, and requests in flight remain in the history with outcome UNKNOWN. Live and simulated runs write
the same JSON lines. `operations` pairs the events and merges the retries of each write.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Iterable, Iterator, Mapping

import msgspec

from bench.core.operations import NO_RESPONSE, Operation, Outcome, Request, Response, check
from faults.errors import error_at_line


class Invoked(
    msgspec.Struct,
    frozen=True,
    tag_field="event",
    tag="invoked",
    forbid_unknown_fields=True,
    omit_defaults=True,
    gc=False,
):
    at_s: float
    number: int
    """The request's number, counted from 0 in each history."""
    client: int
    node: str
    request: Request


class Completed(
    msgspec.Struct,
    frozen=True,
    tag_field="event",
    tag="completed",
    forbid_unknown_fields=True,
    omit_defaults=True,
    gc=False,
):
    at_s: float
    number: int
    outcome: Outcome
    reason: str = ""
    result: str | dict[str, str] | None = None
    modify_index: int | None = None
    message: str = ""
    redirect_to: str = ""

    @property
    def response(self) -> Response:
        return Response(self.outcome, self.reason, self.result, self.modify_index, self.message, self.redirect_to)


Event = Invoked | Completed

encode = msgspec.json.Encoder().encode
"""Encodes an event as one line of JSON, without the newline."""
decode: Callable[[bytes], Event] = msgspec.json.Decoder(Event).decode
"""Decodes one line of JSON. Raises msgspec.MsgspecError."""


class History:
    """A thread-safe recorder of operations. Passes each event to `write` immediately."""

    def __init__(self, write: Callable[[Event], None] | None = None) -> None:
        self._write = write
        self._numbers = itertools.count()
        self._pending: dict[int, Invoked] = {}
        self._finished: list[Operation] = []

    def invoked(self, client: int, node: str, request: Request, at_s: float) -> int:
        """Record a request before it is sent, and return its number.

        Raises UserError for invalid keys or values (`bench.core.operations.check`).
        """
        check(request)
        number = next(self._numbers)
        event = self._pending[number] = Invoked(at_s, number, client, node, request)
        if self._write is not None:
            self._write(event)
        return number

    def completed(self, number: int, response: Response, at_s: float) -> Operation:
        """Record the final outcome of a request. Call this once per request."""
        if self._write is not None:
            result = dict(response.result) if isinstance(response.result, Mapping) else response.result
            self._write(Completed(at_s, number, response.outcome, response.reason, result, *response[3:]))
        operation = _operation(self._pending[number], response, at_s)
        # In this order, so that a concurrent reader sees the request twice rather than not at all.
        self._finished.append(operation)
        del self._pending[number]
        return operation

    def completed_since(self, at_s: float) -> list[Operation]:
        """Return the operations completed since `at_s` in completion order, without merging retries."""
        newest = itertools.takewhile(lambda operation: operation.completed_s >= at_s, reversed(self._finished))
        return list(newest)[::-1]

    def in_flight(self) -> list[Operation]:
        return [_operation(event, NO_RESPONSE, math.inf) for event in tuple(self._pending.values())]

    def __iter__(self) -> Iterator[Operation]:
        """Yield completed operations in completion order, then those in flight."""
        return merge_retries([*self._finished, *self.in_flight()])


def operations(events: Iterable[Event]) -> tuple[Operation, ...]:
    """Rebuild the operations from events.

    Raises ValueError for an invocation that is already pending, or a completion without an earlier invocation.
    """
    pending: dict[int, Invoked] = {}
    finished: list[Operation] = []
    for event in events:
        if isinstance(event, Invoked):
            if event.number in pending:
                raise ValueError(f"request {event.number} is invoked twice")
            pending[event.number] = event
        elif event.number not in pending:
            raise ValueError(f"request {event.number} completes but is not pending")
        elif event.at_s < (invocation := pending.pop(event.number)).at_s:
            raise ValueError(
                f"request {event.number} completes at {event.at_s:g} but is invoked at {invocation.at_s:g}"
            )
        else:
            finished.append(_operation(invocation, event.response, event.at_s))
    return tuple(merge_retries([*finished, *(_operation(event, NO_RESPONSE, math.inf) for event in pending.values())]))


def parse_lines(lines: Iterable[bytes]) -> tuple[Operation, ...]:
    """Rebuild the operations from JSON lines. Raises UserError."""
    number = 0

    def events() -> Iterator[Event]:
        nonlocal number
        for line in lines:
            number += 1
            yield decode(line)

    try:
        return operations(events())
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise error_at_line(number, str(error)) from error


def _operation(event: Invoked, response: Response, at_s: float) -> Operation:
    return Operation(event.client, event.node, event.request, response, event.at_s, at_s)


def merge_attempts(first: Operation, second: Operation) -> Operation:
    """Merge two attempts of an idempotent write. The result has the first decided response, or else the last one.

    A state machine's response to either attempt holds for both. Without such a response, the write is FAILED only if
    both attempts failed: an attempt whose response was lost may still commit, even if its retry was overwritten.
    """
    decisive = first if first.decided else second
    response = decisive.response
    if not response.decided and Outcome.UNKNOWN in (first.outcome, second.outcome):
        response = response._replace(outcome=Outcome.UNKNOWN)
    tries = first.attempts + second.attempts
    return msgspec.structs.replace(decisive, response=response, invoked_s=first.invoked_s, tries=tries)


def merge_retries(tries: Iterable[Operation]) -> Iterator[Operation]:
    """Merge the attempts of each write into one operation, at the position of the last attempt."""
    merged: dict[object, Operation] = {}
    for number, operation in enumerate(tries):
        sequence = getattr(operation.request, "sequence", 0)
        merge_key = operation.request if sequence else number
        earlier = merged.pop(merge_key, None)
        merged[merge_key] = operation if earlier is None else merge_attempts(earlier, operation)
    return iter(merged.values())
