"""Custom workloads: a generator plus a model or a check, defined in the client file (docs/guides/workloads.md)."""

import random
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from bench.checkers.linearizability.calls import as_calls, check_calls
from bench.checkers.linearizability.models import Model, as_model
from bench.core.checker import of_user
from bench.core.evidence import Evidence
from bench.core.operations import Invoke, Operation, Request
from bench.core.verdict import Check, CheckResult, Verdict
from bench.core.workload import OpGenerator, Workload, each_served
from faults.arguments import converts_arguments
from faults.errors import UserError

OWN = "own"
OWN_CHECK = "check"
PROBE_KEY = re.compile(r"end(-\d+)?|probe-\d+-\d+")
"""The keys that the recovery phase writes and reads. A user's model has no rule for those requests."""


@converts_arguments
def linearizable_as(model: Model | type) -> Check:
    """Return a check that the whole history is linearizable under `model` (docs/guides/workloads.md).

    `model` is a `Model`, or a class with two methods. ``init()`` returns the initial state, which must be hashable.
    ``step(state, call)`` returns the state after the call, or `ILLEGAL` if the call's response is impossible in that
    state. A call has a `function`, a `value` (its argument, or a tuple of several) and a `response`. If ``call.known``
    is false, ignore the response, and return the effect that the call would have.

    The check is named ``follows_model``. It reports INVALID if no order of the calls is legal, and UNKNOWN if the
    search for an order exceeds its budget.

    Example::

        class Counter:
            def init(self):
                return 0

            def step(self, total, call):
                if call.function == "add":
                    return total + call.value
                return total if not call.known or call.response == total else ILLEGAL

        @pytest.mark.cluster(system="mydb.toml", checks=[linearizable_as(Counter)])
        def test_counter(cluster): ...
    """

    def follows_model(evidence: Evidence) -> CheckResult:
        history = (op for op in evidence.history if not PROBE_KEY.fullmatch(getattr(op.request, "key", "")))
        return check_calls("follows_model", list(as_calls(history)), as_model(model))

    return follows_model


def own_workload(names: Mapping[str, Any], where: str) -> Workload | None:
    """Return the workload that a client file defines in its globals, `names`, or None if it has no `generator`.

    Raises UserError, prefixed with the file's location `where`, if the model or check is missing or incomplete.
    """
    if "generator" not in names:
        return None
    checks = _own_checks(names, where)
    final_reads = names.get("final_reads", lambda _: ())
    reads: dict[float, list[Request]] = {}

    def reads_after(history: Sequence[Operation]) -> list[Request]:
        """Return the user's `final_reads`, cached for each recovery phase because they may be chosen at random."""
        last_s = history[-1].invoked_s if history else 0.0
        if last_s not in reads:
            reads[last_s] = [_as_request(read, where) for read in final_reads(list(history))]
        return reads[last_s]

    return Workload(
        name=OWN,
        generator=lambda client, rng: _requests(names["generator"], client, rng, where),
        needs=(),
        unread=each_served(reads_after),
        checkers=tuple(map(of_user, checks)),
    )


def _own_checks(names: Mapping[str, Any], where: str) -> tuple[Check, ...]:
    """Return the checks for the `model` and the `check` in a client file's globals. Raises UserError without either."""
    model = names.get("model") or names.get("Model")
    if model is Model:  # The file has only imported that class.
        model = None
    check = names.get("check")
    if model is None and check is None:
        raise UserError(f"{where}: a generator needs a check; add a class Model, or a function check(history)")
    has_methods = isinstance(model, Model) or (hasattr(model, "init") and hasattr(model, "step"))
    if model is not None and not has_methods:
        raise UserError(f"{where}: the model lacks a method; define init(self) and step(self, state, call)")
    checks = []
    if model:
        checks.append(linearizable_as(model))
    if check:
        checks.append(_as_check(check))
    return tuple(checks)


def _requests(generator: Callable[..., Any], client: int, rng: random.Random, where: str) -> OpGenerator:
    steps = generator(client, rng)
    if not hasattr(steps, "send"):
        raise UserError(f"{where}: generator returned {steps!r:.40}; make it yield its requests")
    operation = None
    while True:
        try:
            step = steps.send(operation)
        except StopIteration:
            return
        operation = yield _as_request(step, where)


def _as_request(step: object, where: str) -> Request:
    match step:
        case Request():
            return step
        case str(function):
            return Invoke(function)
        case (str(function), *arguments):
            return Invoke(function, tuple(arguments))
    raise UserError(f'{where}: {step!r:.40} is not a request; give a function and its arguments, as in "add", 1')


def _as_check(function: Callable[..., object]) -> Check:
    def check(evidence: Evidence) -> CheckResult:
        """Run the user's check, which returns a violation as text, returns None, or fails an assertion."""
        if not any(operation.ok for operation in evidence.history):
            return CheckResult(OWN_CHECK, Verdict.UNKNOWN, "no operation succeeded, so nothing was checked")
        try:
            result = function(evidence.history)
        except AssertionError as error:
            result = str(error) or "an assertion failed"
        if isinstance(result, CheckResult):
            return result
        if result is not None and not isinstance(result, str):
            reason = f"check returned {result!r:.40}; return a violation as text, or None"
            return CheckResult(OWN_CHECK, Verdict.ERROR, reason)
        if result:
            return CheckResult(OWN_CHECK, Verdict.INVALID, result)
        return CheckResult(OWN_CHECK, Verdict.VALID, "the history passed")

    return check
