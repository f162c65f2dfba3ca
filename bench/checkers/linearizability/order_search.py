"""Two searches for a linearization of the calls on one object.

Both go through the completions in time order and linearize a call only when a completion forces it ("just in time":
Lowe, "Testing for linearizability", 2017). Between completions only the *configuration* matters: the model's state,
the open calls already linearized, and the calls of unknown outcome already used.

* `depth_first` follows the first legal order and caches dead ends (Wing and Gong, "Testing and Verifying Concurrent
  Objects", 1993, with Lowe's cache). It is fast if many orders are legal.
* `breadth_first` advances all configurations together. It keeps only minimal sets of used unknown calls, which leave
  the most options. It is fast if many outcomes are unknown.

Neither is always fast (the problem is NP-complete: Gibbons and Korach, "Testing Shared Memories", 1997), so the
caller interleaves them. Each yields its number of configurations in memory, and returns None or a `DeadEnd`.

Three pruning rules save most of the work without changing the result. A read-only call is linearized as soon as it
is legal. An unknown call that would change nothing is skipped. Identical unknown calls are used in order of
invocation. `bench.checkers.linearizability.data_types` prunes much more for the built-in models.

The completion that eliminates the last configuration ends the shortest illegal prefix, so a counterexample needs no
second search.
"""

import heapq
import operator
import traceback
from bisect import insort
from collections import deque
from collections.abc import Callable, Generator, Hashable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, NamedTuple

from bench.checkers.linearizability.models import ILLEGAL, Call, Model

STEPS_PER_YIELD = 256
"""A search yields after this many model steps, so that the caller can check the budget and run another search."""
_BY_COMPLETION = operator.attrgetter("completed_s", "invoked_s")


class ModelFailedError(Exception):
    """An exception in the model. The message names the error and the call."""


LegalOrder = tuple[int, int, Any]
"""A linked list of calls: its length, the number of the last call, and the preceding order."""
EMPTY_ORDER: LegalOrder = (0, -1, None)
Configuration = tuple[int, int, Any, LegalOrder]
"""The mask of linearized open calls, the mask of used unknown calls, the state, and an order that reaches it."""


class DeadEnd(NamedTuple):
    """The result of a failed search: the call that cannot be linearized, and the longest legal order before it."""

    position: int
    order: LegalOrder
    """The longest legal order found that includes all calls completed before that call."""
    state: Any


OrderSearch = Generator[int, None, DeadEnd | None]


class _Completion(NamedTuple):
    """The candidates to linearize just before one call completes, as indexes into the object's list of calls."""

    bit: int
    """The completing call's bit in the mask of open calls."""
    in_flight: tuple[int, ...]
    reads_in_flight: tuple[int, ...]
    unknown: range


class _Completions(dict[int, _Completion]):
    """The completions by position, computed when a search first reaches them.

    All of them together grow with the square of the concurrency, which a search that ends early need not pay for.
    """

    def __init__(self, part: "ObjectHistory") -> None:
        self._remaining = self._generate(part.calls, part.end, part.bits, part.model)

    def __missing__(self, position: int) -> _Completion:
        while len(self) <= position:
            self[len(self)] = next(self._remaining)
        return self[position]

    @staticmethod
    def _generate(calls: Sequence[Call], end: int, bits: list[int], model: Model) -> Iterator[_Completion]:
        """Yield the calls in flight at each completion, and give each call of known outcome its bit in search masks.

        An invocation at the instant of a completion counts as earlier. The completing call is listed first, then the
        others by latest completion. That saved 90% of the steps in histories of 50 clients.
        """
        arriving = sorted(range(end), key=lambda number: calls[number].invoked_s, reverse=True)
        in_flight: list[int] = []
        free = list(range(end))  # A heap of the bit positions that no open call has. Reusing them keeps masks small.
        available = end
        is_read_only = [model.read_only(call) for call in calls[:end]]
        for position in range(end):
            now_s = calls[position].completed_s
            while arriving and calls[arriving[-1]].invoked_s <= now_s:
                number = arriving.pop()
                insort(in_flight, number)
                bits[number] = 1 << heapq.heappop(free)
            while available < len(calls) and calls[available].invoked_s <= now_s:
                available += 1
            reads = tuple(number for number in in_flight if is_read_only[number])
            yield _Completion(bits[position], (position, *reversed(in_flight[1:])), reads, range(end, available))
            in_flight.remove(position)
            heapq.heappush(free, bits[position].bit_length() - 1)


