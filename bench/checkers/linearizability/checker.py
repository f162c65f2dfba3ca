"""Linearizability: each call appears to take effect at one instant between its invocation and its completion.

`check_linearizable` checks any calls against any model (`bench.checkers.linearizability.models`). It partitions the
calls by object and first tries the model's `shortcut`. For the remaining parts it interleaves the searches of
`bench.checkers.linearizability.order_search`, so that a slow part or a slow search cannot hide a violation. The verdict
is UNKNOWN if the `Budget` runs out, and ERROR if the history is malformed. `bench.checkers.linearizability.calls`
applies this to a run.
"""

import math
import operator
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Any

from bench.checkers.linearizability.data_types import prepare
from bench.checkers.linearizability.models import Call, Model, compared_calls, format_value
from bench.checkers.linearizability.order_search import DeadEnd, ModelFailedError, ObjectHistory, OrderSearch
from bench.core.values import shown
from bench.core.verdict import Verdict
from faults.phrases import counted

FIRST_SLICE_STEPS = 4096
"""The searches alternate in slices. The first slice has this many steps, and each later one is twice as long."""
MAX_CALLS_SHOWN = 8
NOTE_INDENT = " " * 12


@dataclass(frozen=True)
class Budget:
    """Resource limits for a check."""

    steps: int = 2_000_000
    """Model steps, a few microseconds each."""
    in_memory: int = 1_000_000
    """Search states in memory at once, a few hundred bytes each."""
    seconds: float = math.inf
    """Measured by `clock`. A time limit makes the verdict nondeterministic."""
    clock: Callable[[], float] | None = None
    first_slice: int = FIRST_SLICE_STEPS

    def __post_init__(self) -> None:
        if self.clock is None and math.isfinite(self.seconds):
            raise ValueError("a budget with `seconds` needs a `clock`")


class Counterexample:
    """The shortest non-linearizable prefix of one object's calls. It ends with the completion of `call`."""

    def __init__(self, name: str, part: ObjectHistory, dead_end: DeadEnd) -> None:
        self.part = name
        call = part.calls[dead_end.position]
        self.call = call
        self.completed = dead_end.position + 1
        """The number of completed calls in the prefix, including `call`."""
        others = (*part.calls[: dead_end.position], *part.calls[self.completed :])
        begun = (other for other in others if other.invoked_s <= call.completed_s)
        self.overlapping = tuple(other for other in begun if not other.known or other.completed_s >= call.invoked_s)
        order, state = part.longest_order(dead_end)
        self.order = order
        """The longest legal order found without `call`."""
        self.state = state
        """The model's state after `order`."""
        self.legal_responses: list[tuple[Call, tuple[Any, ...]]] = []
        """Each read among `call` and `overlapping`, with the values that it could have returned given `order`."""
        model = part.model
        for read in (call, *self.overlapping):
            if read.known and model.read_only(read) and model.expected_response:
                self.legal_responses.append((read, self._legal_responses(read, model)))

    def _legal_responses(self, read: Call, model: Model) -> tuple[Any, ...]:
        """Return the distinct responses that the read could get at the positions in `order` that real time allows."""
        assert model.expected_response is not None
        order = list(enumerate(self.order))
        after = max((position + 1 for position, other in order if other.completed_s < read.invoked_s), default=0)
        until = min((position for position, other in order if other.invoked_s > read.completed_s), default=len(order))
        states = [model.initial]
        for call in self.order[:until]:
            states.append(model.step(states[-1], call))
        responses: list[Any] = []
        for state in states[after:]:
            response = model.expected_response(state, read)
            if response not in responses:
                responses.append(response)
        return tuple(responses)

    @property
    def summary(self) -> str:
        call = self.call
        name = call.key or self.part
        of_part = f" of {shown(name)}" if name else ""
        subject = f"{call.function}{of_part} by client {call.client}"
        return f"{subject}, completed at {call.completed_s:.4f}, cannot be linearized"

    def lines(self, describe: Callable[[Call], str] = str) -> list[str]:
        """Return the counterexample as text. `describe` turns a call into one line."""
        with self._compared():
            return list(self._lines(describe))

    def _compared(self) -> AbstractContextManager[None]:
        calls = (call for _, listed, _ in self.sections() for call in listed)
        legal = (response for _, responses in self.legal_responses for response in responses)
        return compared_calls(calls, self.state, *legal)

    def _lines(self, describe: Callable[[Call], str]) -> Iterator[str]:
        of_part = f" of {shown(self.part)}" if self.part else ""
        if self.completed == 1:
            yield f"the first completed call{of_part} cannot be linearized"
        else:
            calls = f"the first {self.completed} completed calls{of_part}"
            yield f"{calls} have no legal order; without the last one they do"
        for heading, listed, total in self.sections():
            if not listed:
                continue
            omitted = total - len(listed)
            yield f"{heading} ({omitted} more)" if omitted else heading
            for call in listed:
                yield f"  {describe(call)}"
                if note := self.note_on(call):
                    yield f"{NOTE_INDENT}{note}"
        yield f"after which the state is {format_value(self.state)}"

    def sections(self) -> Iterator[tuple[str, Sequence[Call], int]]:
        """Yield (heading, calls to show, number of calls before truncation) for each section of the report."""
        yield "cannot be linearized:", [self.call], 1
        yield "concurrent calls:", self.overlapping[:MAX_CALLS_SHOWN], len(self.overlapping)
        yield "a legal order without it ends with:", self.order[-MAX_CALLS_SHOWN:], len(self.order)

    def note_on(self, call: Call) -> str:
        """Return a note with the values that a read could legally have returned, or "" for any other call."""
        for read, responses in self.legal_responses:
            if read is call:
                with self._compared():
                    values = ", ".join(map(format_value, responses))
                return f"it could have returned {values or 'nothing'}"
        return ""


