"""Readers and writers for the histories of Jepsen and Porcupine. No I/O: lines in, lines out.

`read` recognizes four formats:

* Jepsen's EDN or JSON: maps with `:type` and `:f`, and optionally `:value`, `:process`, `:key`, `:index`, `:time`
  (nanoseconds) and `:modify-index` (the log index of the value written or read). They may be wrapped in one vector.
* Jepsen's log or history.txt: `INFO  jepsen.util - 3	:invoke	:write	4`. Other lines are skipped.
* Porcupine's key-value text: EDN with only get, put and append, each with a `:key` and no `:index` or
  `:modify-index`. There, "" means that the key has no value, so no read returns nil.
* The history.jsonl of a run.

A call that ends in `:fail` had no effect. In an exported run, `:raft-bench/refused true` adds that its condition was
false. A call that ends in `:info`, or never ends, may have happened. File order takes precedence over `:time`.

If writes complete with a map or vector around their value, such as `{:value 1 :version 7}`, only the values are read.

Jepsen's `independent` wraps every value as `[key value]`, which a file cannot tell from a value that is a pair. One
read invoked with `[key nil]` proves that there are keys, and one call that cannot have a key proves that there are
none. A history with neither is ambiguous, and has two readings.
"""

import copy
import functools
import itertools
import math
import operator
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, TypeGuard

import msgspec

from bench.checkers.edn import Boolean, Map, Symbol, from_json, text
from bench.checkers.linearizability.models import READS, Call, Model
from bench.core import history
from bench.workloads.jepsen.events import REFUSED_KEY, JepsenEvent, client_events, contrast, pairs, parse
from bench.workloads.key_value.linearizability import MODELS, calls_of, kv
from bench.workloads.key_value.model import BATCHES, READS_OF_KEYS
from bench.workloads.key_value.requests import REQUEST_TYPES, Item
from faults.errors import UserError, error_at_line

MAX_CLOCK_LAG_NS = 10**9
"""How far `:time` may go backwards. A Jepsen client can pause between reading the clock and writing the event."""
MAX_TIME_NS = 1e30
"""Beyond any clock, and far from overflowing a float."""
WRITES = frozenset().union(*(model.operations for model in MODELS.values())) - set(READS_OF_KEYS)
"""Operations whose `:ok` event repeats the argument in `:value`. For all others, `:value` is the result."""
PORCUPINE_FUNCTIONS = ("get", "put", "append")

AMBIGUOUS = "the history is ambiguous: its values may be pairs, or the [key value] of independent keys"
AMBIGUITY_ADVICE = (
    "give each event a :key, or add a read that is invoked with [key nil] for keys and with nil for pairs"
)

Pairs = list[tuple[JepsenEvent[Any], JepsenEvent[Any]]]
_DECODER = msgspec.json.Decoder(list[JepsenEvent[int | str | tuple[int | tuple[int | None, ...] | None, ...]]])
"""The usual events. A string inside a vector might have been a keyword, so that needs the exact parser."""
_SIMPLE_TYPES = frozenset((int, str, bool, type(None)))
_STORED_RUN = re.compile(r'\s*\{.*"event": ?"(invoked|completed)"')


def read(lines: Iterable[str], model: Model = kv) -> list[Call]:
    """Return the only one of a history's `readings`. Raises UserError if it is empty, malformed or ambiguous."""
    calls, *others = readings("\n".join(line.rstrip("\r\n") for line in lines), model)
    if others:
        raise UserError(f"{AMBIGUOUS}; {AMBIGUITY_ADVICE}")
    return calls


def readings(source: str, model: Model = kv) -> list[list[Call]]:
    """Parse a Jepsen, Porcupine or stored history into calls, by invocation. Raises UserError if empty or malformed.

    Returns one list of calls or, if the history is ambiguous, one without keys and one with independent keys.

    The calls are for `model`. If it lists no operations, even a write's `:ok` holds a response, not a repeat of its
    argument. If it begins with "", Porcupine's "" does not become None.
    """
    if "\r" in source:
        source = source.replace("\r\n", "\n").replace("\r", "\n")
    source = source.removeprefix("\ufeff").replace("\n\ufeff", "\n")
    if not source or source.isspace():
        raise UserError("the history is empty")
    if _STORED_RUN.match(source):
        stored_lines = source.strip().encode(errors="replace").splitlines()
        return [_by_invocation(calls_of(history.parse_lines(stored_lines, REQUEST_TYPES)))]
    events = client_events(parse(source, _DECODER), from_json)
    events, is_porcupine = (events, False) if model.initial == "" else _from_porcupine(events)
    paired = list(pairs(_normalized(events)))
    found = [_calls(reading, is_own=not model.operations) for reading in _readings_of_keys(paired)]
    return list(map(_without_empty_appends, found)) if is_porcupine and model is kv else found


