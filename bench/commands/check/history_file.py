"""The linearizability check of a history from another tool."""

import math
import sys
import traceback
from collections import defaultdict
from collections.abc import Iterable, Sequence

from bench.checkers.linearizability.calls import BUDGET, describe_call
from bench.checkers.linearizability.checker import Budget, LinearizabilityResult, check_linearizable
from bench.checkers.linearizability.models import (
    ILLEGAL,
    READS,
    Call,
    Model,
    compared_calls,
    counter,
    format_value,
    register,
    set_model,
)
from bench.checkers.linearizability.order_search import ObjectHistory
from bench.checkers.linearizability.sets_and_counters import check_in_one_pass
from bench.core.user_code.timeouts import TimeLimitError, time_limit
from bench.core.verdict import Verdict
from bench.workloads.jepsen.key_value import AMBIGUITY_ADVICE, AMBIGUOUS
from bench.workloads.key_value.linearizability import MODELS
from faults.unpatched import time

MAX_CONFIGURATIONS = 2_000_000
"""The number of search states that the linearizability check may cache: about half a GiB."""
KNOSSOS = "note: Knossos accepts every read of nil, so it misses this; here, nil means that there is no value"
"""The source is `CASRegister` in knossos.model."""
MAELSTROM = "note: Maelstrom checks only the final reads of a counter, so it misses this; here, every read counts"
"""The source is maelstrom.workload.pn-counter."""
JEPSEN_SET = "note: Jepsen's set checker reads only the final set, so it misses this; here, every read counts"
"""The source is `set` in jepsen.checker."""


def check_readings(readings: Sequence[list[Call]], model: Model, seconds: float) -> tuple[Verdict, str, Iterable[str]]:
    """Check each of a history's `readings`. If two have different verdicts, the result is UNKNOWN.

    A reading that the model cannot process, such as a counter that adds pairs, is not the intended one.
    """
    results = [check_reading(calls, model, seconds / len(readings)) for calls in readings]
    usable = [result for result in results if result[0] is not Verdict.ERROR] or results[:1]
    if len(usable) == 1:
        return usable[0]
    (as_pairs, _, _), (with_keys, reason, details) = usable
    if as_pairs is with_keys:
        return with_keys, f"{reason}; the verdict is the same if the values are pairs, and not [key value]", details
    return Verdict.UNKNOWN, f"{AMBIGUOUS}, and the verdict depends on that; {AMBIGUITY_ADVICE}", ()


def check_reading(calls: list[Call], model: Model, seconds: float) -> tuple[Verdict, str, Iterable[str]]:
    """Check within `seconds` that the calls are linearizable. Return the verdict, reason and lines of evidence."""
    result = _linearize(calls, model, seconds)
    if result.verdict is Verdict.ERROR and not all(map(model.supports, calls)):
        suitable = " or ".join(name for name, other in MODELS.items() if all(map(other.supports, calls)))
        advice = f"use the model {suitable}" if suitable else "no built-in model supports this history"
        if any(call.function == "txn" for call in calls):
            advice = "for transactions, pass --model list-append --isolation LEVEL"
        result = LinearizabilityResult(Verdict.ERROR, f"{result.reason}: {advice}")
    found = result.counterexample
    with compared_calls(result.involved):
        details = found.lines(describe_call) if found else dict.fromkeys(map(describe_call, result.involved))
    reason = result.reason
    is_register = model.step is register.step or (model is MODELS["kv"] and all(map(register.supports, calls)))
    if found and is_register and _precedes_writes(found.call, calls):
        initial = format_value(model.initial) if model.step is register.step else "nil"
        reason += f"; no write had completed before it, and the model begins with {initial}"
        reason += "; for another first value, pass --model register --initial VALUE"
    if found and is_register and _needs_read_of_nil(found.call, calls, model):
        details = [*details, KNOSSOS]
    elif result.verdict is Verdict.INVALID and model in (counter, set_model) and _has_right_final_reads(calls, model):
        details = [*details, MAELSTROM if model is counter else JEPSEN_SET]
    return result.verdict, reason, details


