"""Histories as other tools write them: text to calls, and calls to text. Pure: lines in, lines out.

Four forms are read, and told apart by what stands in them:

* Our own, JSON lines, as history.jsonl of a run is written. Reads that promise to be fresh are held to it: whether
  clocks ran alike, or requests came twice, only the run knows.
* Jepsen's EDN (`bench.edn`): maps with `:type`, `:f`, `:value`, `:process`, and perhaps `:key`, `:time` in nanoseconds
  and `:index`; one after the other, or all in one vector. Where a write stands in the log, or the value that a read
  shows, is its `:modify-index`.
* Jepsen's log of any year, or its history.txt, with a line for each event: `INFO  jepsen.util - 3	:invoke	:write	4`.
  All other lines are skipped.
* Porcupine's key-value text, which is the first form with a `:key` and without times. An empty text there is no text.

In a test of independent keys each `:value` is a key and a value.

A call that was `:fail` has not happened. What we write says with `:error :refused` that a write found something else;
those calls looked. One that was `:info`, or of which nothing more is heard, may have happened. Events happened in the
order in which they are written: a time that contradicts it is taken for a little later than the event before.

Nothing here trusts its input: lines are read one at a time and bounded, and so are nesting, what one event holds, how
many events there are, and the whole. What is no history raises `UserError`, which names the line.
"""

from __future__ import annotations

import itertools
import math
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, NamedTuple, TypeVar

from bench import edn
from bench.calls import calls_of
from bench.edn import Map, Symbol
from bench.history import HistoryLineError
from bench.history import of_lines as operations_of
from bench.models import MODELS, READS, Call, Refused
from bench.operations import Item
from faults.errors import UserError

T = TypeVar("T", bound=tuple[Any, ...])

LONGEST_LINE = 16 * 1024 * 1024
"""In characters: a whole vector may stand on one line."""
LARGEST = 512 * 1024 * 1024
"""Of characters."""
MOST_EVENTS = 4_000_000
MOST_LINES = 10_000_000
LATE_NS = 10**9
"""Between reading the clock and writing an event a test may pause for this long, as for its garbage collector."""
REFUSED = Symbol(":refused")


class Event(NamedTuple):
    line: int
    type: str
    process: Any
    does: str
    value: Any
    key: str | None = None
    time_ns: float | None = None
    error: Any = None
    modify_index: int | None = None


def read(lines: Iterable[str]) -> list[Call]:
    """The calls of a history, in the order of their invocation. Raises UserError."""
    numbered = _bounded(lines)
    first = next(((number, line) for number, line in numbered if line.strip()), None)
    if first is None:
        raise UserError("there is nothing in it")
    rest = itertools.chain([first], numbered)
    try:
        if _OURS.match(first[1]):
            calls = calls_of(operations_of(line.encode(errors="replace") for _, line in _few(rest)))
        else:
            calls = _calls(_key_by_key(_of_edn(rest) if _OPENS.match(first[1]) else _of_log(rest)))
        return sorted(calls, key=lambda call: call.invoked_s)
    except HistoryLineError as error:
        raise UserError.at(error.line, error.words) from error


_OURS = re.compile(r'\s*\{\s*"')
_OPENS = re.compile(r"\s*[\[({#;^]")


def _bounded(lines: Iterable[str]) -> Iterator[tuple[int, str]]:
    total = 0
    for number, line in enumerate(lines, 1):
        total += len(line)
        if len(line) > LONGEST_LINE:
            raise UserError.at(number, f"it is longer than {LONGEST_LINE:,} characters")
        if total > LARGEST:
            raise UserError.at(number, f"the history is longer than {LARGEST:,} characters")
        if number > MOST_LINES:
            raise UserError.at(number, f"the history has more than {MOST_LINES:,} lines")
        yield number, line.removeprefix("\ufeff") if number == 1 else line


def _few(events: Iterable[T]) -> Iterator[T]:
    """Raises UserError for too many of them, which begin with a line's number."""
    for count, event in enumerate(events, 1):
        if count > MOST_EVENTS:
            raise UserError.at(event[0], f"the history has more than {MOST_EVENTS:,} events")
        yield event


# Jepsen's log and EDN


_LOGGED = re.compile(r"(?:^|\bjepsen\.(?:util|print)(?: -|:)? )(\d{1,18}\s+:.*)")
_LOG_EVENT = re.compile(r"(\d+)\s+:(invoke|ok|fail|info)\s+:([\w./*+!?-]+)\s+(.+)")


