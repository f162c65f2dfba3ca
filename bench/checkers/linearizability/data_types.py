"""The histories of objects whose `DataType` is known, which offer the searches far fewer moves.

All follow one rule: a write is linearized before its own completion only if a call in flight can observe it. Any legal
order can be rearranged to follow that rule, so neither the verdict nor the shortest illegal prefix changes. A write of
unknown outcome never completes, and so costs nothing until a read needs it.
"""

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from functools import cached_property
from typing import Any

from bench.checkers.linearizability import unique_values
from bench.checkers.linearizability.models import ILLEGAL, READS, Call, DataType, Model, amount
from bench.checkers.linearizability.order_search import (
    Configuration,
    DeadEnd,
    LegalOrder,
    ObjectHistory,
    OrderSearch,
    between_bounds,
    depth_first,
)

MASK_BITS_PER_STEP = 2048
"""The width of a mask of unknown calls that costs about as much time and memory as one step of a model."""


def prepare(model: Model, calls: Sequence[Call]) -> ObjectHistory:
    """Return the calls on one object, prepared for the fastest search that the model's `data_type` allows."""
    data_type = model.data_type(model, calls)
    if data_type is None or not any(call.known for call in calls):
        return ObjectHistory(model, calls)
    try:
        return _HISTORIES[data_type](model, calls)
    except (TypeError, ValueError):  # An unusual value, such as an unhashable one. The model's `step` decides.
        return ObjectHistory(model, calls)


class _TypedHistory(ObjectHistory):
    """The common parts of the histories in this module. A constructor raises TypeError for a value it cannot use."""

    def searches(self) -> list[OrderSearch]:
        return [depth_first(self), between_bounds(self)]

    def longest_order(self, dead_end: DeadEnd) -> tuple[tuple[Call, ...], Any]:
        """Return the dead end's order, extended by the calls in flight that the search had put off, and its state."""
        numbers = self.numbers_in(dead_end.order)
        state = self.model.initial
        for number in numbers:
            state = self.step(number, state)
        now_s = self.calls[dead_end.position].completed_s
        placed = set(numbers)
        later = (number for number in range(dead_end.position + 1, self.end) if number not in placed)
        in_flight = [number for number in later if self.calls[number].invoked_s <= now_s]
        in_flight.sort(key=lambda number: not self.model.read_only(self.calls[number]))
        for number in in_flight:
            new = self.step(number, state)
            if new is not ILLEGAL:
                numbers.append(number)
                state = new
        return tuple(self.calls[number] for number in numbers), state

    def _initial_response(self) -> Any:
        assert self.model.expected_response is not None
        return self.model.expected_response(self.model.initial, self.calls[0]._replace(function="read"))

    def _group_unknown(self, effects: Sequence[Hashable]) -> dict[Any, int]:
        """Return the mask of the unknown calls for each effect. `effects` has an entry for every call."""
        groups: dict[Any, int] = defaultdict(int)
        for number in range(self.end, len(self.calls)):
            groups[effects[number]] |= self.bits[number]
        return dict(groups)

    def _first_unused(self, group: int, position: int, used: int) -> int | None:
        """Return the earliest unused call in a mask of unknown calls, if it began before call `position` completed."""
        unused = group & ~used
        number = self.end + (unused & -unused).bit_length() - 1
        return number if number in self.completions[position].unknown else None

    def _open_calls(self, position: int, mask: int) -> list[int]:
        """Return the calls in flight that are not linearized yet, in order of completion."""
        bits = self.bits
        numbers = sorted([number for number in self.completions[position].in_flight if not mask & bits[number]])
        self.steps += len(numbers)
        return numbers

    def _child(self, number: int, mask: int, used: int, state: Any, order: LegalOrder) -> Configuration:
        """Return the configuration in which call `number` is linearized next, and leads to `state`."""
        if number < self.end:
            return mask | self.bits[number], used, state, (order[0] + 1, number, order)
        return mask, used | 1 << (number - self.end), state, (order[0] + 1, number, order)