def _needs_read_of_nil(wrong: Call, calls: Iterable[Call], model: Model) -> bool:
    """Return whether the calls up to the `wrong` one have a legal order if a `:read` of nil may return anything."""

    def is_read_of_nil(call: Call) -> bool:
        return call.function == "read" and call.known and call.response is None

    if is_read_of_nil(wrong):
        return True
    begun = [call for call in calls if call.key == wrong.key and call.invoked_s <= wrong.completed_s]
    others = [call for call in begun if not is_read_of_nil(call)]
    if len(others) == len(begun):
        return False
    prefix = [call._replace(known=False) if call.completed_s > wrong.completed_s else call for call in others]
    return check_linearizable(prefix, model, BUDGET).verdict is Verdict.VALID


def _has_right_final_reads(calls: Sequence[Call], model: Model) -> bool:
    """Return whether the history is valid with only its final reads: the last of a set, or of each counter's client."""
    changed_s: dict[str | None, float] = defaultdict(lambda: -math.inf)
    for call in calls:
        if call.function not in READS:
            changed_s[call.key] = max(changed_s[call.key], call.completed_s if call.known else call.invoked_s)
    reads = (call for call in calls if call.function in READS and call.known and call.invoked_s > changed_s[call.key])
    final = {(read.key, read.client if model is counter else None): read for read in reads}
    changes = (call for call in calls if call.function not in READS)
    result = check_in_one_pass([*changes, *final.values()], model, BUDGET)
    return result is not None and result.verdict is Verdict.VALID


def _linearize(calls: list[Call], model: Model, seconds: float) -> LinearizabilityResult:
    """Check linearizability. A user's model that hangs or exits makes the result an ERROR."""
    budget = Budget(steps=sys.maxsize, in_memory=MAX_CONFIGURATIONS, seconds=seconds, clock=time.monotonic)
    try:
        with time_limit(seconds + 1):
            result = check_in_one_pass(calls, model, budget) or check_linearizable(calls, model, budget)
            if result.verdict is not Verdict.VALID:
                return result
            if any(_observes_state(call, model) for call in calls if call.known):
                return result
        return LinearizabilityResult(Verdict.UNKNOWN, "no read succeeded, so no write was checked; add final reads")
    except TimeLimitError as error:
        if _is_built_in(model) or not _interrupted_a_step(error):
            return LinearizabilityResult(Verdict.UNKNOWN, f"not decided within {seconds:g} s")
        reason = f"the model {model.name} does not return: it was stopped after {seconds:g} s"
    except (KeyboardInterrupt, MemoryError):
        raise
    except BaseException as error:  # noqa: BLE001
        reason = f"the model {model.name} failed: {type(error).__name__}: {error}"
    return LinearizabilityResult(Verdict.ERROR, reason)


def _is_built_in(model: Model) -> bool:
    return any(model.step is built_in.step for built_in in MODELS.values())


def _interrupted_a_step(error: TimeLimitError) -> bool:
    """Return whether the time limit interrupted the model, and not the preparation of a long history."""
    callers = (ObjectHistory.step.__code__, _observes_state.__code__)
    return any(frame.f_code in callers for frame, _ in traceback.walk_tb(error.__traceback__))


def _precedes_writes(call: Call, calls: Iterable[Call]) -> bool:
    """Return whether the call began before any write of its key had completed, so it may see the initial value."""
    earlier = (other for other in calls if other.key == call.key and other.known and other.completed_s < call.invoked_s)
    return all(map(register.read_only, earlier))


def _observes_state(call: Call, model: Model) -> bool:
    """Return whether the call's result depends on the object's state, as that of a read or a lock acquisition does."""
    is_read = call.function in READS or (model.read_only(call) and call.response is not False)
    if is_read or _is_built_in(model):
        return is_read
    if call.response not in (None, call.value):
        return True
    state = model.step(model.initial, call)
    return state is ILLEGAL or model.step(state, call) is ILLEGAL