def _by_invocation(calls: Iterable[Call]) -> list[Call]:
    return sorted(calls, key=operator.attrgetter("invoked_s"))


# From lines to events


def _from_porcupine(events: Iterator[JepsenEvent[Any]]) -> tuple[Iterator[JepsenEvent[Any]], bool]:
    """Return the events, and whether all are Porcupine's text. If so, "" becomes None, unless it is being appended."""
    seen = []
    for event in events:
        seen.append(event)
        if not _fits_porcupine(event):
            return itertools.chain(seen, events), False
    for event in seen:
        if event.value == "" and (event.type, event.f) != ("invoke", "append"):
            event.value = None
    return iter(seen), True


def _fits_porcupine(event: JepsenEvent[Any]) -> bool:
    lacks_key = event.type == "invoke" and event.key is None
    has_index = event.index is not None or event.version is not None
    if lacks_key or has_index or event.f not in PORCUPINE_FUNCTIONS:
        return False
    if isinstance(event.value, tuple):
        return "" not in event.value  # An element of a list is a value.
    return event.type != "ok" or event.f != "get" or event.value is not None


def _normalized(events: Iterable[JepsenEvent[Any]]) -> Iterator[JepsenEvent[Any]]:
    """Yield the events with `at` set to their `:time` in seconds, adjusted to increase strictly in file order.

    To save memory, `time` and `index` are dropped.
    """
    functions: dict[str | None, str | None] = {}
    now_s = -1.0
    latest_ns = -math.inf
    for event in events:
        if event.time is None or event.time == -1:
            now_s += 1
        elif not -MAX_TIME_NS < event.time < MAX_TIME_NS:  # Also NaN.
            if event.type != "info":  # An `:info` may say in this way that its call never completed.
                raise error_at_line(
                    event.line, f"the :time {event.time} is out of range; give nanoseconds, or leave it out"
                )
            now_s = math.nextafter(now_s, math.inf)
        else:
            lag_ns = latest_ns - event.time
            if event.index in (None, -1) and lag_ns > MAX_CLOCK_LAG_NS:
                raise error_at_line(event.line, f"events are out of order: time goes back by {lag_ns / 1e9:.1f} s")
            time_s = event.time / 1e9
            now_s = time_s if time_s > now_s else math.nextafter(now_s, math.inf)
            if lag_ns < 0:
                latest_ns = event.time
        event.at = now_s
        event.time = event.index = None
        event.f = functions.setdefault(event.f, event.f)
        yield event


def _readings_of_keys(paired: Pairs) -> list[Pairs]:
    """Return the calls as they are, or split into keys and values, or both if all of them fit either reading.

    Raises UserError if a read has a key, and another call has none.
    """
    starts = [start for start, _ in paired]
    if keyed_read := next((start for start in starts if start.f in READS and _has_only_a_key(start)), None):
        for event in _split_keys(paired):
            if _needs_key(event):
                problem = f"expected [key value] as in the read of line {keyed_read.line}, got {text(event.value)}"
                raise error_at_line(event.line, f"{problem}; give every call a key, or none")
        return [paired]
    if not paired or not all(itertools.starmap(_may_have_key, paired)):
        return [paired]
    with_argument = {start.f for start in starts if not _has_only_a_key(start)}
    if {start.f for start in starts} - with_argument - WRITES:  # A function without an argument, such as `dequeue`.
        _split_keys(paired)
        return [paired]
    copies = [(copy.copy(start), copy.copy(end)) for start, end in paired]
    _split_keys(copies)
    return [paired, copies]


def _has_only_a_key(start: JepsenEvent[Any]) -> bool:
    return start.key is None and _is_pair(start.value) and start.value[1] is None