def _of_log(lines: Iterator[tuple[int, str]]) -> Iterator[Event]:
    found = False
    for number, line in lines:
        logged = _LOGGED.search(line)
        if logged is None:
            continue
        found = True
        event = _LOG_EVENT.match(logged[1])
        if event is None:
            raise UserError.at(number, f"this is no event: {edn.short(logged[1])}")
        process, kind, does, rest = event.groups()
        # Behind the value there may be an error, and in place of it where there is no outcome.
        value = next(edn.parse([(number, rest)]), (number, None))[1] if kind in ("invoke", "ok") else None
        yield Event(number, kind, int(process), does, value)
    if not found:
        raise UserError.at(1, "this is neither EDN nor a line of Jepsen's log")


def _of_edn(lines: Iterator[tuple[int, str]]) -> Iterator[Event]:
    last_index, last_ns = -1, -math.inf
    for number, value in edn.parse(lines, spread=True):
        if not isinstance(value, Map):
            raise UserError.at(number, f"an event is a map, and this is {edn.short(edn.text(value))}")
        found = {str(name): each for name, each in value.items()}
        if found.get(":process") is None:
            raise UserError.at(number, "this map has no :process, so it is no event")
        if isinstance(found[":process"], Symbol):
            continue  # The nemesis, which is no client.
        event, index = _event(number, found), found.get(":index")
        if index not in (None, -1):
            if not isinstance(index, int) or index <= last_index:
                why = f"index {edn.text(index)} comes after {last_index}: events are out of order"
                raise UserError.at(number, why)
            last_index = index
        elif event.time_ns is not None:
            if event.time_ns < last_ns - LATE_NS:
                why = f"time goes back by {(last_ns - event.time_ns) / 1e9:.1f} s: events are out of order"
                raise UserError.at(number, why)
            last_ns = max(last_ns, event.time_ns)
        yield event


FIELDS: Mapping[str, Callable[[Any], bool]] = {
    ":type": lambda value: isinstance(value, Symbol) and value.startswith(":"),
    ":f": lambda value: isinstance(value, Symbol) and value.startswith(":"),
    ":time": lambda value: isinstance(value, float | int | None),
    ":modify-index": lambda value: isinstance(value, int | None),
}
"""Whether a field of an event can have the value."""


def _event(number: int, found: Mapping[str, Any]) -> Event:
    for field, fits in FIELDS.items():
        if not fits(found.get(field)):
            raise UserError.at(number, f"this event has {field} {edn.text(found.get(field))}")
    key, value = found.get(":key"), found.get(":value")
    if key is not None and ":index" not in found and value == "":
        value = None
    time_ns = found.get(":time")
    told = None if time_ns == -1 else time_ns, found.get(":error"), found.get(":modify-index")
    return Event(number, found[":type"][1:], found[":process"], found[":f"][1:], value, _key(key), *told)


def _key(value: Any) -> str | None:
    """A key is a string to the models; that of another value equals no string's."""
    return value if value is None or type(value) is str else Symbol(edn.text(value))


def _key_by_key(events: Iterator[Event]) -> Iterator[Event]:
    """Jepsen's independent tests have a key and a value in each `:value`, which shows at the first read: it asks with a
    key and nil."""
    before: list[Event] = []
    for event in events:
        before.append(event)
        if event.type == "invoke" and event.does in READS:
            if _pair(event.value) and event.value[1] is None and event.key is None:
                yield from map(_unpaired, itertools.chain(before, events))
                return
            break
    yield from itertools.chain(before, events)


def _pair(value: Any) -> bool:
    return isinstance(value, tuple) and len(value) == 2


def _unpaired(event: Event) -> Event:
    """Raises UserError."""
    if event.type in ("info", "fail"):
        return event
    if not _pair(event.value):
        shown = edn.short(edn.text(event.value))
        why = f"this test is one of independent keys, and {shown} is no pair of a key and a value"
        raise UserError.at(event.line, why)
    key, value = event.value
    return event._replace(key=_key(key), value=value)


# From events to calls


def _calls(events: Iterable[Event]) -> Iterator[Call]:
    """Raises UserError."""
    open_: dict[Any, tuple[Event, float]] = {}
    now_s = -1.0
    for event in _few(events):
        now_s = now_s + 1 if event.time_ns is None else max(math.nextafter(now_s, math.inf), event.time_ns / 1e9)
        former = open_.pop(event.process, None)
        if event.type == "invoke":
            if former is not None:
                why = f"client {event.process} asks, and its call of line {former[0].line} is open"
                raise UserError.at(event.line, why)
            open_[event.process] = event, now_s
            continue
        if event.type not in ("ok", "fail", "info"):
            raise UserError.at(event.line, f"{event.type} is no type of event")
        if former is None:
            why = f"client {event.process} is told what came of a call, and has none under way"
            raise UserError.at(event.line, why)
        asked, invoked_s = former
        if not _completes(event, asked):
            why = f"this tells of another call than client {event.process} made in line {asked.line}"
            raise UserError.at(event.line, why)
        if event.type != "fail" or event.error == REFUSED:
            yield _call(asked, event, invoked_s, now_s)
    for asked, invoked_s in open_.values():
        yield _call(asked, asked._replace(type="info"), invoked_s, math.inf)


