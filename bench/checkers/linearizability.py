"""Linearizability: each call appears to take effect at one instant between its invocation and its completion.

`check_linearizable` checks any calls against any model (`bench.checkers.models`). It partitions the calls by object
and first tries the order that log indexes suggest (`bench.checkers.log_order`). For the remaining parts it
interleaves both searches of `bench.checkers.order_search`, so that a slow part or a slow search cannot hide a
violation. The verdict is UNKNOWN if the `Budget` runs out or the history is malformed.

`linearizable` applies this to a run. `stale_reads_were_written` checks the weaker guarantee of stale reads.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from bench.checkers.calls import calls_of
from bench.checkers.clocks import fresh_reads
from bench.checkers.fault_coverage import duplicated_writes
from bench.checkers.log_order import linearizes_in_log_order
from bench.checkers.models import MODELS, READS, Call, Model, Refused, first_unsupported, kv
from bench.checkers.models.keys import ITEMS
from bench.checkers.order_search import Cost, ModelFailedError, Part, Search, Stuck, breadth_first, depth_first
from bench.checkers.stable_storage import assumes_stable_storage
from bench.checkers.values import text
from bench.core import phrases
from bench.core.evidence import Evidence
from bench.core.operations import Cas, Freshness, Get, Operation, Outcome, Put
from bench.core.timeline import line
from bench.core.verdict import Cited, Finding, Verdict

FIRST_TURN_STEPS = 4096
"""Steps in a search's first turn. Each further turn is twice as long."""
MAX_CALLS_SHOWN = 8
NOTE_INDENT = " " * 12
MAX_STATE_CHARS = 200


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

    def __post_init__(self) -> None:
        if self.clock is None and math.isfinite(self.seconds):
            raise ValueError("a budget with `seconds` needs a `clock`")


@dataclass(frozen=True)
class Counterexample:
    """The shortest non-linearizable prefix of one object's calls. It ends with the completion of `call`."""

    part: str
    call: Call
    completed: int
    """The number of completed calls in the prefix, including `call`."""
    overlapping: tuple[Call, ...]
    """The calls concurrent with `call`."""
    order: tuple[Call, ...]
    """The longest legal order found without `call`."""
    state: Any
    """The model's state after `order`."""
    legal_responses: tuple[tuple[Call, tuple[Any, ...]], ...] = ()
    """Each read among `call` and `overlapping`, with the values that it could have returned given `order`."""

    def lines(self) -> Iterator[str]:
        of_key = f" of {phrases.short(self.part)}" if self.part else ""
        yield f"the first {self.completed} completed calls{of_key} have no legal order; without the last one they do"
        yield "cannot be linearized:"
        yield from self._call_lines(self.call)
        yield from self._section(
            "concurrent calls:", self.overlapping[:MAX_CALLS_SHOWN], len(self.overlapping) - MAX_CALLS_SHOWN
        )
        yield from self._section(
            "a legal order without it ends with:", self.order[-MAX_CALLS_SHOWN:], len(self.order) - MAX_CALLS_SHOWN
        )
        yield f"after which the state is {_format_value(self.state)}"

    def _section(self, heading: str, calls: Sequence[Call], more: int) -> Iterator[str]:
        if calls:
            yield f"{heading}{f' ({more} more)' if more > 0 else ''}"
        for call in calls:
            yield from self._call_lines(call)

    def _call_lines(self, call: Call) -> Iterator[str]:
        yield f"  {format_call(call)}"
        if note := self._legal_responses_note(call):
            yield f"{NOTE_INDENT}{note}"

    def _legal_responses_note(self, call: Call) -> str:
        seen = next((seen for other, seen in self.legal_responses if other is call), None)
        return "" if seen is None else f"it could have returned {', '.join(map(_format_value, seen)) or 'nothing'}"

    def cited(self) -> Iterator[Cited]:
        """Yield the operations that `lines` shows, each with the responses that would have been legal."""
        for call in (self.call, *self.overlapping[:MAX_CALLS_SHOWN], *self.order[-MAX_CALLS_SHOWN:]):
            if call.source is not None:
                yield Cited(call.source.client, call.source.invoked_s, self._legal_responses_note(call))


@dataclass(frozen=True)
class LinearizabilityResult:
    verdict: Verdict
    reason: str
    parts: Mapping[str, int] = field(default_factory=dict)
    """The number of calls in each part."""
    counterexample: Counterexample | None = None
    steps: int = 0


