"""The model of a key-value store that reports log indexes as `Call.version`.

The version of a refused write is the key's index: 0 if the key was absent, None if not reported (as for batches).
"""

from __future__ import annotations

import itertools
import math
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from bench.checkers.edn import Symbol, text
from bench.checkers.linearizability import models
from bench.checkers.linearizability.models import ILLEGAL, Call, DataType, Model, StepFunction
from bench.core.values import formatted, shown
from bench.workloads.key_value.requests import Item

READS_OF_KEYS = (*models.READS, "get_all")
Exclusion = frozenset[tuple[str, int]]
"""(key, log index) pairs from a refused conditional write. At least one key does not have the paired index."""


class VisibleWrite(NamedTuple):
    """A write in the model's state, with those of its keys that no later write has overwritten."""

    kept: tuple[tuple[str, Any], ...]
    """The surviving keys and values, sorted by key."""
    low: int
    high: float
    """`low` and `high` both equal the write's index if it is known, and are exclusive bounds otherwise."""

    def __str__(self) -> str:
        if self.low == self.high:
            return f"at index {self.low}"
        return f"after index {self.low}" if self.low else ""

    @property
    def first_key(self) -> str:
        key, _ = self.kept[0]
        return key

    def may_be_at(self, index: int) -> bool:
        return self.low == index == self.high or self.low < index < self.high


class StoreState(NamedTuple):
    """The store's state. Indexes increase across all keys, which fixes the order of acknowledged writes."""

    last: int = 0
    """The highest known index."""
    writes: tuple[VisibleWrite, ...] = ()
    """In log order. The model allows any number of writes of unknown index between two known indexes."""
    exclusions: frozenset[Exclusion] = frozenset()
    """Constraints from refused conditional writes.

    The keys of a batch share one index, so a claim about any of them names `VisibleWrite.first_key`.
    """

    def __repr__(self) -> str:
        rows = sorted((key, formatted(value, text), str(write)) for write in self.writes for key, value in write.kept)
        entries = []
        for key, value, index in rows:
            entry = f"{value} {index}" if key == "" else f"{shown(key)} = {value} {index}"
            entries.append(entry.rstrip())
        return ", ".join(entries) or "empty"

    def last_write_to(self, key: str) -> VisibleWrite | None:
        for write in self.writes:
            for name, _ in write.kept:
                if name == key:
                    return write
        return None

    def value(self, key: str) -> Any:
        write = self.last_write_to(key)
        return None if write is None else dict(write.kept)[key]

    def assuming_index(self, key: str, index: int | None) -> StoreState | None:
        """Return the state with the added fact that the key was last written at log `index`, or None if impossible.

        The index 0 means that the key is absent. None means unknown, and returns the state unchanged.
        """
        if index is None:
            return self
        write = self.last_write_to(key)
        if write is None:
            return self if index == 0 else None
        if not write.may_be_at(index):
            return None
        number = self.writes.index(write)
        before = self.writes[:number]
        after = self.writes[number + 1 :]
        writes = (
            *(other._replace(high=min(other.high, index)) for other in before),
            write._replace(low=index, high=index),
            *(other._replace(low=max(other.low, index)) for other in after),
        )
        return self._replace(last=max(self.last, index), writes=writes)

    def assume_match(self, items: Iterable[Item]) -> StoreState | None:
        """Return the state given that a conditional write found all its expected indexes, or None if it cannot have."""
        state = self
        for item in items:
            narrowed = state.assuming_index(item.key, item.expected_index)
            if narrowed is None:
                return None
            state = narrowed
        return state

    def with_exclusions(self, exclusions: Iterable[Exclusion]) -> StoreState | None:
        """Return the state with only the still undecided `exclusions`, or None if one of them is violated.

        An exclusion comes from a refused conditional write: a set of (key, index) pairs that cannot all be true.
        """
        undecided = set()
        for exclusion in exclusions:
            narrowed = self.assume_match(Item(key, None, index) for key, index in exclusion)
            if narrowed == self:  # All claims are true already.
                return None
            if narrowed is not None:
                undecided.add(frozenset(claim for claim in exclusion if self.assuming_index(*claim) != self))
        return self._replace(exclusions=frozenset(undecided))

    def assume_mismatch(self, items: Sequence[Item]) -> StoreState | None:
        """Return the state given that a conditional write found an unexpected index, or None if it cannot have."""
        if self.assume_match(items) is None:
            return self
        claims = ((self.last_write_to(item.key), item.expected_index) for item in items)
        exclusion = frozenset((write.first_key, index) for write, index in claims if write and index is not None)
        return self.with_exclusions({*self.exclusions, exclusion})

    def after_write(self, items: Iterable[Item], reported_index: int | None) -> StoreState | None:
        """Return the state after writing `items`, or None if the write's log index is not above all earlier ones."""
        if reported_index is not None and reported_index <= self.last:
            return None
        new = {item.key: item.value for item in items}
        remaining = [
            write._replace(kept=tuple(pair for pair in write.kept if pair[0] not in new)) for write in self.writes
        ]
        low, high = (self.last, math.inf) if reported_index is None else (reported_index, reported_index)
        writes = [write._replace(high=min(write.high, high)) for write in remaining if write.kept]
        kept = tuple(sorted((key, value) for key, value in new.items() if value is not None))
        if kept:
            writes.append(VisibleWrite(kept, low, high))
        return StoreState(low, tuple(writes), self._exclusions_for(remaining))

    def _exclusions_for(self, remaining: Sequence[VisibleWrite]) -> frozenset[Exclusion]:
        """Return the key indexes ruled out by refused writes that still matter once only `remaining` is visible."""
        if not self.exclusions:
            return self.exclusions
        new_first_keys = {
            write.first_key: rest.first_key for write, rest in zip(self.writes, remaining, strict=True) if rest.kept
        }
        exclusions = set()
        for exclusion in self.exclusions:
            # The index of a fully overwritten write can no longer be observed.
            if all(key in new_first_keys for key, _ in exclusion):
                exclusions.add(frozenset((new_first_keys[key], index) for key, index in exclusion))
        return frozenset(exclusions)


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
"""The keys, values and expected indexes of each kind of write.

The argument of `cas_index` is (value, expected index). The argument of `delete` is the expected index or None.
"""
BATCHES = ("set_all", "delete_all")
DELETES = ("delete", "delete_all")