class ObjectHistory:
    """The calls on one object, prepared for a search.

    Known calls are numbered first, in order of completion. Unknown calls follow in order of invocation.
    """

    def __init__(self, model: Model, calls: Sequence[Call]) -> None:
        self.model = model
        self.initial: Any = model.initial
        known = sorted((call for call in calls if call.known), key=_BY_COMPLETION)
        unknown = (call for call in calls if not call.known and not model.read_only(call))
        self.calls = [*known, *sorted(unknown, key=lambda call: call.invoked_s)]
        self.end = len(known)
        self.steps = 0
        self.illegal_at: int | None = None
        """A completion that no order gets past, once a search has proved that. Another that reaches it can stop."""

    def searches(self) -> list[OrderSearch]:
        """Return the searches to interleave. The first that ends decides."""
        return [depth_first(self), breadth_first(self)]

    @cached_property
    def bits(self) -> list[int]:
        """Each call's bit in the mask of used unknown calls or of open calls.

        A call of known outcome has 0 until a search has reached one of the `completions` at which it is in flight.
        """
        return [0] * self.end + [1 << number for number in range(len(self.calls) - self.end)]

    @cached_property
    def completions(self) -> Mapping[int, _Completion]:
        return _Completions(self)

    @cached_property
    def predecessors(self) -> list[int]:
        """For each unknown call, the bit of the previous identical call, or 0."""
        last_bit: dict[Hashable, int] = {}
        predecessors = [0] * len(self.calls)
        for number in range(self.end, len(self.calls)):
            call = self.calls[number]
            signature = (call.function, call.key, call.value if _is_hashable(call.value) else number)
            predecessors[number] = last_bit.get(signature, 0)
            last_bit[signature] = self.bits[number]
        return predecessors

    def step(self, number: int, state: Any) -> Any:
        """Return the state after `calls[number]`, or ILLEGAL. Raises ModelFailedError if the model raises."""
        self.steps += 1
        try:
            new = self.model.step(state, self.calls[number])
            hash(new)
        # A model that calls sys.exit() has failed too.
        except (Exception, SystemExit) as error:
            call = self.calls[number]
            frames = traceback.extract_tb(error.__traceback__)[1:]
            cause = f"{type(error).__name__}: {error}" if str(error) else type(error).__name__
            where = f" (in {frames[0].filename.rpartition('/')[2]}:{frames[0].lineno})" if frames else ""
            raise ModelFailedError(
                f"the model {self.model.name} failed at {call.function} of client {call.client}: {cause}{where}"
            ) from error
        return new

    def take_steps(self) -> int:
        """Return and reset the count of model steps, so that the caller can charge them to the check's budget."""
        steps = self.steps
        self.steps = 0
        return steps

    def linearize_reads(self, position: int, mask: int, state: Any, order: LegalOrder) -> tuple[int, LegalOrder]:
        """Linearize the read-only calls that are legal in `state` and in flight when call `position` completes.

        Return the extended `mask` and `order`. `mask` has a bit for each in-flight call that is already linearized.
        """
        for number in self.completions[position].reads_in_flight:
            if not mask & self.bits[number] and self.step(number, state) == state:
                mask |= self.bits[number]
                order = (order[0] + 1, number, order)
        return mask, order

    def children(self, position: int, mask: int, used: int, state: Any, order: LegalOrder) -> Iterator[Configuration]:
        """Yield the search states reached by linearizing one more call before call `position` completes.

        The other arguments are the fields of the current `Configuration`.
        """
        for number in self.completions[position].in_flight:
            bit = self.bits[number]
            if mask & bit:
                continue
            new = self.step(number, state)
            if new is not ILLEGAL:
                yield mask | bit, used, new, (order[0] + 1, number, order)
        for number in self.completions[position].unknown:
            bit = self.bits[number]
            if used & bit or self.predecessors[number] & ~used:
                continue
            new = self.step(number, state)
            if new is not ILLEGAL and new != state:
                yield mask, used | bit, new, (order[0] + 1, number, order)

    def numbers_in(self, order: LegalOrder) -> list[int]:
        numbers: list[int] = []
        while order[0]:
            _, number, order = order
            numbers.append(number)
        return numbers[::-1]

    def longest_order(self, dead_end: DeadEnd) -> tuple[tuple[Call, ...], Any]:
        """Return the calls in the dead end's legal order, and the model's state after them."""
        return tuple(self.calls[number] for number in self.numbers_in(dead_end.order)), dead_end.state


def _is_hashable(value: object) -> bool:
    try:
        hash(value)
    except TypeError:
        return False
    return True


