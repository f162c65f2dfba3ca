"""The events of Jepsen's histories: EDN or JSON, as one map after another or as one list of them, or a log."""

import itertools
import json
import math
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Generic, Literal, TypeVar

import msgspec

from bench.checkers.edn import Map, Symbol, from_json, parse_edn, text
from bench.core.values import common_length
from faults.errors import UserError, error_at_line

REFUSED_KEY = "raft-bench/refused"
NEMESIS = ("nemesis", ":nemesis")
NO_RW_REGISTER = (
    "cannot check Elle's rw-register histories: the bench checks only transactions that append to lists; "
    "use Elle, or record a list-append history"
)
Numbered = Iterable[tuple[int, Any]]
Value = TypeVar("Value")
BLOCK_CHARS = 1 << 16
"""A history is converted in blocks of about this size, so that no copy of the whole text is needed."""
MAX_QUOTED_CHARS = 60
_EDN_OR_JSON = re.compile(r"\s*([({#;^]|\[(?![A-Z]+ *\]|\d{4}-\d))")
"""The start of a collection, a tag, a comment or metadata. A log may begin with its level or date in brackets."""
_LOGGED = re.compile(
    r"(?:^|\bjepsen\.(?:util|print)(?: -|:)?\s)\s*"
    r"((?:\d{1,18}\s+:|(?:\d{1,18}\s+|\d*:)(?i:invoke|ok|fail|info)\s).*)"
)
"""A client's event, even a damaged one: to skip that could change the verdict."""
_LOG_EVENT = re.compile(r"(\d+)\s+:(invoke|ok|fail|info)\s+:([\w./*+!?-]+)\s+(.+)")
_SEPARATORS = re.compile(r"[\s,]*")
_PLAIN_STRINGS = re.compile(r'(?:[^"]++|"[-\w]*")*+')


class JepsenEvent(msgspec.Struct, Generic[Value], rename={"version": "modify-index", "refused": REFUSED_KEY}, gc=False):
    """The invocation or completion of a call."""

    type: Literal["invoke", "ok", "fail", "info"]
    process: int | str | None = None
    f: str | None = None
    value: Value | None = None
    key: Value | None = None
    index: int | None = None
    time: float | None = None
    version: int | None = None
    refused: Any = False
    line: int = msgspec.field(default=0, name="raft-bench/line")
    at: float = msgspec.field(default=0, name="raft-bench/at")
    """A time that grows with the position in the file."""


def parse(source: str, decoder: msgspec.json.Decoder[Any]) -> Numbered:
    """Yield (line number, entry) for each entry of EDN, JSON or Jepsen's log. Raises UserError for a syntax error.

    `decoder` is a fast path that turns simple lines into `JepsenEvent`s. Other entries are yielded as maps.
    """
    is_log = _EDN_OR_JSON.match(source) is None and source.strip()
    return _log_events(source) if is_log else _map_events(source, decoder)


def _log_events(source: str) -> Numbered:
    matches = ((number, _LOGGED.search(line)) for number, line in enumerate(source.split("\n"), 1))
    logged = [(number, match[1]) for number, match in matches if match]
    if not logged and re.search(r"\bjepsen\.\w|:nemesis\s", source):
        raise UserError("the log has no operations of clients; if the test ran any, check its history.edn")
    if not logged:
        raise error_at_line(1, "this is neither EDN nor a line of Jepsen's log, and the file has no operations")
    for number, line in logged:
        match = _LOG_EVENT.match(line)
        if match is None:
            raise error_at_line(number, f"not an event: {line}")
        process, kind, function, rest = match.groups()
        # An error message can follow the value, or replace it if the call did not succeed.
        value = None
        if kind in ("invoke", "ok"):
            _, value = next(parse_edn([(number, rest)]), (number, None))
        yield number, {"type": kind, "process": int(process), "f": function, "value": value}


def _map_events(source: str, decoder: msgspec.json.Decoder[Any]) -> Numbered:
    if in_list := re.fullmatch(r"(\s*)[\[(](.*[}\s,])[\])]\s*", source, re.DOTALL):
        source = in_list[1] + in_list[2]
    is_json = re.match(r'[\s\[]*\{\s*"', source) is not None
    values = _json_values if is_json else _edn_values
    first = 1
    for block in _blocks(source):
        lines = block.split("\n")
        json_lines = lines if is_json else _as_json(block)
        for number, line, json_line in zip(itertools.count(first), lines, json_lines):
            # `_as_json` would corrupt a string that contains spaces or punctuation.
            is_plain = is_json or '"' not in line or _PLAIN_STRINGS.fullmatch(line)
            try:
                events = decoder.decode(f"[{json_line.strip(' ,')}]") if is_plain else []
            except (msgspec.DecodeError, ValueError, RecursionError):
                events = []
            for event in events:
                yield number, event
            if events:
                continue
            try:
                yield from list(values([line], number))
            except UserError:  # A value may span lines.
                yield from values(source.split("\n")[number - 1 :], number)
                return
        first += len(lines)


def _blocks(source: str) -> Iterator[str]:
    """Yield the text in blocks of whole lines, without the line break between two blocks."""
    start = 0
    while (end := source.find("\n", start + BLOCK_CHARS)) >= 0:
        yield source[start:end]
        start = end + 1
    yield source[start:]