def _write(state: StoreState, call: Call) -> Any:
    """Return the state after a write, or ILLEGAL if its recorded outcome is impossible in `state`."""
    items = ITEMS[call.function](call)
    after = _refused(state, call, items) if _is_refused(call) else _applied(state, call, items)
    return ILLEGAL if after is None else after


def _applied(state: StoreState, call: Call, items: Sequence[Item]) -> StoreState | None:
    """Return the state after a write that took effect, or None if it cannot have."""
    matching = state.assume_match(items)
    if matching is None:
        return None
    narrowed = matching.with_exclusions(state.exclusions)
    if narrowed is None:
        return None
    return narrowed.after_write(items, call.version if call.known else None)


def _refused(state: StoreState, call: Call, items: Sequence[Item]) -> StoreState | None:
    """Return the state plus what a refused write reveals about log indexes, or None if the store had to accept it."""
    if call.function in BATCHES:
        return state.assume_mismatch(items)
    (item,) = items
    # Deleting an absent key may be refused regardless of the expected index.
    deletes_absent_key = call.function == "delete" and state.last_write_to(item.key) is None
    if call.version is None:
        return state if deletes_absent_key else state.assume_mismatch(items)
    condition_held = item.expected_index in (None, call.version)
    if condition_held and not (deletes_absent_key and call.version == 0):
        return None
    narrowed = state.assuming_index(item.key, call.version)
    return None if narrowed is None else narrowed.with_exclusions(state.exclusions)


def _get(state: StoreState, call: Call) -> Any:
    if not call.known:
        return state
    key = _key_of(call)
    if call.response != state.value(key):
        return ILLEGAL
    narrowed = state.assuming_index(key, call.version)
    if narrowed is not None and narrowed != state:
        narrowed = narrowed.with_exclusions(state.exclusions)
    return ILLEGAL if narrowed is None else narrowed