def _format_value(state: Any) -> str:
    try:
        shown = text(state)
        return shown if len(shown) <= MAX_STATE_CHARS else f"{shown[:MAX_STATE_CHARS]}... ({len(shown)} characters)"
    except Exception as error:  # noqa: BLE001  A user's state can raise anything.
        return f"unprintable: {type(error).__name__}"


def format_call(call: Call) -> str:
    """Format a call as one line, in the format of a run's history if it comes from a run."""
    if call.source is not None:
        return line(call.source)
    of_key = f" {call.key}" if call.key is not None else ""
    value = (
        f"{of_key and ' ='} {_format_value(call.value)}"
        if call.value is not None or call.function in ("write", "put")
        else ""
    )
    return f"{call.invoked_s:9.4f}  client {call.client} {call.function}{of_key}{value}: {_outcome(call)}"


def _outcome(call: Call) -> str:
    if not call.known:
        return "unknown"
    outcome, index = "ok", call.response
    if isinstance(call.response, Refused):
        outcome, index = "refused", call.response.actual_index
    elif call.function == "cas":
        outcome, index = "refused" if call.response is False else "ok", None
    elif call.function in READS or (call.response is not None and call.function not in ITEMS):
        outcome, index = f"returned {_format_value(call.response)}", call.read_index
    return f"{outcome}{'' if index is None else f' at index {index}'}, completed at {call.completed_s:.4f}"


def check_linearizable(calls: Sequence[Call], model: Model, budget: Budget | None = None) -> LinearizabilityResult:
    """Check whether the calls are linearizable under the model (Herlihy and Wing, 1990).

    An error in the model gives UNKNOWN; KeyboardInterrupt propagates. The budget is checked only between steps, so
    the caller must interrupt a step that hangs, with `bench.core.timeouts.time_limit` in the main thread.
    """
    problem = why_malformed(calls, model)
    if problem:
        return LinearizabilityResult(Verdict.UNKNOWN, problem)
    try:
        parts = {
            name: Part(model, part_calls) for name, part_calls in model.partition(model.resolve_unknown(calls)).items()
        }
        return _Check(parts, budget or Budget(), model).result()
    except Exception as error:  # noqa: BLE001  A user's model, or a comparison of its states, can raise anything.
        return LinearizabilityResult(Verdict.UNKNOWN, f"the model {model.name} failed: {type(error).__name__}: {error}")


def why_malformed(calls: Sequence[Call], model: Model) -> str:
    """Return why the calls are not a well-formed history for the model, or an empty string."""
    if not calls:
        return "there is no operation to check"
    for call in calls:
        if not math.isfinite(call.invoked_s) or math.isnan(call.completed_s):
            return f"{_label(call)} has invalid times: from {call.invoked_s} to {call.completed_s}"
        if call.completed_s < call.invoked_s:
            return f"{_label(call)} was completed at {call.completed_s:g}, before it was invoked at {call.invoked_s:g}"
        if call.known and not math.isfinite(call.completed_s):
            return f"{_label(call)} has a known outcome but never completed"
    unsupported = first_unsupported(model, calls)
    if unsupported is not None:
        suitable = " or ".join(name for name, other in MODELS.items() if first_unsupported(other, calls) is None)
        advice = f"use the model {suitable}" if suitable else "no built-in model supports this history"
        return f"the model {model.name} has no operation {unsupported.function}: {advice}"
    last_calls: dict[object, Call] = {}
    for call in sorted(calls, key=lambda call: (call.invoked_s, call.completed_s)):
        previous = last_calls.get(call.client)
        if previous is not None and previous.completed_s > call.invoked_s:
            at = f"{_label(previous)} at {previous.invoked_s:g} and {call.function} at {call.invoked_s:g}"
            return f"one client has two calls in flight: {at}"
        last_calls[call.client] = call
    return ""


def _label(call: Call) -> str:
    return f"{call.function} of client {call.client}"


class _OverBudgetError(Exception):
    """An exhausted budget. The message names the limit."""


class _PartSearches:
    """A part, with its running searches and their memory use."""

    def __init__(self, part: Part) -> None:
        self.part = part
        self.in_memory: dict[Search, int] = {depth_first(part): 0, breadth_first(part): 0}


