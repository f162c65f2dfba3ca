"""A guess at the order of calls, where the object itself has said in which order it did what it did. Pure.

A store whose writes stand in a log tells with each acknowledgement where, and with each read where the value stands
that it shows. So there is one order of all writes that somebody was told of or has seen, and what is left to find is
where the calls fit in that only look, and which of the other writes took effect: mostly deletions. That is guessed from
the first write to the last. A call that looks is put in as soon as it fits, and one for which there is no place unless
a write of unknown outcome comes before it has that put in too. Where that comes to no end, the guess goes back a little
and guesses otherwise. A guess that comes to its end is an order, after some steps for each call, however long the
history is. One that does not says nothing, and then a search must decide (`bench.checkers.order_search`).
"""

from __future__ import annotations

import bisect
import heapq
import math
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from bench.checkers.models import ILLEGAL, Call, Model
from bench.checkers.order_search import Part


def has_order_of_ranks(part: Part, model: Model) -> bool:
    """Whether an order was found in which the known calls that have a rank are in the order of their ranks. Raises
    ModelFailedError."""
    writes = _writes(part, model)
    if not any(write.response for write in writes.values()) or not _come_in_time(tuple(writes.values())):
        return False
    return _Guess(part, writes, model).succeeds()


class _Write(NamedTuple):
    """One of which is known where it stands."""

    number: int
    response: bool
    """Whether it is this call; if not, nobody was told of it, and this call is the first that has seen it."""
    invoked_s: float
    completed_s: float
    """When somebody was told of it, or had seen it."""


def _writes(part: Part, model: Model) -> Mapping[int, _Write]:
    """By their ranks, in order."""
    known = part.calls[: part.end]
    writes = {
        rank: _Write(number, True, call.invoked_s, call.completed_s)
        for number, call in enumerate(known)
        if (rank := model.rank(call)) is not None
    }
    for number, call in enumerate(known):
        for rank in model.seen(call):
            write = writes.setdefault(rank, _Write(number, False, -math.inf, call.completed_s))
            writes[rank] = write._replace(completed_s=min(write.completed_s, call.completed_s))
    return {rank: writes[rank] for rank in sorted(writes)}


def _come_in_time(order: Sequence[_Write]) -> bool:
    """Whether none of them had been completed when one before it was invoked."""
    first_s = math.inf
    for write in reversed(order):
        first_s = min(first_s, write.completed_s)
        if first_s < write.invoked_s:
            return False
    return True


class _Between(NamedTuple):
    """A call that only looks, or one of unknown outcome, and between which writes it belongs."""

    number: int
    after: int
    """So many of the writes must come before it."""
    until: int
    """So many may."""


BACK = 30
"""So many writes a guess goes back to guess otherwise."""


class _At(NamedTuple):
    """How far a guess is, between one write and the next."""

    state: Any
    waiting: tuple[_Between, ...] = ()
    """Calls that look and may be put in now, in the order of their invocation."""
    begun: int = 0
    """So many of the calls that look have begun to wait."""
    used: int = 0
    """The bits of the writes of unknown outcome that were put in."""


