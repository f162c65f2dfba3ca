"""The history of client operations, as a sequence of invocation and completion records.

`Invoked` is written before the request is sent and `Completed` when the response arrives. If the bench is killed, it
loses at most one line, and requests in flight remain in the history with outcome UNKNOWN. Live and simulated runs write
the same JSON lines. `parse_lines` pairs the records and merges the retries of each write.
"""

import bisect
import contextlib
import itertools
import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

import msgspec

from bench.core.operations import NO_RESPONSE, Access, Invoke, Operation, Outcome, Request, Response
from faults.errors import error_at_line


class _Record(
    msgspec.Struct, frozen=True, tag_field="event", tag=str.lower, forbid_unknown_fields=True, omit_defaults=True
):
    at_s: float
    number: int
    """The request's number, counted from 0 in each history."""


class Invoked(_Record, frozen=True):
    client: int
    node: str
    request: Invoke


class Completed(_Record, frozen=True):
    """The history record of a request's completion, with the fields of the `Response`."""

    outcome: Outcome
    reason: str = ""
    result: Any = None
    modify_index: int | None = None
    message: str = ""
    redirect_to: str = ""
    is_client_error: bool = False


HistoryRecord = Invoked | Completed
_DECODER = msgspec.json.Decoder(HistoryRecord)


class History:
    """A thread-safe recorder of operations. Passes each record to `write` immediately.

    `hide` removes secrets from the recorded error messages of nodes, which reports quote.
    """

    def __init__(
        self, write: Callable[[HistoryRecord], None] | None = None, hide: Callable[[str], str] | None = None
    ) -> None:
        self._write = write
        self._hide = hide
        self._numbers = itertools.count()
        self._pending: dict[int, Operation] = {}
        self._finished: list[Operation] = []
        self.admin: dict[int, Operation] = {}
        """The operators' requests by number, which saves a search through a long history."""
        self.writes: list[Operation] = []
        """The acknowledged writes, in the order of their responses."""
        self.write_listeners: list[Callable[[Operation], None]] = []
        """The functions that get each acknowledged write, in the thread of its client."""

    def invoked(self, client: int, node: str, request: Request, at_s: float) -> int:
        """Record a request before it is sent, and return its number. Raises UserError for invalid arguments."""
        request.validate()
        number = next(self._numbers)
        self._pending[number] = Operation(client, node, request, NO_RESPONSE, at_s, math.inf)
        if request.access is Access.ADMIN:
            self.admin[number] = self._pending[number]
        if self._write is not None:
            stored = Invoke(request.function, request.arguments, request.access, **_request_id(request))
            self._write(Invoked(at_s, number, client, node, stored))
        return number

    def completed(self, number: int, response: Response, at_s: float) -> Operation:
        """Record the response to the request whose `number` came from `invoked`, once. Return the whole operation."""
        if self._hide and response.message and (message := self._hide(response.message)) != response.message:
            recorded = self._complete(number, response._replace(message=message), at_s)
            return msgspec.structs.replace(recorded, response=response)  # A test may assert on the real message.
        return self._complete(number, response, at_s)

    def _complete(self, number: int, response: Response, at_s: float) -> Operation:
        if self._write is not None:
            self._write(Completed(at_s, number, *response))
        operation = msgspec.structs.replace(self._pending[number], response=response, completed_s=at_s)
        if number in self.admin:
            self.admin[number] = operation
        # In this order, so that a concurrent reader sees the request twice rather than not at all.
        self._finished.append(operation)
        del self._pending[number]
        if operation.ok and operation.request.access is Access.WRITE:
            self.writes.append(operation)
            for listener in self.write_listeners.copy():
                listener(operation)
        return operation

    def completed_since(self, at_s: float) -> list[Operation]:
        """Return the operations completed since `at_s` in completion order, without merging retries."""
        return list(self.newest_since(at_s))[::-1]

    def newest_since(self, at_s: float) -> Iterator[Operation]:
        """Yield the operations of `completed_since` lazily, the newest first."""
        finished = self._finished.copy()  # Another thread may call `discard_before`.
        return itertools.takewhile(lambda operation: operation.completed_s >= at_s, reversed(finished))

    def discard_before(self, at_s: float) -> None:
        """Drop from memory the operations completed before `at_s`, except admin requests and the latest write."""
        finished = bisect.bisect_left(self._finished, at_s, key=lambda operation: operation.completed_s)
        del self._finished[:finished]
        writes = bisect.bisect_left(self.writes[:-1], at_s, key=lambda operation: operation.completed_s)
        del self.writes[:writes]

    def in_flight(self) -> list[Operation]:
        return list(self._pending.values())

    def __iter__(self) -> Iterator[Operation]:
        """Yield completed operations in completion order, then those in flight. The retries of a write are merged."""
        pending = self._pending.values()  # A call between the two copies would let a request complete unseen.
        return merge_retries([*self._finished, *pending])

    def replay(self, record: HistoryRecord, types: Sequence[type[Request]]) -> None:
        """Add a record read from a history file, as a request of one of `types`. Raises ValueError if inconsistent."""
        number = record.number
        at_s = record.at_s
        pending = self._pending.get(number)
        if isinstance(record, Invoked):
            if pending is not None:
                raise ValueError(f"request {number} is invoked twice")
            request = as_declared(record.request, types)
            self._pending[number] = Operation(record.client, record.node, request, NO_RESPONSE, at_s, math.inf)
        elif pending is None:
            raise ValueError(f"request {number} completes but is not pending")
        elif at_s < pending.invoked_s:
            raise ValueError(f"request {number} completes at {at_s:g} but is invoked at {pending.invoked_s:g}")
        else:
            _at_s, _number, *response_fields = msgspec.structs.astuple(record)
            self._complete(number, Response(*response_fields), at_s)