class _Check:
    def __init__(self, parts: Mapping[str, Part], budget: Budget, model: Model) -> None:
        self._sizes = {name: len(part.calls) for name, part in parts.items()}
        self._undecided = {name: _PartSearches(part) for name, part in parts.items()}
        self._budget = budget
        self._model = model
        self._began_s = budget.clock() if budget.clock is not None else 0.0
        self._steps = 0

    def result(self) -> LinearizabilityResult:
        try:
            counterexample = self._search()
        except ModelFailedError as error:
            return LinearizabilityResult(Verdict.UNKNOWN, str(error), self._sizes, None, self._steps)
        except _OverBudgetError as error:
            undecided = f"{len(self._undecided)} of {len(self._sizes)} parts undecided"
            return LinearizabilityResult(Verdict.UNKNOWN, f"{error}, with {undecided}", self._sizes, None, self._steps)
        count = sum(self._sizes.values())
        if counterexample is None:
            keys = f", checked in {len(self._sizes)} parts" if len(self._sizes) > 1 else ""
            calls = "1 call has" if count == 1 else f"{count} calls have"
            return LinearizabilityResult(Verdict.VALID, f"{calls} a legal order{keys}", self._sizes, None, self._steps)
        key = counterexample.call.key or counterexample.part
        of_key = f" of {phrases.short(key)}" if key else ""
        call = counterexample.call
        reason = f"{call.function}{of_key} by client {call.client}, completed at {call.completed_s:.4f}, "
        return LinearizabilityResult(
            Verdict.INVALID, f"{reason}cannot be linearized", self._sizes, counterexample, self._steps
        )

    def _search(self) -> Counterexample | None:
        self._try_log_order()
        turn = FIRST_TURN_STEPS
        while self._undecided:
            for name, searches in tuple(self._undecided.items()):
                decided, stuck = self._run_turns(searches, turn)
                if stuck is not None:
                    return _counterexample(name, searches.part, stuck, self._model)
                if decided:
                    del self._undecided[name]
            turn *= 2
        return None

    def _try_log_order(self) -> None:
        """Drop the parts for which the log indexes lead to a legal order."""
        for name, searches in tuple(self._undecided.items()):
            if linearizes_in_log_order(searches.part, self._model):
                del self._undecided[name]
            self._steps += searches.part.take_cost(0).steps

    def _run_turns(self, searches: _PartSearches, turn: int) -> tuple[bool, Stuck | None]:
        """Give each search one turn. Return whether one finished, and where it got stuck if there is no order."""
        for search in tuple(searches.in_memory):
            left = turn
            try:
                while left > 0:
                    spent = next(search)
                    left -= spent.steps
                    searches.in_memory[search] = spent.in_memory
                    self._spend(spent, searches)
                    if search not in searches.in_memory:
                        break
            except StopIteration as ended:
                self._steps += searches.part.take_cost(0).steps
                return True, ended.value
            self._steps += searches.part.take_cost(0).steps
        return False, None

    def _spend(self, spent: Cost, searches: _PartSearches) -> None:
        """Charge the budget, or raise _OverBudgetError. If memory runs out, first drop this part's larger search."""
        budget = self._budget
        self._steps += spent.steps
        if self._steps > budget.steps:
            raise _OverBudgetError(f"not decided within {budget.steps:,} steps")
        if budget.clock is not None and budget.clock() - self._began_s > budget.seconds:
            raise _OverBudgetError(f"not decided within {budget.seconds:g} s")
        if sum(sum(each.in_memory.values()) for each in self._undecided.values()) > budget.in_memory:
            del searches.in_memory[max(searches.in_memory, key=lambda search: searches.in_memory[search])]
            if not searches.in_memory:
                raise _OverBudgetError(f"not decided with {budget.in_memory:,} search states in memory")


def _counterexample(name: str, part: Part, stuck: Stuck, model: Model) -> Counterexample:
    call = part.calls[stuck.position]
    overlapping = tuple(
        other
        for number, other in enumerate(part.calls)
        if number != stuck.position
        and other.invoked_s <= call.completed_s
        and (not other.known or other.completed_s >= call.invoked_s)
    )
    order = part.in_order(stuck.order)
    reads = [
        read
        for read in (call, *overlapping)
        if model.expected_response is not None and read.known and model.read_only(read)
    ]
    legal_responses = tuple((read, _legal_responses(read, order, model)) for read in reads)
    return Counterexample(name, call, stuck.position + 1, overlapping, order, stuck.state, legal_responses)


