"""A fast heuristic that builds a linearization from the log indexes in responses.

The indexes fix the order of all acknowledged or observed writes. The heuristic walks through these writes and places
each read-only call at its earliest legal position. If necessary, it first places a write of unknown outcome (usually a
deletion). At a dead end it backtracks by up to `MAX_BACKTRACK_WRITES` writes.

Success proves linearizability in a few steps per call. Failure proves nothing, and
`bench.checkers.linearizability.order_search` must decide.
"""

import bisect
import heapq
import itertools
import math
from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple, TypeVar

from bench.checkers.linearizability.models import ILLEGAL, Call
from bench.checkers.linearizability.order_search import ObjectHistory
from bench.core.operations import Operation
from bench.workloads.key_value.model import enabling_patterns, observed_indexes, patterns_of, write_index


def linearizes_in_log_order(part: ObjectHistory) -> bool:
    """Return whether the heuristic finds a legal order that follows the log indexes. False proves nothing."""
    writes = _writes(part)
    in_log_order = tuple(writes.values())
    if not any(write.acknowledged for write in in_log_order) or any(inversions(in_log_order)):
        return False
    return _OrderBuilder(part, writes).succeeds()


class _IndexedWrite(NamedTuple):
    number: int
    acknowledged: bool
    """If false, `number` is the first call that observed the write, and not the write itself."""
    invoked_s: float
    completed_s: float
    """When the write was first acknowledged or observed."""


def _writes(part: ObjectHistory) -> Mapping[int, _IndexedWrite]:
    """Return the writes that were acknowledged or observed with a log index, by that index in ascending order."""
    known = part.calls[: part.end]
    writes: dict[int, _IndexedWrite] = {}
    for number, call in enumerate(known):
        index = write_index(call)
        if index is not None:
            writes[index] = _IndexedWrite(number, True, call.invoked_s, call.completed_s)
    for number, call in enumerate(known):
        for index in observed_indexes(call):
            write = writes.setdefault(index, _IndexedWrite(number, False, -math.inf, call.completed_s))
            writes[index] = write._replace(completed_s=min(write.completed_s, call.completed_s))
    return {index: writes[index] for index in sorted(writes)}


Timed = TypeVar("Timed", Call, _IndexedWrite, Operation)


def inversions(order: Sequence[Timed]) -> Iterator[tuple[Timed, Timed]]:
    """Yield (earlier, later) pairs of writes that `order` has reversed, although they did not overlap in time."""
    earliest = None
    for write in reversed(order):
        if earliest is None or write.completed_s < earliest.completed_s:
            earliest = write
        if earliest.completed_s < write.invoked_s:
            yield earliest, write


class _Window(NamedTuple):
    """The possible positions, among the writes, of a read-only call or a call of unknown outcome."""

    number: int
    after: int
    """The number of writes that must precede the call."""
    until: int
    """The number of writes that may precede it."""


MAX_BACKTRACK_WRITES = 30
"""Bounds the work at each dead end. A dead end that needs more is left to the full search."""


class _Progress(NamedTuple):
    """A checkpoint between two writes of a partly built linearization, to which the builder can backtrack."""

    state: Any
    waiting: tuple[_Window, ...] = ()
    """Read-only calls that may be placed now, in order of invocation."""
    used: int = 0
    """Bit mask of the placed writes of unknown outcome."""