def _get_all(state: StoreState, call: Call) -> Any:
    values = {key: value for write in state.writes for key, value in write.kept if key in call.value}
    return state if not call.known or dict(call.response) == values else ILLEGAL


def _append(state: StoreState, call: Call) -> Any:
    """Return the state after appending text to the key's value, if any. Raises ValueError unless both are text."""
    current = state.value(_key_of(call))
    if type(call.value) is not str or type(current) not in (str, type(None)):
        raise ValueError(f"cannot append {text(call.value)} to {text(current)}: not text; see the model append")
    return _write(state, call._replace(function="put", value=(current or "") + call.value))


def _cas(state: StoreState, call: Call) -> Any:
    new = models.compare_and_set(state.value(_key_of(call)), call)
    if new is ILLEGAL:
        return ILLEGAL
    if _is_refused(call):
        return state
    return _write(state, call._replace(function="put", value=new, response=None, version=None))


def _is_refused(call: Call) -> bool:
    return call.known and call.response is False


def _legal_response(state: StoreState, call: Call) -> Any:
    """Return what a read must return in this state. For a write, describe the indexes of its keys."""
    keys = keys_of(call)
    if call.function in ITEMS:
        return Symbol(", ".join(_describe_key(state, key) for key in keys))
    if call.function in ("get", "read"):
        return state.value(keys[0])
    return {key: state.value(key) for key in keys}


def _describe_key(state: StoreState, key: str) -> str:
    write = state.last_write_to(key)
    return f"no {key}" if write is None else f"{key} {write}".rstrip()


def write_index(call: Call) -> int | None:
    """Return the log index of an acknowledged write, or None for any other call or if none was reported."""
    return call.version if call.known and call.function in ITEMS and not _is_refused(call) else None


def observed_indexes(call: Call) -> Iterator[int]:
    """Yield the log indexes of the writes that a call of known outcome has observed."""
    if call.function in ITEMS and not _is_refused(call):
        yield from (item.expected_index for item in ITEMS[call.function](call) if item.expected_index)
    elif call.version and call.function not in BATCHES and call.function in (*ITEMS, *models.READS):
        yield call.version


ANY = object()


def patterns_of(call: Call) -> Iterator[Hashable]:
    """Yield the tuples to look up a write by: (function, key, expected index, value), also with a wildcard value."""
    if call.function not in ITEMS:
        return
    for item in ITEMS[call.function](call):
        yield call.function, item.key, item.expected_index, item.value
        if item.value is not None:
            yield call.function, item.key, item.expected_index, ANY


def enabling_patterns(state: StoreState, call: Call) -> Iterator[Hashable]:
    """Yield lookup tuples (function, key, expected index, value) for writes that could make an illegal call legal."""
    values = (call.response,) if call.function in ("get", "read") else (ANY, None)
    for key, value, function in itertools.product(keys_of(call), values, ITEMS):
        write = state.last_write_to(key)
        yield function, key, None, value
        yield function, key, write.low if write else 0, value


def _without_unread_puts(calls: Sequence[Call]) -> Sequence[Call]:
    """Drop the puts of unknown outcome whose value no read returned, if there are only puts and gets.

    Such a put never makes a history legal. Clients of a dead node leave hundreds, which would exhaust the search.
    """
    if all(call.known for call in calls) or any(call.function not in ("put", "write", *models.READS) for call in calls):
        return calls
    read = {call.response for call in calls if call.function in models.READS}
    return [call for call in calls if call.known or call.value in read]


