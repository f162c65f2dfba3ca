"""Jepsen's list-append histories: EDN or JSON, as one operation after another or as one list of them."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterable, Iterator
from typing import Any, Literal

import msgspec

from bench.checkers.edn import Symbol, parse_edn
from bench.core.operations import Outcome
from bench.workloads.transactions.checker import Append, Steps, Transaction
from faults.errors import UserError, error_at_line

Numbered = Iterable[tuple[int, Any]]
OUTCOMES = {"ok": Outcome.OK, "fail": Outcome.FAILED, "info": Outcome.UNKNOWN}
_SEPARATORS = re.compile(r"[\s,]*")
_PLAIN_STRINGS = re.compile(r'(?:[^"]++|"[-\w]*")*+')


class _Event(msgspec.Struct, gc=False):
    type: Literal["invoke", "ok", "fail", "info"]
    process: int | str
    value: Steps | None = None
    index: int | None = None


_DECODER = msgspec.json.Decoder(list[_Event])


def parse(text: str) -> Numbered:
    """Yield the operations of a file, each with its line number. Raises UserError."""
    text = text.rstrip()
    if opening := re.match(r"\s*[\[(]", text):
        if not text.endswith(("]", ")")):
            raise error_at_line(text.count("\n") + 1, "the list of operations is not closed")
        text = opening[0][:-1] + text[opening.end() : -1]
    is_json, lines = re.match(r'\s*\{\s*"', text), text.split("\n")
    values = _json_values if is_json else _edn_values
    for number, (line, as_json) in enumerate(zip(lines, lines if is_json else _as_json(text), strict=True), 1):
        found = _decoded(as_json, number) if is_json or '"' not in line or _PLAIN_STRINGS.fullmatch(line) else None
        try:
            found = list(values([line], number)) if found is None else found
        except UserError:  # A value may span lines.
            yield from values(lines[number - 1 :], number)
            return
        yield from found


def _decoded(line: str, number: int) -> Numbered | None:
    try:
        return [(number, event) for event in _DECODER.decode(f"[{line.strip(' ,')}]")]
    except (msgspec.DecodeError, ValueError, RecursionError):
        return None


def _as_json(edn: str) -> list[str]:
    """Return the lines, the usual ones as JSON, which is decoded twenty times as fast. The others become invalid."""
    text = edn.replace("#jepsen.history.Op", "").replace("\r", "").replace(", ", " ").replace(" nil", " null")
    for field in ("index", "time", "type", "process", "f", "value", "error"):
        text = text.replace(f":{field} ", f'"{field}"\0')
    for word in ("append", "r", "txn", "invoke", "ok"):
        text = text.replace(f":{word} ", f'"{word}" ')
    return re.sub(r":([-\w]+)", r'"\1"', text).replace(" ", ",").replace("\0", ":").split("\n")


def _json_values(lines: list[str], first: int) -> Numbered:
    text, decoder, line, start, end = "\n".join(lines), json.JSONDecoder(), first, 0, 0
    while (gap := _SEPARATORS.match(text, end)) and gap.end() < len(text):
        line, start = line + text.count("\n", start, gap.end()), gap.end()
        try:
            value, end = decoder.raw_decode(text, start)
        except (ValueError, RecursionError) as error:
            raise error_at_line(line, f"not JSON: {getattr(error, 'msg', error)}") from None
        yield line, value


def _edn_values(lines: list[str], first: int) -> Numbered:
    return ((line, _plain(value)) for line, value in parse_edn(enumerate(lines, first)))


def _plain(value: Any) -> Any:
    if isinstance(value, dict):
        return {str(_plain(name)): _plain(item) for name, item in value.items()}
    if isinstance(value, tuple):
        return [_plain(item) for item in value]
    return str(value).removeprefix(":") if isinstance(value, Symbol) else value


def transactions_of(operations: Numbered) -> Iterator[Transaction]:
    """Pair invocations with completions; a history may also have completions only. Raises UserError."""
    pending: dict[int | str, tuple[int, int, Steps]] = {}
    has_invocations = None
    for at, (line, event) in enumerate(_events(operations)):
        if has_invocations is None:
            has_invocations = event.type == "invoke"
        invoked, since, steps = pending.pop(event.process, None) or (-math.inf, line, event.value)
        if steps is None or (event.type == "ok" and event.value is None):
            raise error_at_line(line, "the operation has no value; expected steps such as [[:append 1 2] [:r 1 nil]]")
        if event.type == "invoke":
            if invoked >= 0:
                raise error_at_line(line, f"process {event.process} must complete its transaction of line {since}")
            pending[event.process] = at, line, steps
        elif has_invocations and invoked < 0:
            raise error_at_line(line, f"process {event.process} has no transaction to complete")
        elif event.type == "ok" and not _same_steps(steps, event.value or ()):
            raise error_at_line(line, f"the steps differ from those invoked in line {since}")
        else:
            completed = event.value if event.value and event.type == "ok" else steps
            yield Transaction(completed, OUTCOMES[event.type], invoked, at, line)
    yield from (Transaction(steps, Outcome.UNKNOWN, at, math.inf, line) for at, line, steps in pending.values())


def _events(operations: Numbered) -> Iterator[tuple[int, _Event]]:
    last_index = -1
    for line, operation in operations:
        process = operation.get("process") if isinstance(operation, dict) else getattr(operation, "process", None)
        if process in ("nemesis", ":nemesis"):
            continue
        try:
            event = operation if isinstance(operation, _Event) else msgspec.convert(operation, _Event)
        except msgspec.ValidationError as error:
            raise error_at_line(line, f"not a list-append operation: {error}") from None
        if event.index is not None and event.index >= 0:
            if event.index <= last_index:
                raise error_at_line(line, f"events are out of order: index {event.index} comes after {last_index}")
            last_index = event.index
        yield line, event


def _same_steps(invoked: Steps, completed: Steps) -> bool:
    for before, after in zip(invoked, completed, strict=False):
        if before != after and (Append in (type(before), type(after)) or before.key != after.key):
            return False
    return len(invoked) == len(completed)