class _OrderBuilder:
    """An attempt to linearize one object's calls by fitting the other calls between the writes, in log order.

    In `eager` mode, a write of unknown outcome is placed as soon as a read needs it, so that it hides no newer write.
    Early placement can make another call illegal, so at a dead end the builder backtracks and places such writes late.
    """

    def __init__(self, part: ObjectHistory, writes: Mapping[int, _IndexedWrite]) -> None:
        self._part = part
        self._writes = tuple(writes.values())
        # A write takes effect after all earlier writes were invoked, and before any later write completed.
        self._earliest_s = list(itertools.accumulate((write.invoked_s for write in self._writes), max))
        self._latest_s = list(itertools.accumulate((write.completed_s for write in reversed(self._writes)), min))[::-1]
        self._reads: dict[int, list[_Window]] = defaultdict(list)
        """Read-only calls by `after`, in order of invocation."""
        for read in self._read_windows(tuple(writes)):
            self._reads[read.after].append(read)
        self._unknown: dict[Hashable, list[_Window]] = defaultdict(list)
        """Writes of unknown outcome by `patterns_of`, in order of invocation."""
        for number in range(part.end, len(part.calls)):
            for pattern in patterns_of(part.calls[number]):
                self._unknown[pattern].append(self._window(number))
        self._progress = _Progress(part.initial)

    def _window(self, number: int) -> _Window:
        """Return the positions among the writes that real time allows for call `number`."""
        call = self._part.calls[number]
        after = bisect.bisect_left(self._latest_s, call.invoked_s)
        return _Window(number, after, until=bisect.bisect_right(self._earliest_s, call.completed_s))

    def _read_windows(self, indexes: Sequence[int]) -> Iterator[_Window]:
        """Yield the possible positions of each read-only call among the writes, whose log indexes are `indexes`.

        A call follows the writes that it observed, and those observed by calls that completed before its invocation.
        """
        calls = self._part.calls
        acknowledged = {write.number for write in self._writes if write.acknowledged}
        reads = (number for number in range(self._part.end) if number not in acknowledged)
        in_flight: list[tuple[float, int]] = []
        min_after = 0
        for number in sorted(reads, key=lambda number: calls[number].invoked_s):
            while in_flight and in_flight[0][0] < calls[number].invoked_s:
                _, completed_after = heapq.heappop(in_flight)
                min_after = max(min_after, completed_after)
            window = self._window(number)
            observed = [bisect.bisect(indexes, index) for index in observed_indexes(calls[number])]
            after = max(window.after, min_after, *observed)
            heapq.heappush(in_flight, (calls[number].completed_s, after))
            yield window._replace(after=after)

    def succeeds(self) -> bool:
        if any(read.after > read.until for reads in self._reads.values() for read in reads):
            return False
        checkpoints = [self._progress]
        for done in range(len(self._writes) + 1):
            if not self._extend(checkpoints, done, eager=True):
                del checkpoints[max(done - MAX_BACKTRACK_WRITES, 0) + 1 :]
                if not self._extend(checkpoints, done, eager=False):
                    return False
        return True

    def _extend(self, checkpoints: list[_Progress], last: int, *, eager: bool) -> bool:
        """Extend the linearization through write `last`, saving checkpoints for backtracking. Return False if stuck."""
        self._progress = checkpoints[-1]
        for done in range(len(checkpoints) - 1, last + 1):
            if not self._advance(done, eager=eager):
                return False
            checkpoints.append(self._progress)
        return True

    def _advance(self, done: int, *, eager: bool) -> bool:
        """With `done` writes linearized, add the reads that fit there, then the next write. Return False if stuck."""
        self._progress = self._progress._replace(waiting=(*self._progress.waiting, *self._reads[done]))
        while self._place_reads(done, eager=eager):
            pass
        if any(read.until <= done for read in self._progress.waiting):
            return False
        if done == len(self._writes):
            return True
        write = self._writes[done]
        if write.acknowledged:
            return self._place(write.number, done)
        return self._place_enabling_write(write.number, done)

    def _place_reads(self, done: int, *, eager: bool) -> bool:
        """Linearize the waiting read-only calls that are legal after `done` writes. Return whether there were any."""
        unplaced: list[_Window] = []
        earliest_completion_s = math.inf  # Of an unplaced call. Calls that were invoked later must wait.
        for read in self._progress.waiting:
            call = self._part.calls[read.number]
            force = eager or read.until <= done
            if call.invoked_s <= earliest_completion_s and self._place(read.number, done, force=force):
                continue
            unplaced.append(read)
            earliest_completion_s = min(earliest_completion_s, call.completed_s)
        placed_any = len(unplaced) < len(self._progress.waiting)
        self._progress = self._progress._replace(waiting=tuple(unplaced))
        return placed_any

    def _place(self, number: int, done: int, *, force: bool = True) -> bool:
        """Linearize call `number` after the first `done` writes, and return whether that was legal.

        With `force`, first linearize a write of unknown outcome if that makes the call legal.
        """
        new = self._part.step(number, self._progress.state)
        if new is not ILLEGAL:
            self._progress = self._progress._replace(state=new)
            return True
        if force and self._place_enabling_write(number, done):
            return self._place(number, done, force=False)
        return False

    def _place_enabling_write(self, number: int, done: int) -> bool:
        """Linearize a write of unknown outcome that makes call `number` legal after `done` writes, or return False."""
        step = self._part.step
        progress = self._progress
        for candidate in self._candidate_writes(number, done):
            state = step(candidate, progress.state)
            if state is not ILLEGAL and step(number, state) is not ILLEGAL:
                self._progress = progress._replace(state=state, used=progress.used | self._part.bits[candidate])
                return True
        return False

    def _candidate_writes(self, before: int, done: int) -> Iterator[int]:
        """Yield the numbers of unused unknown-outcome writes that could make call `before` legal after `done` writes.

        Among equivalent writes, only the earliest is yielded.
        """
        progress = self._progress
        calls = self._part.calls
        bits = self._part.bits
        others = (read.number for read in progress.waiting if read.number != before)
        until_s = min(calls[number].completed_s for number in (before, *others))
        for pattern in enabling_patterns(progress.state, calls[before]):
            unused = (write for write in self._unknown.get(pattern, ()) if not progress.used & bits[write.number])
            first = next(unused, None)
            if first is not None and first.after <= done and calls[first.number].invoked_s <= until_s:
                yield first.number
