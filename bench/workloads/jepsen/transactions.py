"""The check of a list-append history from Jepsen or from a stored run."""

import math
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import msgspec

from bench.checkers.edn import Symbol
from bench.core.history import parse_lines
from bench.core.operations import Outcome
from bench.workloads.jepsen.events import JepsenEvent, client_events, contrast, pairs, parse, plain, quoted
from bench.workloads.transactions.checker import (
    Atom,
    IsolationResult,
    MicroAppend,
    MicroOperations,
    Transaction,
    check_transactions,
)
from bench.workloads.transactions.workload import TRANSACTIONS, transactions_in
from faults.errors import error_at_line

OUTCOMES = {"ok": Outcome.OK, "fail": Outcome.FAILED, "info": Outcome.UNKNOWN}
_DECODER = msgspec.json.Decoder(list[JepsenEvent[MicroOperations]])


def check_history(history: str | Iterable[Mapping[str, Any]], isolation: str) -> IsolationResult:
    """Check a list-append history at an isolation level. Raises UserError for a malformed history or level.

    The history is the text of Jepsen's EDN, JSON or log, or its operations in order, which count as one line each:
    ``{"process": 0, "type": "ok", "value": [["append", "x", 2], ["r", "x", [1, 2]]]}``.
    """
    if isinstance(history, str) and history.startswith('{"event":'):  # The history.jsonl of a run.
        stored = parse_lines(history.encode().splitlines(), TRANSACTIONS.request_types)
        return check_transactions(transactions_in(stored), isolation)
    return check_transactions(transactions_of(history), isolation)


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
        if start.value is not None and _without_results(start.value) != _without_results(steps):
            problem = f"the steps differ from those invoked in line {start.line}"
            invoked_steps, completed_steps = contrast(_as_invoked(start.value), _as_invoked(steps))
            raise error_at_line(end.line, f"{problem}: it invoked {invoked_steps}, but completed {completed_steps}")
        invoked = start.at if has_invocations else -math.inf
        yield Transaction(steps, OUTCOMES[end.type], invoked, end.at, end.line, end.process)


def _as_steps(value: Any) -> MicroOperations | None:
    try:
        return None if value is None else msgspec.convert(plain(value), MicroOperations)
    except msgspec.ValidationError:
        expected = "steps such as [[:append 1 2] [:r 1 [2]]]"
        raise msgspec.ValidationError(f"expected {expected}, got {quoted(value)}") from None


def _as_invoked(steps: MicroOperations) -> list[tuple[object, ...]]:
    """Return the steps as the vectors of an invocation in EDN, whose reads have no result."""
    return [
        (Symbol(":append"), step.key, step.element) if isinstance(step, MicroAppend) else (Symbol(":r"), step.key, None)
        for step in steps
    ]


def _without_results(steps: MicroOperations) -> list[MicroAppend | Atom]:
    return [step if isinstance(step, MicroAppend) else step.key for step in steps]
