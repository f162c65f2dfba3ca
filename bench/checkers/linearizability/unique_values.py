"""The check of a register to which no value is written twice (Gibbons and Korach, "Testing Shared Memories", 1997).

Each read then has one possible write, so the check needs no search. A write, its reads, the compare-and-set that
replaced its value, the reads of the new value and so on form a *block*, which no other call can interrupt. Sorting the
blocks gives a legal order if there is one.
"""

import itertools
import math
import operator
from collections import defaultdict
from collections.abc import Sequence

from bench.checkers.linearizability.order_search import EMPTY_ORDER, DeadEnd, ObjectHistory, OrderSearch

INITIAL = 0
"""The code of the register's first value."""
Codes = Sequence[int | None]
"""A value's code for each call of an `ObjectHistory`, or None."""


def are_unique(written: Codes) -> bool:
    """Return whether the written values differ from each other and from the initial value."""
    values = [INITIAL, *(value for value in written if value is not None)]
    return len(set(values)) == len(values)


def sort_blocks(part: ObjectHistory, required: Codes, written: Codes) -> OrderSearch:
    """Decide a register's history, given the value that each call requires and the unique value that it writes.

    Return None if it is linearizable, or else the `DeadEnd` of the shortest illegal prefix, which a bisection finds.
    """
    blocks = _Blocks(part, required, written)
    part.steps += part.end
    if blocks.legal_order(part.end) is not None:
        return None
    legal = 0
    illegal = part.end
    numbers: list[int] = []
    while illegal - legal > 1:
        yield 0
        middle = (legal + illegal) // 2
        found = blocks.legal_order(middle)
        if found is None:
            illegal = middle
        else:
            legal = middle
            numbers = found
    order = EMPTY_ORDER
    for number in numbers:
        order = (order[0] + 1, number, order)
    return DeadEnd(legal, order, None)


class _Blocks:
    """The calls on a register, indexed for sorting any prefix of them into blocks."""

    def __init__(self, part: ObjectHistory, required: Codes, written: Codes) -> None:
        self._required = required
        self._written = written
        self._writers = {value: number for number, value in enumerate(written) if value is not None}
        self._invoked_s = [call.invoked_s for call in part.calls]
        self._completed_s = [call.completed_s if call.known else math.inf for call in part.calls]

    def legal_order(self, count: int) -> list[int] | None:
        """Return a legal order of the first `count` calls and the writes that they observed, or None if none exists."""
        numbers = self._with_observed_writes(count)
        first, *others = self._blocks(numbers)
        others.sort(key=self._rank)
        order = list(itertools.chain(first, *others))
        if len(order) < len(numbers):  # A value was never written, or was replaced twice.
            return None
        latest_invocations_s = itertools.accumulate(map(self._invoked_s.__getitem__, order), max)
        completions_s = map(self._completed_s.__getitem__, order)
        return order if all(map(operator.le, latest_invocations_s, completions_s)) else None

    def _with_observed_writes(self, count: int) -> list[int]:
        numbers = list(range(count))
        later: set[int] = set()
        for number in numbers:  # The loop also visits the appended writes.
            value = self._required[number]
            writer = 0 if value is None else self._writers.get(value, 0)
            if writer >= count and writer not in later:
                later.add(writer)
                numbers.append(writer)
        return numbers

    def _blocks(self, numbers: Sequence[int]) -> list[list[int]]:
        """Return the blocks of these calls, beginning with that of the initial value."""
        reads: dict[int | None, list[int]] = defaultdict(list)
        replacements: dict[int | None, int] = {}
        blocks: list[list[int]] = [[]]
        for number in numbers:
            if self._required[number] is None:
                blocks.append([number])
            elif self._written[number] is None:
                reads[self._required[number]].append(number)
            else:
                replacements[self._required[number]] = number
        for block in blocks:
            value = self._written[block[0]] if block else INITIAL
            block += reads.get(value, ())
            while value in replacements:
                block.append(replacements[value])
                value = self._written[block[-1]]
                block += reads.get(value, ())
        return blocks

    def _rank(self, block: Sequence[int]) -> tuple[float, bool]:
        """Return the time at which the block begins in the order, and whether it must last beyond that instant."""
        if len(block) == 1:
            return self._invoked_s[block[0]], False
        first_completion_s = min(map(self._completed_s.__getitem__, block))
        last_invocation_s = max(map(self._invoked_s.__getitem__, block))
        if first_completion_s < last_invocation_s:
            return first_completion_s, True
        return last_invocation_s, False