class _Guess:
    """Neither way of putting in a write of unknown outcome is always right. Put in as soon as a call needs it, it may
    come before a call that has not seen it; put in at the last moment, after a known one that it was overwritten by. So
    where the first way comes to no end, the guess goes back a little, and takes the other one from there."""

    def __init__(self, part: Part, writes: Mapping[int, _Write], model: Model) -> None:
        self._part = part
        self._writes = tuple(writes.values())
        self._wanted = model.wanted
        self._soon = True
        place = _Places(self._writes)
        ranked = {write.number for write in self._writes if write.response}
        looks = (number for number in range(part.end) if number not in ranked)
        self._looks = _looks(part, model, tuple(writes), looks, place)
        self._unknown: dict[Hashable, list[_Between]] = defaultdict(list)
        """By what they may be wanted for, in the order of their invocation."""
        for number in range(part.end, len(part.calls)):
            for kind in model.kinds(part.calls[number]):
                self._unknown[kind].append(_Between(number, *place.of(part.calls[number])))
        self._at = _At(part.initial)

    def succeeds(self) -> bool:
        if any(look.after > look.until for look in self._looks):
            return False
        passed = [self._at]
        while len(passed) <= len(self._writes) + 1:
            done = len(passed) - 1
            if not self._passes(done) and not self._passes_otherwise(done, passed):
                return False
            passed.append(self._at)
        return not self._at.waiting and self._at.begun == len(self._looks)

    def _passes_otherwise(self, done: int, passed: list[_At]) -> bool:
        """Go back, and come past this write in the other way."""
        start = max(done - BACK, 0)
        self._at, self._soon = passed[start], False
        del passed[start + 1 :]
        while len(passed) <= done and self._passes(len(passed) - 1):
            passed.append(self._at)
        came = len(passed) > done and self._passes(done)
        self._soon = True
        return came

    def _passes(self, done: int) -> bool:
        """Put in all that belongs between the write before and this one, and this one."""
        begun, waiting = self._at.begun, list(self._at.waiting)
        while begun < len(self._looks) and self._looks[begun].after <= done:
            waiting.append(self._looks[begun])
            begun += 1
        self._at = self._at._replace(waiting=tuple(waiting), begun=begun)
        while self._put_in_some(done):
            pass
        if any(look.until <= done for look in self._at.waiting):
            return False
        if done == len(self._writes):
            return True
        write = self._writes[done]
        return (self._put_in if write.response else self._put_in_help)(write.number, done)

    def _put_in_some(self, done: int) -> bool:
        """Put in those of the calls that look which fit here; whether there were any."""
        left: list[_Between] = []
        first_s = math.inf
        """When the first of those that are left had been completed: what was invoked later has to wait for it."""
        for look in self._at.waiting:
            call = self._part.calls[look.number]
            at_any_price = self._soon or look.until <= done
            if call.invoked_s <= first_s and self._put_in(look.number, done, at_any_price=at_any_price):
                continue
            left.append(look)
            first_s = min(first_s, call.completed_s)
        some = len(left) < len(self._at.waiting)
        self._at = self._at._replace(waiting=tuple(left))
        return some

    def _put_in(self, number: int, done: int, *, at_any_price: bool = True) -> bool:
        """Put in this call if it fits; at any price also with a write of unknown outcome before it."""
        new = self._part.step(number, self._at.state)
        if new is ILLEGAL:
            return at_any_price and self._put_in_help(number, done) and self._put_in(number, done, at_any_price=False)
        self._at = self._at._replace(state=new)
        return True

    def _put_in_help(self, number: int, done: int) -> bool:
        """Put in a write of unknown outcome after which this call fits, if there is one."""
        step, at = self._part.step, self._at
        for helper in self._helpers(number, done):
            state = step(helper, at.state)
            if state is not ILLEGAL and step(number, state) is not ILLEGAL:
                self._at = at._replace(state=state, used=at.used | self._part.bits[helper])
                return True
        return False

    def _helpers(self, before: int, done: int) -> Iterator[int]:
        """Writes of unknown outcome that may come here, before this call. Of those that are wanted for the same the
        one that was invoked first is as good as any."""
        at, calls, bits = self._at, self._part.calls, self._part.bits
        others = (look.number for look in at.waiting if look.number != before)
        until_s = min(calls[each].completed_s for each in (before, *others))
        for kind in self._wanted(at.state, calls[before]):
            unused = (one for one in self._unknown.get(kind, ()) if not at.used & bits[one.number])
            first = next(unused, None)
            if first is not None and first.after <= done and calls[first.number].invoked_s <= until_s:
                yield first.number


def _looks(
    part: Part, model: Model, ranks: Sequence[int], numbers: Iterable[int], place: _Places
) -> Sequence[_Between]:
    """The calls that look, in the order in which they may be put in: each after the writes that it has seen, and after
    whatever a call has seen that had been completed before it was asked for."""
    by_start = sorted(numbers, key=lambda number: part.calls[number].invoked_s)
    ended: list[tuple[float, int]] = []
    least = 0
    found: list[_Between] = []
    for number in by_start:
        call = part.calls[number]
        while ended and ended[0][0] < call.invoked_s:
            least = max(least, heapq.heappop(ended)[1])
        after, until = place.of(call)
        seen = [bisect.bisect(ranks, rank) for rank in model.seen(call)]
        found.append(_Between(number, max(after, least, *seen), until))
        heapq.heappush(ended, (call.completed_s, found[-1].after))
    return sorted(found, key=lambda look: look.after)


class _Places:
    """Where among writes in order a call may come."""

    def __init__(self, writes: Sequence[_Write]) -> None:
        completed = sorted((write.completed_s, place) for place, write in enumerate(writes))
        invoked = sorted((write.invoked_s, place) for place, write in enumerate(writes))
        self._completed_s = [at_s for at_s, _ in completed]
        self._last = list(_running(max, [place + 1 for _, place in completed], 0))
        self._invoked_s = [at_s for at_s, _ in invoked]
        self._first = list(_running(min, [place for _, place in reversed(invoked)], len(writes)))[::-1]

    def of(self, call: Call) -> tuple[int, int]:
        """How many of the writes must come before it, and how many may."""
        after = self._last[bisect.bisect_left(self._completed_s, call.invoked_s)]
        return after, self._first[bisect.bisect_right(self._invoked_s, call.completed_s)]


def _running(best: Callable[[int, int], int], values: Sequence[int], found: int) -> Iterator[int]:
    yield found
    for value in values:
        found = best(found, value)
        yield found
