"""A store of keys whose writes stand in a log, so that a write is told where it stands."""

from __future__ import annotations

import itertools
import math
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from bench.checkers.models.model import ILLEGAL, READS, Call, Parts, expected_and_new, of_rules
from bench.checkers.values import Symbol, text
from bench.core.operations import Item

SHOWN = 20
"""So many characters of a value are shown."""


class Refused(NamedTuple):
    """What a write is told that the store did not do, because a key was not as expected."""

    at: int | None = None
    """The modify_index that the key had; 0 if there was none; None if nobody said. Of a batch nobody says."""


class Stands(NamedTuple):
    """A write that stands in the log, and what is still there of it."""

    kept: tuple[tuple[str, Any], ...]
    """Its keys with their values, in the order of the keys. The write's index is the modify_index of each."""
    low: int
    high: float
    """Its index, twice; or what it lies between, if nobody was told it."""

    def __str__(self) -> str:
        return f"at index {self.low}" if self.low == self.high else f"after index {self.low}" if self.low else ""

    def may_be_at(self, index: int) -> bool:
        return self.low == index == self.high or self.low < index < self.high


class Log(NamedTuple):
    """What the store has. The index grows from write to write, at whatever key: that leaves acknowledged writes one
    order, and the search few choices."""

    last: int = 0
    """The greatest index that a write is known to have. The next one has a greater one."""
    writes: tuple[Stands, ...] = ()
    """In the order of the log; those of which something is still there. Between two known indexes there is room for any
    number of writes whose indexes nobody was told: that an index is a whole number is not counted on."""
    doubts: frozenset[frozenset[tuple[str, int]]] = frozenset()
    """Of each of these not all is so: that the write with this first key stands at this index."""

    def __repr__(self) -> str:
        """The keys with their values, for people; a long value by its beginning."""
        found = sorted((key, _beginning(text(value)), str(write)) for write in self.writes for key, value in write.kept)
        return ", ".join(f"{key and f'{key} = '}{value} {index}".rstrip() for key, value, index in found) or "empty"

    def of(self, key: str) -> Stands | None:
        return next((write for write in self.writes if any(each == key for each, _ in write.kept)), None)

    def value(self, key: str) -> Any:
        return next((value for write in self.writes for each, value in write.kept if each == key), None)

    def at(self, key: str, index: int | None) -> Log | None:
        """The same, now that the key is known to have this modify_index, 0 being no key; None if it cannot have it."""
        write = self.of(key)
        if index is None or write is None:
            return None if index else self
        if not write.may_be_at(index):
            return None
        number = self.writes.index(write)
        before, after = self.writes[:number], self.writes[number + 1 :]
        found = (
            *(each._replace(high=min(each.high, index)) for each in before),
            write._replace(low=index, high=index),
            *(each._replace(low=max(each.low, index)) for each in after),
        )
        return self._replace(last=max(self.last, index), writes=found)

    def as_expected(self, items: Iterable[Item]) -> Log | None:
        """The same, now that each key is known to be as expected; None if one cannot be."""
        found: Log | None = self
        for item in items:
            found = found and found.at(item.key, item.expected_index)
        return found

    def doubting(self, doubts: Iterable[frozenset[tuple[str, int]]]) -> Log | None:
        """With these doubts as far as they are still open; None if one is refuted."""
        still = set()
        for doubt in doubts:
            if (found := self.as_expected(Item(key, None, index) for key, index in doubt)) == self:
                return None
            if found is not None:
                still.add(frozenset(fact for fact in doubt if self.at(*fact) != self))
        return self._replace(doubts=frozenset(still))

    def doubting_all(self, items: Sequence[Item]) -> Log | None:
        """With the doubt whether all of them are as expected; None if they surely are."""
        if self.as_expected(items) is None:
            return self
        facts = ((self.of(item.key), item.expected_index) for item in items)
        doubt = frozenset((write.kept[0][0], index) for write, index in facts if write and index is not None)
        return self.doubting({*self.doubts, doubt})

    def written(self, items: Iterable[Item], told: int | None) -> Log | None:
        """With one more write; None if it cannot be at the index that was told."""
        if told is not None and told <= self.last:
            return None
        new = {item.key: item.value for item in items}
        left = [write._replace(kept=tuple(pair for pair in write.kept if pair[0] not in new)) for write in self.writes]
        names = {write.kept[0][0]: now.kept[0][0] for write, now in zip(self.writes, left, strict=True) if now.kept}
        # Of a write that is gone nobody can learn where it stood.
        doubts = frozenset(
            frozenset((names[key], index) for key, index in doubt)
            for doubt in self.doubts
            if all(key in names for key, _ in doubt)
        )
        kept = tuple(sorted((key, value) for key, value in new.items() if value is not None))
        here = Stands(kept, self.last, math.inf) if told is None else Stands(kept, told, told)
        writes = (write._replace(high=min(write.high, here.high)) for write in (*left, here) if write.kept)
        return Log(self.last if told is None else told, tuple(writes), doubts)