def _needs_key(event: JepsenEvent[Any]) -> bool:
    """Return whether the event must have a pair if keys are independent. An error may replace a call's value."""
    return event.type == "invoke" or (event.type == "ok" and event.value is not None)


def _may_have_key(start: JepsenEvent[Any], end: JepsenEvent[Any]) -> bool:
    """Return whether the call is well-formed if its values are `[key value]`."""
    if start.key is not None or start.f in (*BATCHES, "get_all") or not _is_pair(start.value):
        return False
    key, argument = start.value
    if start.f == "cas" and not _is_pair(argument):
        return False
    return not _needs_key(end) or (_is_pair(end.value) and end.value[0] == key)


def _split_keys(paired: Pairs) -> list[JepsenEvent[Any]]:
    """Split each `[key value]` in place, and return the events that have no such pair."""
    others = []
    for event in itertools.chain.from_iterable(paired):
        if type(event.value) is tuple and len(event.value) == 2:
            event.key, event.value = event.value
        else:
            others.append(event)
    return others


def _is_pair(value: Any) -> TypeGuard[tuple[Any, Any]]:
    return isinstance(value, tuple) and len(value) == 2


def _drop_versions(paired: Pairs) -> None:
    """Strip the versions from results such as `{:value 1 :version 7}` in place, if writes return such wrappers."""
    places = _places_of_written_values(paired)
    if not places:
        return
    # A value can equal its version by chance. Jepsen's tests write `:value`, or `[version value]`.
    named = [place for place in places if str(place) in (":value", "value")]
    place = named[-1] if named else places[-1]
    for start, end in paired:
        parts = _parts(end.value)
        if end.type == "ok" and place in parts:
            end.value = parts[place] if start.f in READS_OF_KEYS else None


def _places_of_written_values(paired: Pairs) -> list[Any]:
    """Return the map keys or vector indexes that hold the written value in results such as `{:value 1 :version 7}`."""
    common: list[Any] | None = None
    for start, end in paired:
        if end.type != "ok" or start.f not in ("write", "put") or end.value == start.value:
            continue
        if parts := _parts(end.value):
            places = [place for place, part in parts.items() if part == start.value]
            common = places if common is None else [place for place in common if place in places]
    return common or []


def _parts(value: Any) -> Mapping[Any, Any]:
    if isinstance(value, Map):
        return value
    return dict(enumerate(value)) if isinstance(value, tuple) else {}


# From events to calls


def _without_empty_appends(calls: list[Call]) -> list[Call]:
    """Return the calls of Porcupine's text without the appends of "", unless they append to lists.

    In Porcupine's model, such an append is legal in every state and changes none. In the model kv it would create a
    missing key, which Porcupine's reads cannot show. Lists get here when a history is only converted, without a model.
    """
    if any(isinstance(call.response, tuple) for call in calls):
        return calls
    return [call for call in calls if call.function != "append" or call.value != ""]


def _calls(paired: Pairs, is_own: bool) -> list[Call]:
    """Return the calls by invocation. Empties `paired` meanwhile, so that the calls reuse the memory of the events."""
    _drop_versions(paired)
    paired.reverse()
    calls = []
    while paired:
        start, end = paired.pop()
        if end.type != "fail" or end.refused:
            calls.append(_call(start, end, is_own))
    return _by_invocation(calls)


def _call(start: JepsenEvent[Any], end: JepsenEvent[Any], is_own: bool) -> Call:
    if start.f is None:
        raise error_at_line(start.line, "the operation has no :f; for transactions, use the model list-append")
    is_read = start.f in ("read", "get")
    is_write = start.f in WRITES and not is_own
    known = end.type != "info"
    has_other_key = end.key not in (None, start.key)
    has_other_value = is_write and end.value not in (None, start.value)
    if end.type == "ok" and (has_other_key or has_other_value):
        invoked, completed = contrast(start.key, end.key) if has_other_key else contrast(start.value, end.value)
        problem = f"process {text(end.process)} must complete its call of line {start.line}"
        field = "key" if has_other_key else "value"
        raise error_at_line(
            end.line, f"{problem} with the same {field}: it invoked {invoked}, but completed {completed}"
        )
    argument = None if is_read else _argument(start)
    response = end.value if known and not is_write else None
    if is_own and isinstance(response, Boolean):
        response = bool(response)  # As in a run.
    elif known and (start.f == "cas" or end.type == "fail"):
        response = end.type == "ok"
    is_simple = type(argument) in _SIMPLE_TYPES and type(response) in _SIMPLE_TYPES
    if not is_simple and _has_java_object((argument, response)):
        raise error_at_line(end.line, "cannot compare a Java object by its address; convert it in the test's client")
    # For a missing key, some stores report the index of the whole store.
    version = None if not known or (is_read and response is None) else end.version
    key = start.key
    if key is not None and type(key) is not str:  # 1 differs from "1".
        key = _integer_key(key) if type(key) is int else Symbol(text(key))
    return Call(start.process, start.f, argument, response, start.at, end.at, key, known, version)