def _as_json(edn: str) -> list[str]:
    """Return the lines of the EDN text as JSON, which decodes twenty times as fast. Unusual lines become invalid."""
    edn = edn.replace("#jepsen.history.Op", "").replace("\r", "").replace(" nil", " null")
    edn = edn.replace(":value :", "?").replace(":key :", "?")  # Such a keyword must not become a string.
    # A NUL stands for JSON's colon until the keywords are gone. The loops spare the slower patterns most of their work.
    for field in ("index", "time", "type", "process", "f", "value", "error"):
        edn = edn.replace(f":{field} ", f'"{field}"\0')
    edn = re.sub(r", :([-\w]+) ", ' "\\1"\0', edn)  # The other fields.
    edn = edn.replace(", ", " ")
    for word in ("append", "r", "txn", "add", "invoke", "ok", "read", "write"):
        edn = edn.replace(f":{word} ", f'"{word}" ')
    edn = re.sub(r":([-\w]+)", r'"\1"', edn)  # The other keywords.
    return edn.replace(" ", ",").replace("\0", ":").split("\n")


def _json_values(lines: list[str], first: int) -> Numbered:
    source = "\n".join(lines)
    decoder = json.JSONDecoder()
    line = first
    start = end = 0
    while (gap := _SEPARATORS.match(source, end)) and gap.end() < len(source):
        line += source.count("\n", start, gap.end())
        start = gap.end()
        try:
            value, end = decoder.raw_decode(source, start)
        except (ValueError, RecursionError) as error:
            raise error_at_line(line, f"not JSON: {getattr(error, 'msg', error)}") from None
        yield line, value


def _edn_values(lines: list[str], first: int) -> Numbered:
    return parse_edn(enumerate(lines, first), unwrap=True)


def plain(value: Any) -> Any:
    """Return the value with its EDN keywords as strings without the colon, and its vectors as lists."""
    if isinstance(value, Symbol):
        return str(value).removeprefix(":")
    return [plain(item) for item in value] if isinstance(value, tuple) else value


def quoted(value: Any, start: int = 0) -> str:
    """Return the value as EDN for an error message, shortened to the part from the character `start` on."""
    whole = text(value)
    end = start + MAX_QUOTED_CHARS
    return f"{'...' if start else ''}{whole[start:end]}{'...' if end < len(whole) else ''}"


def contrast(first: Any, second: Any) -> tuple[str, str]:
    """Return two values as `quoted` does, with the part of long ones in which they begin to differ."""
    common = common_length(text(first), text(second))
    start = 0 if common < MAX_QUOTED_CHARS * 3 // 4 else common - MAX_QUOTED_CHARS // 2
    return quoted(first, start), quoted(second, start)


def client_events(maps: Numbered, convert: Callable[[Any], Any]) -> Iterator[JepsenEvent[Any]]:
    """Yield the entries from `parse` as events, except the nemesis's. `convert` decodes a map's `:value`.

    Raises UserError for an entry that is not an operation, or whose `:index` is out of order.
    """
    last_index = -1
    for at, (line, event) in enumerate(maps):
        if not isinstance(event, JepsenEvent):
            event = _as_event(line, event, convert)
        if event is None or event.process in NEMESIS:
            continue
        if event.index is not None and event.index >= 0:
            if event.index <= last_index:
                raise error_at_line(line, f"events are out of order: index {event.index} comes after {last_index}")
            last_index = event.index
        event.line = line
        event.at = at
        yield event


def _as_event(line: int, fields: Any, convert: Callable[[Any], Any]) -> JepsenEvent[Any] | None:
    if isinstance(fields, Map):
        named = ((str(plain(name)), item) for name, item in fields.items())
        fields = {name: item if name in ("value", "key") else plain(item) for name, item in named}
    if not isinstance(fields, Mapping):
        expected = "a map such as {:process 0 :type :invoke :f :read}"
        raise error_at_line(line, f"not an operation: expected {expected}, got {quoted(fields)}")
    if fields.get("process") in NEMESIS:
        return None
    try:
        event: JepsenEvent[Any] = msgspec.convert(fields, JepsenEvent)
        if event.f in (None, "txn") and _writes_register(plain(event.value)):
            raise error_at_line(line, NO_RW_REGISTER)
        return msgspec.structs.replace(event, value=convert(event.value), key=from_json(event.key))
    except (msgspec.ValidationError, RecursionError) as error:
        raise error_at_line(line, f"not an operation: {error}") from None


def _writes_register(steps: Any) -> bool:
    """Return whether a transaction has a step `[:w key value]`."""
    return isinstance(steps, list) and any(isinstance(step, list) and step[:1] == ["w"] for step in steps)


def pairs(events: Iterable[JepsenEvent[Any]]) -> Iterator[tuple[JepsenEvent[Any], JepsenEvent[Any]]]:
    """Yield each invocation with its completion, or else with an `:info` at infinity.

    Raises UserError if a process invokes a second call, or completes one that it has not invoked.
    """
    pending: dict[int | str | None, JepsenEvent[Any]] = {}
    for event in events:
        start = pending.get(event.process)
        if start is None and event.type == "invoke":
            pending[event.process] = event
        elif start and event.type != "invoke" and event.f in (None, start.f):
            yield pending.pop(event.process), event
        elif event.type != "info" or isinstance(event.process, int):  # Otherwise a nemesis by another name.
            why = f"must complete its call of line {start.line}" if start else "has no call to complete"
            if start and event.type != "invoke":
                why += f" with the same :f: it invoked {start.f}, but completed {event.f}"
            advice = "; give each event a :process" if event.process is None else ""
            raise error_at_line(event.line, f"process {text(event.process)} {why}{advice}")
    for start in pending.values():
        yield start, msgspec.structs.replace(start, type="info", at=math.inf)