@dataclass(frozen=True)
class LinearizabilityResult:
    verdict: Verdict
    reason: str
    counterexample: Counterexample | None = None
    steps: int = 0
    involved: tuple[Call, ...] = ()
    """The calls that contradict each other, for a violation that was found without a search."""


def check_linearizable(calls: Sequence[Call], model: Model, budget: Budget | None = None) -> LinearizabilityResult:
    """Check whether the calls are linearizable under the model (Herlihy and Wing, 1990).

    An error in the model gives ERROR; KeyboardInterrupt propagates. The budget is checked only between steps, so
    the caller must interrupt a step that hangs, with `bench.core.user_code.timeouts.time_limit` in the main thread.
    """
    budget = budget or Budget()
    began_s = budget.clock() if budget.clock is not None else 0.0
    problem = why_malformed(calls, model)
    if problem:
        return LinearizabilityResult(Verdict.ERROR if calls else Verdict.UNKNOWN, problem)
    try:
        by_object = model.partition(model.resolve_unknown(calls))
        parts = {name: prepare(model, own_calls) for name, own_calls in by_object.items()}
        return _Check(parts, budget, began_s).result()
    except Exception as error:  # noqa: BLE001  A user's model, or a comparison of its states, can raise anything.
        reason = f"the model {model.name} failed: {type(error).__name__}: {error}"
        return LinearizabilityResult(Verdict.ERROR, reason)


def why_malformed(calls: Sequence[Call], model: Model) -> str | None:
    """Return why the calls are not a well-formed history for the model, or None."""
    if not calls:
        return "there is no operation to check"
    for call in calls:
        if not math.isfinite(call.invoked_s) or math.isnan(call.completed_s):
            return f"{_label(call)} has invalid times: from {call.invoked_s} to {call.completed_s}"
        if call.completed_s < call.invoked_s:
            return f"{_label(call)} was completed at {call.completed_s:g}, before it was invoked at {call.invoked_s:g}"
        if call.known and not math.isfinite(call.completed_s):
            return f"{_label(call)} has a known outcome but never completed"
        if not model.supports(call):
            return f"the model {model.name} has no operation {call.function}"
    last_calls: dict[object, Call] = {}
    for call in sorted(calls, key=operator.attrgetter("invoked_s", "completed_s")):
        previous = last_calls.get(call.client)
        if previous is not None and previous.completed_s > call.invoked_s:
            at = f"{_label(previous)} at {previous.invoked_s:g} and {call.function} at {call.invoked_s:g}"
            return f"one client has two calls in flight: {at}"
        last_calls[call.client] = call
    return None