WRITES = frozenset().union(*(model.operations for model in MODELS.values())) - set(READS)
"""When one of these is done, what it was asked with is said again. Of any other call, which a model of one's own knows,
it may be what it was told."""


def _completes(event: Event, asked: Event) -> bool:
    if event.does != asked.does or event.type != "ok":
        return event.does == asked.does
    return event.key == asked.key and (event.does not in WRITES or event.value in (None, asked.value))


def _call(asked: Event, end: Event, invoked_s: float, completed_s: float) -> Call:
    """Raises UserError."""
    reads = asked.does in ("read", "get")
    value = None if reads else _asked(asked)
    told = None if end.type == "info" else _told(asked, end)
    if _is_opaque((value, told)):
        why = "its value is a Java object, of which only the address is written; have the test's client convert it"
        raise UserError.at(end.line, why)
    # Where there is no value, some stores say where it was deleted.
    at = end.modify_index if reads and told is not None else None
    return Call(asked.process, asked.does, value, told, invoked_s, completed_s, asked.key, end.type != "info", at=at)


def _asked(event: Event) -> Any:
    if event.does not in ("set_all", "delete_all"):
        return event.value
    try:
        return tuple(Item(*item) for item in event.value)
    except TypeError:
        raise UserError.at(event.line, "this batch is no vector of [key value expected-index]") from None


def _told(asked: Event, end: Event) -> Any:
    if asked.does == "cas":
        return end.type == "ok"
    if end.type == "fail":
        return Refused(end.modify_index)
    return end.modify_index if asked.does in WRITES else end.value


def _is_opaque(value: Any) -> bool:
    if isinstance(value, Map):
        return _is_opaque((*value, *value.values()))
    if isinstance(value, tuple | frozenset):
        return any(map(_is_opaque, value))
    return isinstance(value, Symbol) and value.startswith(("#object", "#<"))


# From calls to text


def jepsen(calls: Iterable[Call]) -> Iterator[str]:
    """As Jepsen's EDN, a map on each line. Reading it gives the same calls, if no two things happened at once."""
    for index, (time_s, kind, process, call) in enumerate(_in_order(calls)):
        fields: dict[str, Any] = {"index": index, "time": round(time_s * 1e9), "process": process}
        fields |= {"type": Symbol(f":{kind}"), "f": Symbol(f":{call.does}")}
        fields |= {} if call.key is None else {"key": call.key}
        fields["value"] = call.told if kind == "ok" and call.does not in WRITES else call.value
        if kind == "fail":
            fields["error"] = REFUSED
        at = call.at if call.does not in WRITES else call.told.at if isinstance(call.told, Refused) else call.told
        if kind in ("ok", "fail") and call.does != "cas" and at is not None:
            fields["modify-index"] = at
        yield _line(fields)


def porcupine(calls: Iterable[Call]) -> Iterator[str]:
    """As Porcupine's key-value text. Raises UserError for a call that cannot be said there."""
    for _, kind, process, call in _in_order(calls):
        if call.does not in ("get", "put", "append"):
            raise UserError(f"{call.does} cannot be said in Porcupine's text, which knows get, put and append")
        if kind == "info":
            continue
        value = (call.told or "") if kind == "ok" and call.does == "get" else call.value
        fields = {"process": process, "type": Symbol(f":{kind}"), "f": Symbol(f":{call.does}"), "key": call.key or ""}
        yield _line(fields | {"value": value})


def _line(fields: Mapping[str, Any]) -> str:
    return f"{{{', '.join(f':{name} {edn.text(value)}' for name, value in fields.items())}}}"


FORMS: Mapping[str, Callable[[Iterable[Call]], Iterator[str]]] = {"jepsen": jepsen, "porcupine": porcupine}


def _in_order(calls: Iterable[Call]) -> Iterator[tuple[float, str, int, Call]]:
    """Each event: when, of what type, and of which process. A client whose call has no outcome goes on as another
    process, as these forms have it."""
    events: list[tuple[float, int, int, Call]] = []
    for number, call in enumerate(calls):
        events.append((call.invoked_s, 0, number, call))
        if math.isfinite(call.completed_s):
            events.append((call.completed_s, 1, number, call))
    processes: dict[Any, int] = {}
    of_call: dict[int, int] = {}
    fresh = 0
    for time_s, ends, number, call in sorted(events, key=lambda event: event[:3]):
        if not ends:
            if call.client not in processes:
                processes[call.client], fresh = fresh, fresh + 1
            of_call[number] = processes.pop(call.client)
            yield time_s, "invoke", of_call[number], call
            continue
        kind = "info" if not call.known else "fail" if call.told is False or isinstance(call.told, Refused) else "ok"
        yield time_s, kind, of_call[number], call
        if call.known:
            processes.setdefault(call.client, of_call[number])