def _beginning(words: str) -> str:
    return words if len(words) <= SHOWN else f"{words[:SHOWN]}..."


def _key_of(call: Call) -> str:
    return "" if call.key is None else call.key


ITEMS: Mapping[str, Callable[[Call], tuple[Item, ...]]] = {
    "put": lambda call: (Item(_key_of(call), call.value),),
    "write": lambda call: (Item(_key_of(call), call.value),),
    "cas_index": lambda call: (Item(_key_of(call), *call.value),),
    "delete": lambda call: (Item(_key_of(call), None, call.value),),
    "set_all": lambda call: call.value,
    "delete_all": lambda call: call.value,
}
"""What each kind of write leaves at which keys, and what it expects there. The value of a `cas_index` is what it writes
and the modify_index that it expects, that of a `delete` what it expects, if anything."""
BATCHES = ("set_all", "delete_all")


def _or_illegal(log: Log | None) -> Any:
    return ILLEGAL if log is None else log


def _store(log: Log, call: Call) -> Any:
    """All items, or none if one is not as expected."""
    items = ITEMS[call.function](call)
    if call.known and isinstance(call.response, Refused):
        return _or_illegal(_refused(log, call, items, call.response.at))
    before = log.as_expected(items)
    if before is None or (call.function == "delete" and log.of(items[0].key) is None):
        return ILLEGAL
    known = before.doubting(log.doubts)
    return _or_illegal(known and known.written(items, call.response if call.known else None))


def _refused(log: Log, call: Call, items: Sequence[Item], found: int | None) -> Log | None:
    key, expected = (items[0].key, items[0].expected_index) if items else ("", None)
    # It is refused where there is no key, whatever it expects.
    nothing_there = call.function == "delete" and log.of(key) is None
    if found is None or call.function in BATCHES:
        return log if nothing_there else log.doubting_all(items)
    if expected in (None, found) and not (nothing_there and found == 0):
        return None
    known = log.at(key, found)
    return known and known.doubting(log.doubts)


def _get(log: Log, call: Call) -> Any:
    if not call.known:
        return log
    found = log.at(_key_of(call), call.at) if call.response == log.value(_key_of(call)) else None
    return _or_illegal(found if found is None or found == log else found.doubting(log.doubts))


def _get_all(log: Log, call: Call) -> Any:
    """Its value is the keys, and it is told those that are there, with their values."""
    found = {key: value for write in log.writes for key, value in write.kept if key in call.value}
    return log if not call.known or dict(call.response) == found else ILLEGAL


def _lengthen(log: Log, call: Call) -> Any:
    """Puts a text behind the one that is there, which may be none."""
    found = log.value(_key_of(call))
    if type(call.value) is not str or type(found) not in (str, type(None)):
        raise ValueError(f"it appends text to text, not {text(call.value)} to {text(found)}; see the model append")
    return _store(log, call._replace(function="put", value=(found or "") + call.value))


def _swap(log: Log, call: Call) -> Any:
    """A cas by value, as a register has it."""
    expected, new = expected_and_new(call)
    matches = log.value(_key_of(call)) == expected
    if call.known and call.response is False:
        return ILLEGAL if matches else log
    return _store(log, call._replace(function="put", value=new, response=None)) if matches else ILLEGAL


def _shows(call: Call) -> bool:
    return call.function in READS or (
        call.known and (isinstance(call.response, Refused) or (call.function == "cas" and call.response is False))
    )


def _what_is_there(log: Log, call: Call) -> Any:
    keys = keys_of(call)
    if call.function not in ITEMS:
        found = {key: log.value(key) for key in keys}
        return found[keys[0]] if call.function in ("get", "read") else found
    return Symbol(", ".join(_where(log, key) for key in keys))


def _where(log: Log, key: str) -> str:
    write = log.of(key)
    return f"no {key}" if write is None else f"{key} {write}".rstrip()


def _index_of(call: Call) -> int | None:
    return call.response if call.function in ITEMS and isinstance(call.response, int) else None


def _indexes_seen(call: Call) -> Iterator[int]:
    if call.at is not None:
        yield call.at
    if not call.known or call.function not in ITEMS:
        return
    if not isinstance(call.response, Refused):
        yield from (item.expected_index for item in ITEMS[call.function](call) if item.expected_index)
    elif call.response.at and call.function not in BATCHES:
        yield call.response.at