class _OverwritableHistory(_TypedHistory):
    """The history of an object with *overwrites*, which replace its value whatever it is.

    A write that is in flight during an overwrite may have taken effect just before it, unobserved. The search does not
    try every subset of such writes. Its state is the value and the mask of these *hidden* writes, and it decides about
    each only at its completion. An order lists a write that stayed hidden as `~number`.
    """

    overwrites: Sequence[bool]
    unconditional: Sequence[bool]
    """For each call, whether it is a write that is legal in every state."""

    def numbers_in(self, order: LegalOrder) -> list[int]:
        numbers: list[int] = []
        last_overwrite = 0
        for number in super().numbers_in(order):
            if number < 0:
                numbers.insert(last_overwrite, ~number)
                continue
            if self.overwrites[number]:
                last_overwrite = len(numbers)
            numbers.append(number)
        return numbers

    def children(self, position: int, mask: int, used: int, state: Any, order: LegalOrder) -> Iterator[Configuration]:
        value, hidden = state
        bits = self.bits
        open_calls = self._open_calls(position, mask)
        hidden_by_overwrite = sum([bits[number] for number in open_calls if self.unconditional[number]])
        if hidden & bits[position]:
            yield mask | bits[position], used, (value, hidden ^ bits[position]), (order[0] + 1, ~position, order)
        follows_unknown = order[1] >= self.end
        for number, new in self._moves(position, open_calls, used, value):
            self.steps += 1
            if follows_unknown and self.overwrites[number]:  # That would waste the unknown call.
                continue
            new_hidden = hidden_by_overwrite if self.overwrites[number] else hidden
            if number < self.end:
                new_hidden &= ~bits[number]
            yield self._child(number, mask, used, (new, new_hidden), order)

    def _moves(self, position: int, open_calls: Sequence[int], used: int, value: Any) -> Iterator[tuple[int, Any]]:
        """Yield each write that is worth linearizing next, with the value after it."""
        raise NotImplementedError


