"""Jepsen's list-append histories as transactions."""

import math
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import msgspec

from bench.core.operations import Outcome
from bench.workloads.jepsen.events import JepsenEvent, client_events, pairs, parse, plain
from bench.workloads.transactions.checker import MicroAppend, MicroOperations, Transaction
from faults.errors import error_at_line

OUTCOMES = {"ok": Outcome.OK, "fail": Outcome.FAILED, "info": Outcome.UNKNOWN}
_DECODER = msgspec.json.Decoder(list[JepsenEvent[MicroOperations]])


def transactions_of(history: str | Iterable[Mapping[str, Any]]) -> Iterator[Transaction]:
    """Yield the transactions of a list-append history, which may omit invocations. Raises UserError if malformed."""
    maps = parse(history, _DECODER) if isinstance(history, str) else enumerate(history, 1)
    events = list(client_events(maps, _as_steps))
    has_invocations = any(event.type == "invoke" for event in events)
    paired = pairs(events) if has_invocations else zip(events, events, strict=True)
    for start, end in paired:
        steps = end.value if end.type == "ok" else start.value
        if steps is None:
            raise error_at_line(end.line, "the operation has no value; expected steps such as [[:append 1 2]]")
        if start.value is not None and not _same_steps(start.value, steps):
            raise error_at_line(end.line, f"the steps differ from those invoked in line {start.line}")
        invoked = start.at if has_invocations else -math.inf
        yield Transaction(steps, OUTCOMES[end.type], invoked, end.at, end.line, end.process)


def _as_steps(value: Any) -> MicroOperations | None:
    return None if value is None else msgspec.convert(plain(value), MicroOperations)


def _same_steps(invoked: MicroOperations, completed: MicroOperations) -> bool:
    """Return whether the steps are equal, apart from the results of reads."""
    if len(invoked) != len(completed):
        return False
    for before, after in zip(invoked, completed, strict=True):
        if before == after:
            continue
        if isinstance(before, MicroAppend) or isinstance(after, MicroAppend) or before.key != after.key:
            return False
    return True