def _legal_responses(call: Call, order: Sequence[Call], model: Model) -> tuple[Any, ...]:
    """Return the distinct responses that the call could get at the positions in `order` that real time allows."""
    after = max((position for position, other in enumerate(order, 1) if other.completed_s < call.invoked_s), default=0)
    until = min(
        (position for position, other in enumerate(order) if other.invoked_s > call.completed_s), default=len(order)
    )
    states = [model.initial]
    for other in order:
        states.append(model.step(states[-1], other))
    assert model.expected_response is not None
    responses: list[Any] = []
    for state in states[after : until + 1]:
        if (seen := model.expected_response(state, call)) not in responses:
            responses.append(seen)
    return tuple(responses)


# Checks of a run

CHECK = "linearizable"
BUDGET = Budget(steps=500_000, in_memory=300_000)
"""A few seconds at most. A typical run needs milliseconds."""
STEPS_PER_CALL = 10
"""Added to the budget, because a long run can have a million calls."""


@assumes_stable_storage
def linearizable(evidence: Evidence) -> Finding:
    """Check that writes and fresh reads are linearizable, with the writes in log order."""
    fresh = fresh_reads(evidence)
    calls = list(calls_of(evidence.history, fresh, duplicated_writes(evidence)))
    if not calls:
        return Finding(CHECK, Verdict.UNKNOWN, "the history has no write or fresh read")
    if inversion := _out_of_log_order(kv.resolve_unknown(calls)):
        lower, higher = inversion
        reason = f"index {higher.response} was acknowledged at {higher.completed_s:.4f}, and index {lower.response} "
        reason += f"belongs to a write invoked at {lower.invoked_s:.4f}"
        return _violation(reason, (higher, lower), (format_call(higher), format_call(lower)))
    checked = check_linearizable(calls, kv, replace(BUDGET, steps=BUDGET.steps + STEPS_PER_CALL * len(calls)))
    counterexample = checked.counterexample
    if counterexample is None:
        return Finding(CHECK, checked.verdict, checked.reason)
    violation = _violation(
        checked.reason,
        (*counterexample.order[-1:], *counterexample.overlapping, counterexample.call),
        tuple(counterexample.lines()),
    )
    return replace(violation, operations=tuple(counterexample.cited()))


def _violation(reason: str, calls: Sequence[Call], details: tuple[str, ...]) -> Finding:
    """Return an INVALID finding. The last of `calls` is the one that contradicts the others."""
    finding = Finding(CHECK, Verdict.INVALID, reason, calls[-1].completed_s, details)
    return finding.about(*(call.source for call in calls if call.source is not None))


def _out_of_log_order(calls: Sequence[Call]) -> tuple[Call, Call] | None:
    """Find two writes, of any keys, whose log indexes contradict their real-time order.

    The write that was invoked later comes first in the result.
    """
    writes = [call for call in calls if call.known and isinstance(call.response, int) and call.function != "get"]
    done = sorted(writes, key=lambda call: call.completed_s)
    highest, number = None, 0
    for call in sorted(writes, key=lambda call: call.invoked_s):
        while number < len(done) and done[number].completed_s < call.invoked_s:
            highest = done[number] if highest is None or done[number].response > highest.response else highest
            number += 1
        if highest is not None and call.response <= highest.response:
            return call, highest
    return None


def stale_reads_were_written(evidence: Evidence) -> Finding:
    """Check that each stale read returns the value of a write that was invoked before the read completed."""
    check = "stale_reads_were_written"
    duplicated = duplicated_writes(evidence)
    written: dict[tuple[str, str], float] = {}
    reads: list[tuple[str, Operation]] = []
    for part in evidence.single_key_operations:
        match part.request:
            case Get(key=key, freshness=Freshness.STALE) if part.outcome is Outcome.OK:
                reads.append((key, part))
            case Put(key=key, value=value) | Cas(key=key, value=value):
                if part.outcome is not Outcome.FAILED or duplicated(part):
                    written[key, value] = min(part.invoked_s, written.get((key, value), math.inf))
    for key, read in reads:
        written_s = -math.inf if read.value is None else written.get((key, read.value), math.inf)
        if written_s > read.completed_s:
            why = "no client wrote" if math.isinf(written_s) else f"was not written until {written_s:.4f}"
            observation = f"{read.node} read {key} = {phrases.short(read.value or '')!r} at {read.completed_s:.4f}"
            return Finding(
                check, Verdict.INVALID, f"{observation}, which {why}", read.completed_s, (line(read),)
            ).about(read)
    return Finding(check, Verdict.VALID, f"{phrases.counted(len(reads), 'stale read')}, none of an unwritten value")