class _RegisterHistory(_OverwritableHistory):
    """The reads, writes and compare-and-sets of a register. Each value is replaced by an integer code."""

    def __init__(self, model: Model, calls: Sequence[Call]) -> None:
        super().__init__(model, calls)
        self.initial = (unique_values.INITIAL, 0)
        codes = {self._initial_response(): unique_values.INITIAL}
        self._required: list[int | None] = [None] * len(self.calls)
        self._written: list[int | None] = [None] * len(self.calls)
        self._excluded: dict[int, int] = {}
        """For each refused compare-and-set, the value that the register did not have."""
        for number, call in enumerate(self.calls):
            if call.function in READS:
                self._required[number] = codes.setdefault(call.response, len(codes))
            elif call.function != "cas":
                self._written[number] = codes.setdefault(call.value, len(codes))
            elif not isinstance(call.value, tuple | list):
                raise TypeError(call.value)
            else:
                expected, new = (codes.setdefault(value, len(codes)) for value in call.value)
                if model.read_only(call):
                    self._excluded[number] = expected
                else:
                    self._required[number] = expected
                    self._written[number] = new
        if any(value != value for value in codes):  # A dict finds NaN by its identity.
            raise TypeError("not equal to itself")
        self.overwrites = [
            old is None and new is not None for old, new in zip(self._required, self._written, strict=True)
        ]
        self.unconditional = self.overwrites

    def searches(self) -> list[OrderSearch]:
        if not self._excluded and unique_values.are_unique(self._written):
            return [unique_values.sort_blocks(self, self._required, self._written)]
        return super().searches()

    @cached_property
    def _unknown(self) -> dict[int, dict[int | None, int]]:
        """The masks of the unknown calls, by the value that they write and the value that they require."""
        by_written: dict[int, dict[int | None, int]] = defaultdict(dict)
        effects = list(zip(self._required, self._written, strict=True))
        for (required, written), group in self._group_unknown(effects).items():
            if required != written:
                by_written[written][required] = group
        return dict(by_written)

    def linearize_reads(self, position: int, mask: int, state: Any, order: LegalOrder) -> tuple[int, LegalOrder]:
        value, _ = state
        self.steps += 1
        for number in self.completions[position].reads_in_flight:
            is_legal = self._required[number] == value or self._excluded.get(number, value) != value
            if is_legal and not mask & self.bits[number]:
                mask |= self.bits[number]
                order = (order[0] + 1, number, order)
        return mask, order

    def _moves(self, position: int, open_calls: Sequence[int], used: int, value: Any) -> Iterator[tuple[int, Any]]:
        # Of the calls with one effect, the first to complete leaves the most options, and an unknown one the fewest.
        writes: dict[tuple[int | None, int | None], int] = {}
        for number in open_calls:
            if self._written[number] is not None and self._required[number] in (None, value):
                writes.setdefault((self._required[number], self._written[number]), number)
        if self._written[position] is not None and self._required[position] in (None, value):
            yield position, self._written[position]
        wanted = [required for number in open_calls if (required := self._required[number]) is not None]
        if self._excluded and not self._excluded.keys().isdisjoint(open_calls):  # Any other value will do.
            wanted += [*self._unknown, *(written for _, written in writes if written is not None)]
        wanted = list(dict.fromkeys(wanted))
        for target in wanted:  # The loop also visits the values from which an unknown call leads to a wanted one.
            for required, group in self._unknown.get(target, {}).items():
                unknown = self._first_unused(group, position, used)
                if unknown is None:
                    continue
                if required in (None, value):
                    writes.setdefault((required, target), unknown)
                if required is not None and required not in wanted:
                    wanted.append(required)
        for (required, written), number in writes.items():
            if number != position and (required is not None or written in wanted):
                yield number, written