def _label(call: Call) -> str:
    return f"{call.function} of client {call.client}"


class _OverBudgetError(Exception):
    """An exhausted budget. The message names the limit."""


class _Check:
    """One linearizability check, which searches each object's history for a legal order under a shared budget."""

    def __init__(self, parts: Mapping[str, ObjectHistory], budget: Budget, began_s: float) -> None:
        self._parts = parts
        self._undecided: dict[str, dict[OrderSearch, int]] = {}
        """The running searches of each undecided part, with their states in memory."""
        self._budget = budget
        self._began_s = began_s
        self._steps = 0

    def result(self) -> LinearizabilityResult:
        parts = self._parts.values()
        try:
            counterexample = self._search()
        except ModelFailedError as error:
            return LinearizabilityResult(Verdict.ERROR, str(error), steps=self._steps)
        except _OverBudgetError as error:
            reason = f"{error}, with {len(self._undecided)} of {len(parts)} parts undecided"
            return LinearizabilityResult(Verdict.UNKNOWN, reason, steps=self._steps)
        if counterexample is not None:
            return LinearizabilityResult(Verdict.INVALID, counterexample.summary, counterexample, self._steps)
        reason = f"{counted(sum(len(part.calls) for part in parts), 'call has', 'calls have')} a legal order"
        if len(parts) > 1:
            reason += f", checked in {len(parts)} parts"
        return LinearizabilityResult(Verdict.VALID, reason, steps=self._steps)

    def _search(self) -> Counterexample | None:
        for name, part in self._parts.items():
            # A known data type makes the search itself as fast as a shortcut.
            if type(part) is not ObjectHistory or not part.model.shortcut(part):
                self._undecided[name] = dict.fromkeys(part.searches(), 0)
            self._steps += part.take_steps()
        slice_steps = self._budget.first_slice
        while self._undecided:
            for name in tuple(self._undecided):
                try:
                    self._run_slices(name, slice_steps)
                except StopIteration as ended:
                    if ended.value is not None:
                        return Counterexample(name, self._parts[name], ended.value)
                    del self._undecided[name]
                finally:
                    self._steps += self._parts[name].take_steps()
            slice_steps *= 2
        return None

    def _run_slices(self, name: str, slice_steps: int) -> None:
        """Run each search of object `name` for `slice_steps`. A finished one raises StopIteration with its result."""
        searches = self._undecided[name]
        for search in tuple(searches):
            slice_end = self._steps + slice_steps
            while self._steps < slice_end and search in searches:
                searches[search] = next(search)
                self._steps += self._parts[name].take_steps()
                self._enforce_budget(searches)

    def _enforce_budget(self, searches: dict[OrderSearch, int]) -> None:
        """Raise _OverBudgetError if steps, time or memory run out. To free memory, first drop the largest search."""
        budget = self._budget
        if self._steps > budget.steps:
            raise _OverBudgetError(f"not decided within {budget.steps:,} steps")
        if budget.clock is not None and budget.clock() - self._began_s > budget.seconds:
            raise _OverBudgetError(f"not decided within {budget.seconds:g} s")
        in_memory = sum(sum(of_part.values()) for of_part in self._undecided.values())
        if in_memory > budget.in_memory:
            largest = max(searches, key=lambda search: searches[search])
            del searches[largest]
            if not searches:
                raise _OverBudgetError(f"not decided with {budget.in_memory:,} search states in memory")