ANY = type("Any", (), {"__repr__": lambda _: "ANY"})()
"""In place of a value: whichever it is."""


def _kinds(call: Call) -> Iterator[Hashable]:
    """A write may be wanted for what it leaves at a key, if it finds there what it expects."""
    for item in ITEMS[call.function](call) if call.function in ITEMS else ():
        yield call.function, item.key, item.expected_index, item.value
        if item.value is not None:
            yield call.function, item.key, item.expected_index, ANY


def _wanted(log: Log, call: Call) -> Iterator[Hashable]:
    """Writes of the keys that the call names. Those of one key come first, which do nothing else."""
    left = (call.response,) if call.function in ("get", "read") else (ANY, None)
    for key, value, does in itertools.product(keys_of(call), left, ITEMS):
        write = log.of(key)
        yield does, key, None, value
        yield does, key, write.low if write else 0, value


def _as_reads_show(calls: Sequence[Call]) -> Sequence[Call]:
    """The same calls, where a write of unknown outcome is known if a read shows that it was done, and where it stands.

    Whatever order the calls have, the write that left what a read shows comes before the read, and stands at the index
    that the read was told. If only one of the calls can be that write, all orders agree on it. So to say that it stands
    there, and was completed when the read was, rules out no order and allows no new one. Of several that are alike in
    all but their client, as a request that may have come twice, it makes no difference which one it was.
    """
    if all(call.known for call in calls) or any(call.function in ("append", "cas") for call in calls):
        return calls
    shown: dict[tuple[str, Any, int], float] = {}
    for call in calls:
        if call.known and call.at is not None:
            what = _key_of(call), call.response, call.at
            shown[what] = min(call.completed_s, shown.get(what, math.inf))
    writers: dict[tuple[str, Any], list[int]] = defaultdict(list)
    for number, call in enumerate(calls):
        if call.function in ITEMS and not isinstance(call.response, Refused):
            for item in ITEMS[call.function](call):
                writers[item.key, item.value].append(number)
    found = list(calls)
    for (key, value, index), by_s in shown.items():
        able = [(number, found[number]) for number in writers.get((key, value), ())]
        able = [(number, call) for number, call in able if call.response in (None, index) and call.invoked_s <= by_s]
        if len({_but_its_client(call) for _, call in able}) == 1:
            number, call = able[0]
            ended_s = min(by_s, call.completed_s) if call.known else by_s
            found[number] = call._replace(response=index, completed_s=ended_s, known=True)
    return found


def _but_its_client(call: Call) -> Call:
    """The call without what makes no difference to any order: whose it is, and when nobody was told of it."""
    return call._replace(client=None, source=None, completed_s=call.completed_s if call.known else math.inf)


def _coupled(calls: Sequence[Call]) -> Parts:
    """Each key by itself, but those together that one call names."""
    heads: dict[str, str] = {}

    def head(key: str) -> str:
        heads.setdefault(key, key)
        while heads[key] != key:
            heads[key] = key = heads[heads[key]]
        return key

    keys = [keys_of(call) for call in calls]
    for first, *others in keys:
        for other in others:
            heads[head(other)] = head(first)
    parts: dict[str, list[Call]] = defaultdict(list)
    for (first, *_), call in zip(keys, calls, strict=True):
        parts[head(first)].append(call)
    together: dict[str, list[str]] = defaultdict(list)
    for key in sorted(heads):
        together[head(key)].append(key)
    return {_all_of(together[part]): found for part, found in parts.items()}


def _all_of(keys: Sequence[str]) -> str:
    """One name for them, which no other keys have."""
    return keys[0] if len(keys) == 1 else Symbol(", ".join(map(text, keys)))


def keys_of(call: Call) -> tuple[str, ...]:
    """The keys that a call of the model `kv` names."""
    match call.function:
        case does if does in BATCHES:
            return tuple(item.key for item in call.value) or ("",)
        case "get_all":
            return tuple(call.value) or ("",)
    return (_key_of(call),)


kv = of_rules(
    "kv",
    Log(),
    {
        **dict.fromkeys(ITEMS, _store),
        "get": _get,
        "read": _get,
        "get_all": _get_all,
        "append": _lengthen,
        "cas": _swap,
    },
    _shows,
    _coupled,
    rank=_index_of,
    sees=_what_is_there,
    seen=_indexes_seen,
    kinds=_kinds,
    wanted=_wanted,
    settled=_as_reads_show,
)
"""Keys with values, all absent at first. A write is told its index in the log, or `Refused`."""