class _SequenceHistory(_OverwritableHistory):
    """The reads, appends and overwrites of a list or a text.

    A value is encoded as a string: "" for nil, or else `START` and a character for each element. All values that no
    read begins with are equivalent, and are replaced by None.
    """

    START = "^"
    IMPOSSIBLE = "!"

    def __init__(self, model: Model, calls: Sequence[Call]) -> None:
        super().__init__(model, calls)
        initial = self._initial_response()
        self._is_list = isinstance(initial, tuple)
        self._characters: dict[Any, str] = {}
        self.initial = (self._encode(initial), 0)
        self._texts = [self._text_of(call) for call in self.calls]
        self.unconditional = [call.function not in READS for call in self.calls]
        self.overwrites = [call.function not in (*READS, "append") for call in self.calls]
        self._responses = sorted(
            {text for text, call in zip(self._texts, self.calls, strict=True) if model.read_only(call)}
        )

    def _text_of(self, call: Call) -> str:
        if call.function in READS:
            return self._encode(call.response)
        if call.function != "append":
            return self._encode(call.value)
        if call.value is None and not self._is_list:
            raise TypeError(call.value)
        return self._encode((call.value,) if self._is_list else call.value).removeprefix(self.START)

    def _encode(self, value: Any) -> str:
        if not self._is_list:
            if value is not None and type(value) is not str:
                raise TypeError(value)
            return "" if value is None else self.START + value
        if not isinstance(value, tuple | list | None):
            return self.IMPOSSIBLE
        elements = value or ()
        for element in set(elements).difference(self._characters):
            self._characters[element] = chr(len(self._characters))
        return self.START + "".join(map(self._characters.__getitem__, elements))

    @cached_property
    def _unknown(self) -> list[int]:
        """The masks of the identical unknown calls, without those whose text no read contains."""
        followers = [*self._responses[1:], self.IMPOSSIBLE * 2]
        longest = [
            text for text, follower in zip(self._responses, followers, strict=False) if not follower.startswith(text)
        ]
        everything = "".join(longest)
        groups = self._group_unknown(list(zip(self.overwrites, self._texts, strict=True)))
        return [group for (_, text), group in groups.items() if text in everything]

    def linearize_reads(self, position: int, mask: int, state: Any, order: LegalOrder) -> tuple[int, LegalOrder]:
        value, _ = state
        self.steps += 1
        for number in self.completions[position].reads_in_flight:
            if not mask & self.bits[number] and self._texts[number] == value:
                mask |= self.bits[number]
                order = (order[0] + 1, number, order)
        return mask, order

    def _after(self, number: int, value: str | None, responses: Sequence[str]) -> str | None:
        """Return the value after write `number`, or None unless one of the sorted `responses` begins with it."""
        if self.overwrites[number]:
            new = self._texts[number]
        elif value is None:
            return None
        else:
            new = (value or self.START) + self._texts[number]
        index = bisect_left(responses, new)
        return new if index < len(responses) and responses[index].startswith(new) else None

    def _moves(self, position: int, open_calls: Sequence[int], used: int, value: Any) -> Iterator[tuple[int, Any]]:
        is_write = self.unconditional[position]
        own_value = self._after(position, value, self._responses) if is_write else None
        if own_value is not None:
            yield position, own_value
        # The completing append carries earlier writes to any later read. Otherwise only an open read observes them.
        responses = self._responses
        if not is_write or self.overwrites[position]:
            responses = sorted(self._texts[number] for number in open_calls if not self.unconditional[number])
        for number in self._other_writes(position, open_calls, used):
            new = self._after(number, value, responses)
            if new is not None:
                yield number, new
        if is_write and own_value is None:
            yield position, None

    def _other_writes(self, position: int, open_calls: Iterable[int], used: int) -> Iterator[int]:
        yield from (number for number in open_calls if number != position and self.unconditional[number])
        self.steps += len(self._unknown)
        for group in self._unknown:
            unknown = self._first_unused(group, position, used)
            if unknown is not None:
                yield unknown


class _SetHistory(_TypedHistory):
    """The adds, removes and reads of a set. Writes of different elements commute, so one move makes a read legal."""

    def __init__(self, model: Model, calls: Sequence[Call]) -> None:
        super().__init__(model, calls)
        self._responses: dict[int, frozenset[Any]] = {}
        """The elements that each read returned, unless it is illegal in every state."""
        self._effects: list[tuple[Any, bool] | None] = []
        """For each write, its element and whether it adds that."""
        for number, call in enumerate(self.calls):
            is_read = call.function in READS
            self._effects.append(None if is_read else (call.value, call.function == "add"))
            if is_read and model.step(elements := frozenset(call.response or ()), call) is not ILLEGAL:
                self._responses[number] = elements
        self._unknown = self._group_unknown(self._effects)

    def linearize_reads(self, position: int, mask: int, state: Any, order: LegalOrder) -> tuple[int, LegalOrder]:
        self.steps += 1
        for number in self.completions[position].reads_in_flight:
            if not mask & self.bits[number] and self._responses.get(number) == state:
                mask |= self.bits[number]
                order = (order[0] + 1, number, order)
        return mask, order

    def children(self, position: int, mask: int, used: int, state: Any, order: LegalOrder) -> Iterator[Configuration]:
        open_calls = self._open_calls(position, mask)
        first_writes = {effect: number for number in reversed(open_calls) if (effect := self._effects[number])}

        def writer(element: Any, adds: bool) -> int | None:
            if (element, adds) in first_writes:
                return first_writes[element, adds]
            return self._first_unused(self._unknown.get((element, adds), 0), position, used)

        if self._effects[position]:
            yield self._child(position, mask, used, self.step(position, state), order)
        for read in filter(self._responses.__contains__, open_calls):
            elements = self._responses[read]
            child = (mask, used, elements, order)
            for element in state ^ elements:
                number = writer(element, element in elements)
                if number is None:
                    break
                child = self._child(number, *child)
            else:
                yield child
        # A write may also take effect unobserved, before its opposite.
        for (element, adds), number in first_writes.items():
            if number != position and writer(element, not adds) is not None:
                yield self._child(number, mask, used, self.step(number, state), order)