def depth_first(part: ObjectHistory) -> OrderSearch:
    """Search for a linearization by backtracking. Yield the memory use, and return None on success or a `DeadEnd`."""
    visited: set[tuple[int, int, int, Any]] = set()
    end = part.end
    farthest = DeadEnd(0, EMPTY_ORDER, part.initial)
    stack: list[tuple[int, Iterator[Configuration]]] = [(0, iter([(0, 0, part.initial, EMPTY_ORDER)]))]
    while stack:
        if part.steps >= STEPS_PER_YIELD:
            yield len(visited) + len(stack)
            if farthest.position == part.illegal_at:
                break
        position, children = stack[-1]
        child = next(children, None)
        if child is None:
            stack.pop()
            continue
        mask, used, state, order = child
        while position < end:
            if not mask & part.bits[position]:
                mask, order = part.linearize_reads(position, mask, state, order)
                if not mask & part.bits[position]:
                    break
            mask ^= part.bits[position]
            position += 1
        else:
            return None
        if (position, order[0]) > (farthest.position, farthest.order[0]):
            farthest = DeadEnd(position, order, state)
        if (position, mask, used, state) not in visited:
            visited.add((position, mask, used, state))
            stack.append((position, part.children(position, mask, used, state, order)))
    return farthest


Frontier = dict[tuple[Any, int], dict[int, LegalOrder]]
"""Per state and mask of open calls: the minimal masks of unknown calls that reach it, each with an order."""


def breadth_first(part: ObjectHistory) -> OrderSearch:
    """Search for a linearization along all orders at once. Yield memory use; return None if found, else a `DeadEnd`."""
    return _sweep(part, _keep_minimal)


def between_bounds(part: ObjectHistory) -> OrderSearch:
    """Search as `breadth_first` does, but first try two approximations whose cost does not grow with unknown calls.

    The first keeps only one set of used unknown calls, so any order that it finds is legal. The second may use an
    unknown call repeatedly, so any prefix that it rejects is illegal. If both stop at one completion, that is exact.
    """
    if part.end < len(part.calls):
        lower = yield from _sweep(part, _keep_smallest)
        if lower is None:
            return None
        upper = yield from _sweep(part, _keep_minimal, reuses_unknown=True)
        part.illegal_at = None if upper is None else upper.position
        if lower.position == part.illegal_at:
            return lower
    return (yield from breadth_first(part))


_Keep = Callable[[Frontier, tuple[Any, int], int, LegalOrder], bool]


def _sweep(part: ObjectHistory, keep: _Keep, *, reuses_unknown: bool = False) -> OrderSearch:
    """Advance the configurations that `keep` accepts through all completions."""
    frontier: Frontier = {(part.initial, 0): {0: EMPTY_ORDER}}
    for position in range(part.end):
        bit = part.completions[position].bit
        next_frontier: Frontier = {}
        visited: Frontier = {}
        kept = len(frontier)
        farthest = DeadEnd(position, EMPTY_ORDER, part.initial)
        waiting = deque(
            (mask, used, state, order) for (state, mask), orders in frontier.items() for used, order in orders.items()
        )
        while waiting:
            if part.steps >= STEPS_PER_YIELD:
                yield kept + len(waiting)
            mask, used, state, order = waiting.popleft()
            if reuses_unknown:
                used = 0
            if not mask & bit:
                mask, order = part.linearize_reads(position, mask, state, order)
            if mask & bit:
                keep(next_frontier, (state, mask ^ bit), used, order)
            elif keep(visited, (state, mask), used, order):
                kept += 1
                if order[0] >= farthest.order[0]:
                    farthest = DeadEnd(position, order, state)
                waiting.extend(part.children(position, mask, used, state, order))
        if not next_frontier:
            return farthest
        frontier = next_frontier
    return None


def _keep_minimal(frontier: Frontier, key: tuple[Any, int], used: int, order: LegalOrder) -> bool:
    """Add a partial linearization to `frontier` and return True, unless an entry for `key` makes it redundant.

    `used` is the bit mask of its calls of unknown outcome. An order that uses only a subset leaves more options open.
    """
    orders = frontier.setdefault(key, {})
    if any(fewer & ~used == 0 for fewer in orders):
        return False
    for more in [more for more in orders if used & ~more == 0]:
        del orders[more]
    orders[used] = order
    return True


def _keep_smallest(frontier: Frontier, key: tuple[Any, int], used: int, order: LegalOrder) -> bool:
    """Make a partial linearization the only entry for `key` and return True, if it uses the fewest unknown calls."""
    for other in frontier.get(key, ()):
        if other.bit_count() <= used.bit_count():
            return False
    frontier[key] = {used: order}
    return True