@functools.lru_cache(maxsize=4096)
def _integer_key(key: int) -> Symbol:
    return Symbol(key)


def _argument(start: JepsenEvent[Any]) -> Any:
    if start.f not in BATCHES:
        return start.value
    try:
        return tuple(Item(*item) for item in start.value or ())
    except TypeError:
        raise error_at_line(start.line, "a batch must be a vector of [key value expected-index]") from None


def _has_java_object(value: Any) -> bool:
    if isinstance(value, Map):
        return _has_java_object(tuple(value.items()))
    if isinstance(value, (tuple, frozenset)):
        return not _SIMPLE_TYPES.issuperset(map(type, value)) and any(map(_has_java_object, value))
    return isinstance(value, Symbol) and value.startswith(("#object", "#<"))


# From calls to lines


def jepsen(calls: Iterable[Call]) -> Iterator[str]:
    """Yield the calls as Jepsen's EDN, one map per line."""
    for index, (time_s, kind, process, call) in enumerate(_events_in_order(calls)):
        fields: dict[str, Any] = {"index": index, "time": round(time_s * 1e9), "process": process}
        fields |= {"type": Symbol(f":{kind}"), "f": Symbol(f":{call.function}")}
        if call.key is not None:
            fields["key"] = call.key
        fields["value"] = call.response if kind == "ok" and call.function not in WRITES else call.value
        if kind == "fail":
            fields[REFUSED_KEY] = True
        if kind in ("ok", "fail") and call.version is not None:
            fields["modify-index"] = call.version
        yield _line(fields)


def porcupine(calls: Iterable[Call]) -> Iterator[str]:
    """Yield the calls as lines of Porcupine's text. Raises UserError for a function other than get, put and append."""
    for _, kind, process, call in _events_in_order(calls):
        if call.function not in PORCUPINE_FUNCTIONS:
            raise UserError(f"cannot write {call.function}: Porcupine has only get, put and append; use --to jepsen")
        if kind == "info":
            continue
        value = (call.response or "") if kind == "ok" and call.function == "get" else call.value
        fields = {"process": process, "type": Symbol(f":{kind}"), "f": Symbol(f":{call.function}")}
        yield _line(fields | {"key": call.key or "", "value": value})


WRITERS = {"jepsen": jepsen, "porcupine": porcupine}


def _line(fields: Mapping[str, Any]) -> str:
    return "{" + ", ".join(f":{name} {text(value)}" for name, value in fields.items()) + "}"


def _events_in_order(calls: Iterable[Call]) -> Iterator[tuple[float, str, int, Call]]:
    """Yield time, type, process and call. As in Jepsen, a client continues as a new process after an `:info`."""
    numbered = list(enumerate(calls))
    starts = [(call.invoked_s, False, number, call) for number, call in numbered]
    ends = [(call.completed_s, True, number, call) for number, call in numbered if math.isfinite(call.completed_s)]
    idle: dict[Any, int] = {}
    process_of: dict[int, int] = {}
    new_processes = itertools.count()
    for time_s, is_end, number, call in sorted(starts + ends):
        if not is_end:
            process_of[number] = idle.pop(call.client) if call.client in idle else next(new_processes)
            kind = "invoke"
        elif call.known:
            idle.setdefault(call.client, process_of[number])
            kind = "fail" if call.response is False else "ok"
        else:
            kind = "info"
        yield time_s, kind, process_of[number], call