class _CounterHistory(_TypedHistory):
    """The changes and reads of a counter of integers. Changes commute, and those of one amount are interchangeable."""

    def __init__(self, model: Model, calls: Sequence[Call]) -> None:
        super().__init__(model, calls)
        if not all(isinstance(call.value, int | None) and isinstance(call.response, int | None) for call in calls):
            raise TypeError("not an integer")
        self._amounts = [0 if call.function in READS else amount(call) for call in self.calls]
        self._observes = [call.known and (call.function in READS or call.response is not None) for call in self.calls]
        decreases = (call for call, change in zip(self.calls, self._amounts, strict=True) if change < 0)
        self._first_decrease_s = min((call.invoked_s for call in decreases), default=math.inf)
        self._unknown: dict[int, list[int]] = {}
        """The unknown calls of each amount. The amounts, and the calls of each, are in order of invocation."""
        for number in range(self.end, len(self.calls)):
            if self._amounts[number]:
                self._unknown.setdefault(self._amounts[number], []).append(number)

    @cached_property
    def bits(self) -> list[int]:
        """The bits of the known calls. Those of 100,000 unknown calls would take 600 MB, so `_child` makes them."""
        return [0] * self.end

    def searches(self) -> list[OrderSearch]:
        # With reusable unknown calls, a counter has infinitely many states.
        return ObjectHistory.searches(self)

    def children(self, position: int, mask: int, used: int, state: Any, order: LegalOrder) -> Iterator[Configuration]:
        open_calls = self._open_calls(position, mask)
        observers = [number for number in open_calls if self._observes[number]]
        for number in dict.fromkeys((position, *observers)):
            new = self.step(number, state)
            if new is not ILLEGAL:
                yield self._child(number, mask, used, new, order)
        if not observers:
            return
        changes = {self._amounts[number]: number for number in reversed(open_calls) if not self._observes[number]}
        for number in self._next_unknown(position, used):
            changes.setdefault(self._amounts[number], number)
        responses = [self.calls[number].response or 0 for number in observers]
        highest = max(responses)
        only_grows = self.calls[observers[-1]].completed_s < self._first_decrease_s
        missing = responses[0] - state
        # With many unknown calls, most sums are possible. The change that comes closest to the next response is first.
        for change in sorted(changes, key=lambda change: abs(missing - change)):
            number = changes[change]
            overshoots = only_grows and state + change > highest
            if number != position and not overshoots:
                yield self._child(number, mask, used, self.step(number, state), order)

    def _next_unknown(self, position: int, used: int) -> Iterator[int]:
        """Yield the earliest unused unknown call of each amount, if it began before call `position` completed.

        Charges steps for each amount and for the width of `used`, so that the budget bounds time and memory however
        many outcomes are unknown. A call that begins later costs nothing.
        """
        begun = self.completions[position].unknown
        for numbers in self._unknown.values():
            if numbers[0] not in begun:
                return
            self.steps += 1 + used.bit_length() // MASK_BITS_PER_STEP
            first = bisect_left(numbers, True, key=lambda number: not used >> (number - self.end) & 1)
            if first < len(numbers) and numbers[first] in begun:
                yield numbers[first]


_HISTORIES: dict[DataType, type[ObjectHistory]] = {
    DataType.REGISTER: _RegisterHistory,
    DataType.SEQUENCE: _SequenceHistory,
    DataType.SET: _SetHistory,
    DataType.COUNTER: _CounterHistory,
}
