"""A workload of the user's own: a generator, and a model or a check, in the client file (docs/workloads.md)."""

import random
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from bench.checkers.calls import as_calls, check_calls
from bench.checkers.models import Model, as_model
from bench.core.evidence import Evidence
from bench.core.operations import Invoke, Operation, Request
from bench.core.verdict import Check, Finding, Verdict
from bench.core.workload import OpGenerator, Workload, each_served
from faults.arguments import converts_arguments
from faults.errors import UserError

OWN = "own"
OWN_CHECK = "check"
PROBE_KEY = re.compile(r"end(-\d+)?|probe-\d+-\d+")
"""The keys that the recovery writes and reads. A user's model has no rule for those requests."""


@converts_arguments
def linearizable_as(model: Model | type) -> Check:
    """Return the check that the whole history is linearizable under a model, or a class with `init` and `step`."""

    def follows_model(evidence: Evidence) -> Finding:
        history = (op for op in evidence.history if not PROBE_KEY.fullmatch(getattr(op.request, "key", "")))
        return check_calls("follows_model", list(as_calls(history)), as_model(model))

    return follows_model


def own_workload(names: Mapping[str, Any], where: str) -> Workload | None:
    """Return the workload that a file with these global names defines, if any. Raises UserError at `where`."""
    if "generator" not in names:
        return None
    model, check = names.get("model") or names.get("Model"), names.get("check")
    model = None if model is Model else model  # The file has only imported that class.
    if model is None and check is None:
        raise UserError(f"{where}: a generator needs a check; add a class Model, or a function check(history)")
    if not (model is None or isinstance(model, Model) or (hasattr(model, "init") and hasattr(model, "step"))):
        raise UserError(f"{where}: the model lacks a method; define init(self) and step(self, state, call)")
    final_reads = names.get("final_reads", lambda _: ())
    reads: dict[float, list[Request]] = {}

    def reads_after(history: Sequence[Operation]) -> list[Request]:
        """Call the user's function once for each ending, because it may choose at random."""
        last_s = history[-1].invoked_s if history else 0.0
        if last_s not in reads:
            reads[last_s] = [_as_request(read, where) for read in final_reads(list(history))]
        return reads[last_s]

    return Workload(
        name=OWN,
        generator=lambda client, rng: _requests(names["generator"], client, rng, where),
        needs=(),
        unread=each_served(reads_after),
        checks=(*([linearizable_as(model)] if model else ()), *([_as_check(check)] if check else ())),
    )


def _requests(generator: Callable[..., Any], client: int, rng: random.Random, where: str) -> OpGenerator:
    steps, operation = generator(client, rng), None
    if not hasattr(steps, "send"):
        raise UserError(f"{where}: generator returned {steps!r:.40}; let it yield its requests")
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
    raise UserError(f'{where}: {step!r:.40} is no request; give a function and its arguments, as in "add", 1')


def _as_check(function: Callable[..., object]) -> Check:
    def check(evidence: Evidence) -> Finding:
        """The user's function returns a violation as text, or nothing; an assertion may fail instead."""
        if not any(operation.ok for operation in evidence.history):
            return Finding(OWN_CHECK, Verdict.UNKNOWN, "no operation succeeded, so nothing was checked")
        try:
            result = function(evidence.history)
        except AssertionError as error:
            result = str(error) or "an assertion failed"
        if isinstance(result, Finding):
            return result
        if result is not None and not isinstance(result, str):
            return Finding(
                OWN_CHECK, Verdict.UNKNOWN, f"check returned {result!r:.40}; return a violation as text, or None"
            )
        return Finding(OWN_CHECK, Verdict.INVALID if result else Verdict.VALID, result or "the history passed")

    return check