def parse_lines(lines: Iterable[bytes], types: Sequence[type[Request]] = ()) -> tuple[Operation, ...]:
    """Rebuild the operations from a history's JSON lines, merging retries. Raises UserError for an invalid line.

    A request gets the class in `types` that declares its function and arguments. Any other request stays an `Invoke`.
    """
    history = History()
    for number, line in enumerate(lines, 1):
        try:
            history.replay(_DECODER.decode(line), types)
        except (msgspec.MsgspecError, ValueError, RecursionError) as error:
            raise error_at_line(number, str(error)) from error
    return tuple(history)


def as_declared(stored: Invoke, types: Sequence[type[Request]]) -> Request:
    """Convert a generic `Invoke` to the first class in `types` that matches its function, arguments and access.

    Returns `stored` unchanged if no class matches.
    """
    for kind in types:
        if vars(kind).get("function") != stored.function:
            continue
        with contextlib.suppress(ValueError, msgspec.ValidationError):  # Workloads may share a function's name.
            fields = dict(zip(kind.__match_args__, stored.arguments, strict=True))
            request = msgspec.convert(fields | _request_id(stored), kind)
            if request.access is stored.access:
                return request
    return stored


def _request_id(request: Request) -> dict[str, Any]:
    return {"client_id": request.client_id, "sequence": request.sequence}


def merge_attempts(first: Operation, second: Operation) -> Operation:
    """Merge two attempts of an idempotent write. The result has the first final response, or else the last one.

    A state machine's response to either attempt holds for both. Without such a response, the write is FAILED only if
    both attempts failed: an attempt whose response was lost may still commit, even if its retry was overwritten.
    """
    decisive = first if first.is_final else second
    response = decisive.response
    if not decisive.is_final and Outcome.UNKNOWN in (first.outcome, second.outcome):
        response = response._replace(outcome=Outcome.UNKNOWN)
    attempts = first.attempts + second.attempts
    return msgspec.structs.replace(decisive, response=response, invoked_s=first.invoked_s, merged_attempts=attempts)


def merge_retries(attempts: Iterable[Operation]) -> Iterator[Operation]:
    """Merge the attempts of each write into one operation, at the position of the last attempt."""
    merged: dict[object, Operation] = {}
    for number, operation in enumerate(attempts):
        merge_key = operation.request if operation.request.sequence else number
        earlier = merged.pop(merge_key, None)
        merged[merge_key] = operation if earlier is None else merge_attempts(earlier, operation)
    return iter(merged.values())
