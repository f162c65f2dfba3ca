"""Conversion of a run's operations to the linearizability checker's calls, and of its verdict to a `CheckResult`."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial

from bench.checkers.linearizability.checker import Budget, check_linearizable
from bench.checkers.linearizability.models import Call, Model
from bench.core.operations import Access, Operation, Outcome
from bench.core.text import phrases
from bench.core.text.event_listing import line
from bench.core.verdict import UNDECIDED, CheckResult, OperationRef, Verdict

BUDGET = Budget(steps=500_000, in_memory=300_000)
"""A few seconds at most. A typical run needs milliseconds."""
STEPS_PER_CALL = 10
"""Added to the budget, because a long run can have a million calls."""


def violation(check: str, reason: str, *operations: Operation) -> CheckResult:
    """Return an INVALID result of `check` that cites the operations. The last operation contradicts the others."""
    details = tuple(line(operation, operations) for operation in operations)
    return CheckResult(check, Verdict.INVALID, reason, operations[-1].completed_s, details).citing(*operations)


def as_calls(operations: Iterable[Operation], duplicated: Callable[[Operation], bool] | None = None) -> Iterator[Call]:
    """Yield a call for each linearizable read that succeeded, and for each write that took effect or may have.

    A write that the state machine refused has observed the state, and gets the response False. A write that the network
    may have `duplicated` adds a second call of unknown outcome. A call's value is the only argument, or else all.
    """
    for op in operations:
        is_write = op.request.access is Access.WRITE
        is_observed_read = op.request.access is Access.LINEARIZABLE_READ and op.ok
        if not is_write and not is_observed_read:
            continue
        call = _as_call(op)
        if op.is_final or not call.known:
            yield call
        if is_write and duplicated is not None and duplicated(op):
            yield call._replace(client=("again", op.client, op.invoked_s), response=None, known=False, version=None)


def _as_call(op: Operation) -> Call:
    arguments = op.request.arguments
    value = arguments[0] if len(arguments) == 1 else (arguments or None)
    response = False if op.outcome is Outcome.FAILED else op.response.result
    known = op.outcome is not Outcome.UNKNOWN
    return Call(
        op.client,
        op.request.function,
        value,
        response,
        op.invoked_s,
        op.completed_s,
        known=known,
        version=op.response.modify_index,
        source=op,
    )


def describe_call(call: Call, cited: Iterable[Operation] = ()) -> str:
    """Format a call as one line, in the format of a run's history if it comes from a run."""
    return str(call) if call.source is None else line(call.source, cited)


def check_calls(check: str, calls: Sequence[Call], model: Model) -> CheckResult:
    """Check that a run's calls are linearizable. The result is named `check`, and cites any counterexample."""
    if not calls:
        return CheckResult(check, Verdict.UNKNOWN, "the history has no write or linearizable read")
    budget = replace(BUDGET, steps=BUDGET.steps + STEPS_PER_CALL * len(calls))
    result = check_linearizable(calls, model, budget)
    found = result.counterexample
    if found is None:
        rule = UNDECIDED if result.verdict is Verdict.UNKNOWN else ""
        return CheckResult(check, result.verdict, result.reason, rule=rule)
    wrong = found.call.source
    shown = [call for _, section, _ in found.sections() for call in section]
    with phrases.compared(call.source for call in shown):
        request = wrong.request.describe()
        response = phrases.outcome(wrong.response, with_result=True)
    reason = f"not linearizable: no order of the calls lets {wrong.node} respond to {request} with: {response}"
    involved = (*found.order[-1:], *found.overlapping, found.call)
    check_result = violation(check, reason, *(call.source for call in involved))
    shown.reverse()  # The call with the wrong response is cited last.
    cited = tuple(OperationRef(call.source.client, call.invoked_s, found.note_on(call)) for call in shown)
    details = found.lines(partial(describe_call, cited=[call.source for call in shown]))
    return replace(check_result, at_s=found.call.completed_s, details=tuple(details), operations=cited)