def _resolve_from_reads(calls: Sequence[Call]) -> Sequence[Call]:
    """Return the calls, with each write of unknown outcome marked as known if a read proves that it took effect.

    In every legal order, the write that a read observed precedes the read and has the index that the read returned.
    If only one call can be that write, giving it that index and the read's completion time leaves the legal orders
    unchanged. Calls that differ only in their client, such as duplicates of a request, count as one.
    """
    if all(call.known for call in calls) or any(call.function in ("append", "cas") for call in calls):
        return calls
    writers = _writers(calls)
    resolved = list(calls)
    for (key, value, index), read_completed_s in _first_reads_s(calls).items():
        candidates = [
            number
            for number in writers.get((key, value), ())
            if resolved[number].version in (None, index) and resolved[number].invoked_s <= read_completed_s
        ]
        if len({_anonymize(resolved[number]) for number in candidates}) == 1:
            write = resolved[candidates[0]]
            ended_s = min(read_completed_s, write.completed_s) if write.known else read_completed_s
            resolved[candidates[0]] = write._replace(version=index, completed_s=ended_s, known=True)
    return resolved


def _first_reads_s(calls: Sequence[Call]) -> dict[tuple[str, Any, int], float]:
    """Return the earliest completion of a read, for each key, value and index that was read."""
    first_s: dict[tuple[str, Any, int], float] = {}
    for call in calls:
        if call.known and call.function in models.READS and call.version is not None:
            version = _key_of(call), call.response, call.version
            first_s[version] = min(call.completed_s, first_s.get(version, math.inf))
    return first_s


def _writers(calls: Sequence[Call]) -> dict[tuple[str, Any], list[int]]:
    """Map each (key, value) to the positions in `calls` of the calls that may have written it."""
    writers: dict[tuple[str, Any], list[int]] = defaultdict(list)
    for number, call in enumerate(calls):
        if call.function in ITEMS and not _is_refused(call):
            for item in ITEMS[call.function](call):
                writers[item.key, item.value].append(number)
    return writers


def _anonymize(call: Call) -> Call:
    """Return the call without its client and its timeout's time, so that duplicates of a request compare equal."""
    return call._replace(client=None, source=None, completed_s=call.completed_s if call.known else math.inf)


def keys_of(call: Call) -> tuple[str, ...]:
    if call.function in BATCHES:
        return tuple(item.key for item in call.value) or ("",)
    if call.function == "get_all":
        return tuple(call.value) or ("",)
    return (_key_of(call),)


RULES: Mapping[str, StepFunction] = {
    **dict.fromkeys(ITEMS, _write),
    **dict.fromkeys(models.READS, _get),
    "get_all": _get_all,
    "append": _append,
    "cas": _cas,
}


def _step(state: StoreState, call: Call) -> Any:
    return RULES[call.function](state, call)


def _partition(calls: Sequence[Call]) -> models.CallsByObject:
    has_batches = not {call.function for call in calls}.isdisjoint((*BATCHES, "get_all"))
    return models.by_key(calls, keys_of if has_batches else None)


def _data_type(model: Model, calls: Sequence[Call]) -> DataType | None:
    """Return the simpler type that a key has if no call reports or expects a log index."""
    functions = {call.function for call in calls}.difference(models.READS, ("put", "write"))
    if model.step is step_with_strict_deletes and "delete" not in functions:
        model = replace(model, step=_step)
    if models.rules_of(model) != models.rules_of(store) or len(set(map(_key_of, calls))) > 1:
        return None
    for call in calls:
        if call.version is not None or (call.function == "delete" and call.value is not None):
            return None
        if call.response is False and call.function != "cas":
            return None
    if functions <= {"cas", "delete"}:
        return DataType.REGISTER
    return DataType.SEQUENCE if functions <= {"append", "delete"} else None


store = Model(
    name="kv",
    initial=StoreState(),
    step=_step,
    partition=_partition,
    read_only=lambda call: call.function in READS_OF_KEYS or _is_refused(call),
    operations=frozenset(RULES),
    expected_response=_legal_response,
    resolve_unknown=lambda calls: _resolve_from_reads(_without_unread_puts(calls)),
    data_type=_data_type,
)
"""An initially empty key-value store, which may acknowledge or refuse the deletion of an absent key."""


def step_with_strict_deletes(state: StoreState, call: Call) -> Any:
    """Return the state after a call, or ILLEGAL, for a key-value store that must refuse to delete an absent key."""
    if call.function == "delete" and not _is_refused(call) and state.last_write_to(_key_of(call)) is None:
        return ILLEGAL
    return store.step(state, call)
